"""What pages and channels show when a detector or a channel's formatting crashes."""

import math

import pytest
from msgspec.structs import replace

from brokers.alerts.models import Alert, Rule
from brokers.detection.analysis import queue_groups
from brokers.detection.analysis import snapshot as analysis
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels import services
from brokers.notifications.channels.webhook import template
from brokers.notifications.delivery import attempt_delivery
from brokers.notifications.message import DETAILS_UNAVAILABLE, AlertedObject, Message
from brokers.status import summary
from dashboard.accounts.models import Role
from tests.alerts.receivers import mail_receiver
from tests.alerts.rows import NOW, make_rule, make_webhook
from tests.problems.cluster import Cluster
from tests.problems.isolation.scene import crash
from tests.problems.support import queue_without_consumers, store_poll
from tests.support.builders import make_user
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.django_db, pytest.mark.planted_fault]

ORDERS = AlertedObject(7, "queue", "orders", "orders: 5,000 messages", "/")
MESSAGE = Message("firing", "Critical: Backlog", NOW, (ORDERS.line,), 1, "critical", "Backlog", objects=(ORDERS,))
# A lone surrogate can't be encoded.
UNENCODABLE = replace(MESSAGE, advice="\ud800")


@pytest.mark.gate
def test_other_detectors_notify_and_resolve_while_one_fails(clock, client, monkeypatch):
    make_webhook("ops", fallback=True)
    cluster = Cluster(clock)
    cluster.faults = {"pay.a": "stopped"}
    assert [one.rule for one in cluster.run(260, step=130)["ops"]] == ["No consumers"]
    [problem] = cluster.problems.all
    client.force_login(make_user("vera", Role.VIEWER))

    with monkeypatch.context() as patch:
        patch.setattr(queue_groups, "group_queues_by_consumer_problem", crash)
        cluster.faults = {"b": "alarm"}
        assert [one.rule for one in cluster.run(260, step=130)["ops"]] == ["Memory alarm"]
        cluster.faults = {}
        assert [(one.status, one.rule) for one in cluster.run(260, step=130)["ops"]] == [("resolved", "Memory alarm")]
        for path in ("/", "/problems", f"/brokers/{cluster.broker.pk}/problems/{problem.fault.key}"):
            assert "A check is failing" in read_html(client.get(path, follow=True))

    assert [(one.status, one.rule) for one in cluster.run(260, step=130)["ops"]] == [("resolved", "No consumers")]


@pytest.mark.gate
@pytest.mark.parametrize(
    ("function", "label"),
    [
        ("brokers.detection.analysis.queue_groups.group_queues_by_consumer_problem", "Consumer check"),
        ("brokers.status.broker_facts.get_latest_snapshot", "Latest metrics"),
        ("brokers.status.broker_facts.get_broker_state", "Broker state"),
        ("brokers.problems.broker_problems.get_current_findings", "Detected problem list"),
    ],
)
def test_pages_do_not_claim_no_problems_while_a_check_fails(client, monkeypatch, function, label):
    monkeypatch.setattr(function, crash)
    broker = store_poll(queue_without_consumers("/", "orders"))
    client.force_login(make_user("vera", Role.VIEWER))
    for path in ("/", f"/brokers/{broker.pk}/cluster", "/problems"):
        response = client.get(path, follow=True)
        assert response.status_code == 200
        assert "No problems" not in read_html(response)
    assert f"Failing on “shop”: {label}." in read_html(response)
    assert client.get("/api/v1/problems").json()["failed_checks"] == [label]


def test_rules_that_crash_do_not_stop_a_later_rule(clock, monkeypatch):
    # With the default time, a later test with the same rule IDs would get these rules from the cache.
    make_rule("Unreadable", kind="unknown", changed_ms=clock.now_ms)
    make_rule("Crashing", measure="losing_messages", above=0)
    make_rule("Backlog", measure="ready", above=10)
    monkeypatch.setattr("brokers.alerts.values.rule_values.compute_problem_flags", crash)
    cluster = Cluster(clock)
    cluster.faults = {"pay.a": "stopped"}
    cluster.run(30)
    assert [alert.rule.name for alert in Alert.objects.all()] == ["Backlog"]
    assert {rule.name for rule in Rule.objects.exclude(error="")} == {"Unreadable", "Crashing"}


def test_incomplete_analysis_is_repeated_without_a_new_poll(clock, monkeypatch):
    snapshot = get_latest_snapshot(store_poll(queue_without_consumers("/", "orders")).pk)
    summary.clear_summary_cache(snapshot.broker_id)
    with monkeypatch.context() as patch:
        patch.setattr(queue_groups, "group_queues_by_consumer_problem", crash)
        assert analysis.analyze_snapshot(snapshot).queues == ()
    clock.advance(30)
    [orders] = (queue.slot for queue in snapshot.table(Kind.QUEUE).objects if queue.name == "orders")
    assert [group.members for group in analysis.analyze_snapshot(snapshot).queues] == [{orders}]


def test_dead_letter_count_is_unknown_while_its_check_fails(monkeypatch):
    snapshot = get_latest_snapshot(store_poll(queue_without_consumers("/", "orders")).pk)
    summary.clear_summary_cache(snapshot.broker_id)
    monkeypatch.setattr(summary, "summarize_dead_letters", crash)
    assert math.isnan(sum(group.messages for group in analysis.analyze_snapshot(snapshot).dead_letters))


def test_oversized_webhook_payload_is_shortened_in_its_template(receiver):
    channel = make_webhook(url=receiver.url, settings={"template": '{"body": "{{text}}"}'})
    assert attempt_delivery(channel, replace(MESSAGE, note="x" * 300_000), "key").is_delivered
    assert [request.json for request in receiver.requests] == [{"body": f"{ORDERS.line}\n\n{DETAILS_UNAVAILABLE}"}]


def test_crashing_webhook_template_falls_back_to_the_default_payload(receiver, monkeypatch):
    channel = make_webhook(url=receiver.url, settings={"template": '{"body": "{{text}}"}'})
    monkeypatch.setattr(template, "_render_value", crash)
    assert attempt_delivery(channel, MESSAGE, "key").is_delivered
    assert [request.json["title"] for request in receiver.requests] == [MESSAGE.title]


def test_simplified_alertmanager_alert_keeps_its_labels(receiver):
    channel = services.create_channel("prometheus", "alertmanager", {"url": f"http://127.0.0.1:{receiver.port}"})
    for message in (MESSAGE, UNENCODABLE):
        assert attempt_delivery(channel, message, "key").is_delivered
    [full], [simplified] = (request.json for request in receiver.requests)
    assert simplified["labels"] == full["labels"]
    assert DETAILS_UNAVAILABLE in simplified["annotations"]["description"]


@pytest.mark.usefixtures("receiver")
def test_email_that_cannot_be_encoded_is_simplified():
    with mail_receiver() as box:
        server = {"host": "127.0.0.1", "port": str(box.port), "security": "none"}
        channel = services.create_channel("mail", "email", {**server, "from": "a@example.org", "to": "b@example.org"})
        assert attempt_delivery(channel, UNENCODABLE, "key").is_delivered
    [mail] = box.mails
    assert b"Subject: Critical: Backlog" in mail.content
