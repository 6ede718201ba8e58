"""What each type of receiver gets during one bad deploy."""

from email import message_from_bytes
from urllib.parse import urlsplit

import pytest
import requests

from brokers.alerts.models import Channel, Notification
from brokers.notifications.channels.services import create_channel
from brokers.notifications.delivery import send_due_notifications
from brokers.problems.links import get_problem_url
from dashboard.accounts.rights import Role
from tests.alerts.receivers import http_receiver, mail_receiver, status
from tests.alerts.rows import make_rule, make_webhook
from tests.alerts.test_alertmanager import PROGRAM, alertmanager, receiver  # noqa: F401 - fixtures
from tests.problems.notifications.scene import DEAD_LETTERS, FAILING, LOSS, Scene, build_finding
from tests.support.builders import make_user
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import signed_in

pytestmark = [
    pytest.mark.slow,
    pytest.mark.django_db,
    pytest.mark.skipif(PROGRAM is None, reason=f"{UNAVAILABLE}prometheus-alertmanager is not installed"),
]


@pytest.fixture
def services(monkeypatch, settings, tmp_path):
    """Local servers that get the requests for Slack and PagerDuty, and a webhook and a mail server."""
    settings.WARREN_DATA_DIR = tmp_path
    send = requests.Session.request
    with http_receiver() as slack, http_receiver() as pager, http_receiver() as webhook, mail_receiver() as mail:
        slack.answer = status(200, b"ok")
        pager.answer = status(202)
        local = {"hooks.slack.com": slack.url, "events.pagerduty.com": pager.url}

        def send_locally(session, method, url, **options):
            host = urlsplit(url).hostname
            return send(session, method, url if host == "127.0.0.1" else local[host], **options)

        monkeypatch.setattr(requests.Session, "request", send_locally)
        create_channel("slack", "apprise", {"url": f"slack://T1JJ3T3L2/A1BRTD4JD/{'a' * 24}"}, fallback=True)
        create_channel("pager", "apprise", {"url": f"pagerduty://{'a' * 32}"}, fallback=True)
        smtp = {
            "host": "127.0.0.1",
            "port": mail.port,
            "security": "none",
            "from": "w@example.org",
            "to": "a@example.org",
        }
        create_channel("mail", "email", smtp, fallback=True)
        make_webhook(url=webhook.url, fallback=True)
        yield slack, pager, webhook, mail


def run_and_deliver(scene, minutes):
    for _ in range(minutes):
        scene.poll(60)
        for channel in Channel.objects.all():
            send_due_notifications(channel.pk)
    assert not Notification.objects.exclude(outcome="sent").exists()


@pytest.mark.parametrize("word", ["Resolved", "Ended"])
def test_users_get_one_incident_and_programs_get_each_event(alertmanager, services, clock, settings, word):  # noqa: F811
    slack, pager, webhook, mail = services
    settings.PUBLIC_URL = "https://warren.example.org"
    create_channel("prometheus", "alertmanager", {"url": alertmanager}, fallback=True)
    # Alertmanager uses the real time, so the incident must end before now.
    clock.advance(-14 * 60)
    scene = Scene(clock)
    make_rule("Lag")

    def list_active_alerts():
        return sorted(
            one["labels"]["alertname"]
            for one in requests.get(f"{alertmanager}/api/v2/alerts", timeout=scale_timeout(5)).json()
        )

    scene.values = {"time_lag": 600.0, "ready": 90.0}
    scene.report(FAILING)
    run_and_deliver(scene, 3)
    group = build_finding(
        "failure.1",
        "New kind of failure",
        "pay.dlq.a",
        links=(("Open group", "/group"),),
        queues=(("/", "pay.a"),),
        delay_ms=0,
    )
    scene.report(FAILING, DEAD_LETTERS, group)
    run_and_deliver(scene, 4)
    scene.report(FAILING, DEAD_LETTERS, group, LOSS)
    run_and_deliver(scene, 3)
    events = ["Dead letters growing", "Failing", "Lag", "Losing messages", "New kind of failure"]
    assert list_active_alerts() == events
    scene.values["time_lag"] = 0.0
    if word == "Ended":
        scene.delete_queue()
    scene.report(DEAD_LETTERS, group)
    run_and_deliver(scene, 2)
    scene.report()
    run_and_deliver(scene, 5)

    titles = [
        f"{start} (pay.a on shop)"
        for start in ("Warning: Failing", "Critical: Losing messages", "Resolved: Losing messages")
    ]
    # The deletion is a loss of its own, and stays open until someone acknowledges it.
    deletions = ["Queue deleted with messages"] if word == "Ended" else []
    if deletions:
        titles[-1] = f"Critical: {deletions[0]} (pay.a on shop)"
    assert [message_from_bytes(one.content)["Subject"] for one in mail.mails] == titles
    for title, request in zip(titles, slack.requests, strict=True):
        assert title in str(request.json)
    assert ("About 90 messages were lost" in str(slack.requests[-1].json)) == (word == "Ended")
    for state, rules in (("firing", events + deletions), ("resolved", events)):
        assert sorted(one.json["rule"] for one in webhook.requests if one.json["status"] == state) == rules
    assert list_active_alerts() == deletions
    if deletions:
        event = build_finding("deleted_with_messages", "").get_identity(scene.broker.pk)
        signed_in(make_user("ada", Role.ADMINISTRATOR)).post(f"{get_problem_url(event)}/acknowledge")
        run_and_deliver(scene, 2)
    pages = [one.json for one in pager.requests]
    count = 2 + len(deletions)
    assert [one["event_action"] for one in pages] == ["trigger"] * count + ["resolve"] * count
    assert {one["dedup_key"] for one in pages[:count]} == {one["dedup_key"] for one in pages[count:]}
