"""The weekly summary: who gets it, how often, and that it pages nobody."""

import pytest

from brokers.alerts.models import Channel, Notification
from brokers.core.clock import DAY_MS
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.form import FormError
from brokers.notifications.channels.services import create_channel, update_channel
from brokers.notifications.delivery import send_due_notifications
from brokers.registry.models import BrokerObject
from dashboard.accounts.models import Role
from dashboard.reports import weekly
from dashboard.reports.weekly import queue_weekly_reports
from tests.alerts.receivers import http_receiver, status
from tests.reports.scene import add_node_history
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate


@pytest.fixture
def receiver(settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    settings.PUBLIC_URL = "https://warren.example"
    with http_receiver() as found:
        yield found


@pytest.fixture
def channel(scene, receiver):
    return create_channel("hook", "webhook", {"url": receiver.url}, weekly_report="all")


def deliver(channel, receiver):
    queue_weekly_reports()
    send_due_notifications(channel.pk)
    return [request.json for request in receiver.requests]


def test_summary_has_the_figures_of_its_link(scene, channel, receiver):
    add_node_history(scene.broker, 14)
    [body] = deliver(channel, receiver)
    assert (body["status"], body["severity"], body["count"], body["objects"]) == ("report", "notice", 0, [])
    assert body["title"] == "Weekly report: 17 Nov 00:00 to 24 Nov 00:00 UTC"
    assert body["text"].splitlines()[:8] == [
        "Problems: 3 resolved, 0 still open",
        "- Losing messages (index, green, shop): 12 min",
        "- Falling behind (orders, blue, shop): 45 min. 7 min before: Deploy: v2",
        "- No consumers (mail, blue, shop): 5 min",
        "Replays: 2",
        "Peak memory: 900 MiB, 90% of 1,000 MiB (rabbit@one on shop)",
        "- Its straight-line trend reaches the limit around 23 Dec (rabbit@one on shop)",
        "Lowest free disk space: 40 GiB, alarm below 50 MiB (rabbit@one on shop)",
    ]
    assert "app-blue" not in body["text"]
    page = Page.open(signed_in(make_user(None, Role.VIEWER)), body["link"].removeprefix("https://warren.example"))
    assert all(text in page.text for text in ("3 resolved", "Replays 2", "900 MiB", "23 Dec"))


def test_team_channel_gets_only_its_team(scene, channel, receiver):
    add_node_history(scene.broker, 7)
    update_channel(channel, weekly_report="teams")
    assert deliver(channel, receiver) == []
    scene.orders.notify = ["hook"]
    scene.orders.save()
    [body] = deliver(channel, receiver)
    assert (body["team"], body["link"].endswith(f"team={scene.orders.pk}")) == ("Orders", True)
    assert "Problems: 1 resolved" in body["text"]
    assert "Replays: 1" in body["text"]
    assert not [word for word in ("index", "green", "mail", "rabbit@one") if word in str(body)]


@pytest.mark.planted_fault
def test_failing_report_stops_no_other(scene, channel, receiver, monkeypatch, caplog):
    scene.orders.notify = [create_channel("team", "webhook", {"url": receiver.url}, weekly_report="teams").name]
    scene.orders.save()
    build = weekly.build_report
    monkeypatch.setattr(weekly, "build_report", lambda selection, at: build(selection if selection.team else None, at))
    assert queue_weekly_reports() == 1
    assert "Weekly report was skipped" in caplog.text


def test_summary_begins_with_the_first_week_that_has_data(channel, receiver, clock):
    BrokerObject.objects.update(first_seen_ms=clock.now_ms)
    assert deliver(channel, receiver) == []
    clock.advance(7 * DAY_MS / 1000)
    [body] = deliver(channel, receiver)
    assert "No data before 24 Nov 00:20" in body["text"]


def test_summary_is_sent_once_a_week(channel, receiver, clock):
    sent = []
    for _ in range(8):
        sent.append(len(deliver(channel, receiver)))
        clock.advance(DAY_MS / 1000)
    assert sent == [1, 1, 1, 1, 1, 1, 1, 2]


def test_worker_that_finishes_second_queues_nothing(channel, monkeypatch):
    build_report = weekly.build_report

    def build_while_another_worker_finishes(*arguments):
        monkeypatch.setattr(weekly, "build_report", build_report)
        assert queue_weekly_reports() == 1
        return build_report(*arguments)

    monkeypatch.setattr(weekly, "build_report", build_while_another_worker_finishes)
    assert queue_weekly_reports() == 0
    assert channel.notifications.count() == 1


def test_summary_is_off_by_default_and_for_a_disabled_channel(channel, receiver):
    update_channel(channel, enabled=False)
    admin = make_user(None, Role.ADMINISTRATOR)
    body = {"name": "api", "kind": "webhook", "settings": {"url": receiver.url}}
    assert make_api_client(admin).call("POST", "/alerts/channels", body).json()["weekly_report"] == "off"
    form = Page.open(signed_in(admin), "/settings/notifications/new", kind="webhook")
    form.press("Save", **{"name": "page", "s-url": receiver.url})
    assert Channel.objects.get(name="page").weekly_report == "off"
    assert queue_weekly_reports() == 0


@pytest.mark.parametrize(
    ("kind", "settings", "least"),
    [
        ("apprise", {"url": "pagerduty://" + "a" * 32}, "notice"),
        ("apprise", {"url": "opsgenie://" + "a" * 32}, "notice"),
        ("apprise", {"url": "jira://" + "a" * 32}, "notice"),
        ("apprise", {"url": f"pover://{'a' * 30}@{'b' * 30}"}, "notice"),
        ("alertmanager", {"url": "http://127.0.0.1:9"}, "notice"),
        ("webhook", {"url": "http://127.0.0.1:9"}, "critical"),
    ],
)
def test_pager_cannot_get_the_summary(db, kind, settings, least):
    with pytest.raises(FormError) as refusal:
        create_channel("pager", kind, settings, least=least, weekly_report="all")
    assert list(refusal.value.problems) == ["weekly_report"]


def test_chat_with_a_summary_cannot_become_a_pager(scene):
    slack = {"url": "https://hooks.slack.com/services/T000/B000/abcdef"}
    pager = {"url": "pagerduty://" + "a" * 32}
    chat = create_channel("chat", "apprise", slack, weekly_report="all")
    assert queue_weekly_reports() == 1
    with pytest.raises(FormError, match="must not page"):
        update_channel(chat, pager)
    update_channel(chat, pager, weekly_report="off")
    assert chat.notifications.get().next_try_ms is None


def test_rejected_summary_is_retried_without_raising_a_problem(channel, receiver):
    receiver.answer = status(400)
    deliver(channel, receiver)
    channel.refresh_from_db()
    assert "400" in channel.last_error
    assert channel.failing_since_ms is None
    assert channel.notifications.get().outcome == Notification.Outcome.DUE
