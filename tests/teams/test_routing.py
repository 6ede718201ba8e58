"""Notifying owners, escalating, and muting recurring alerts."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from brokers.alerts.models import Channel, Notification
from brokers.alerts.rules import rule_storage
from brokers.findings.silences.models import Silence
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications, send_test
from brokers.notifications.due_check import has_pending_notifications
from brokers.notifications.routing.recurring import RecurringAlertDetector, RecurringAlertMute
from brokers.registry.models import Broker
from brokers.teams import storage
from brokers.teams.models import Team
from tests.alerts.receivers import Receiver, http_receiver
from tests.alerts.rows import NOW, end_alerts, make_alerts, make_rule, make_webhook
from tests.support.warren.notifying import acknowledge, queue_notifications

pytestmark = pytest.mark.gate

MINUTE = 60_000
Notify = Callable[[float], dict[str, list[str]]]


@pytest.fixture
def receiver(db: None, settings: Any) -> Iterator[Receiver]:
    """One receiver with a path for each channel."""
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    with http_receiver() as receiver:
        for name in ("ops", "pay", "pay-pager", "ship", "manager"):
            make_webhook(name, f"http://127.0.0.1:{receiver.port}/{name}", fallback=name == "ops")
        Team.objects.create(
            name="Payments",
            queues=[{"name": "pay.*"}],
            notify=["pay"],
            escalate_to=["pay-pager"],
            escalate_after_ms=10 * MINUTE,
            runbook="https://wiki/payments",
        )
        Team.objects.create(name="Shipping", queues=[{"name": "ship.*"}], notify=["ship"])
        Team.objects.create(name="Mail", queues=[{"name": "mail"}])
        yield receiver


@pytest.fixture
def notify(receiver: Receiver) -> Notify:
    """Notify as of some minutes after NOW, and return each channel's title prefix and queues."""

    def deliver_notifications(minutes: float) -> dict[str, list[str]]:
        receiver.requests.clear()
        queue_notifications(NOW + int(minutes * MINUTE))
        for channel_id in set(Notification.objects.filter(outcome="due").values_list("channel", flat=True)):
            send_due_notifications(channel_id)
        received = {
            request.path[1:]: [
                request.json["title"].split(":")[0],
                *sorted(one["name"] for one in request.json["objects"]),
            ]
            for request in receiver.requests
        }
        assert len(received) == len(receiver.requests)
        return received

    return deliver_notifications


def test_teams_are_notified_only_about_their_own_queues(prod: Broker, notify: Notify, receiver: Receiver) -> None:
    rule = make_rule(notify_owners=True)
    pay, ship, *_ = make_alerts(rule, prod, "pay.capture", "ship.labels", "mail", "other", vhost="shop")
    assert notify(1) == {
        "pay": ["Warning", "pay.capture"],
        "ship": ["Warning", "ship.labels"],
        "ops": ["Warning", "mail", "other"],
    }
    [body] = [request.json for request in receiver.requests if request.path == "/pay"]
    assert (body["team"], body["runbook"]) == ("Payments", "https://wiki/payments")
    assert "Owner: Payments\nRunbook: https://wiki/payments" in body["text"]
    assert len({row.message["incidents"][0] for row in Notification.objects.all()}) == 3

    # The team that was notified gets the resolution, even if the queue has a new owner or none.
    storage.update_queue_profile(prod, "shop", "pay.capture", {"team": Team.objects.get(name="Shipping")}, "ada")
    end_alerts(pay, at_ms=NOW + 2 * MINUTE)
    assert notify(2) == {"pay": ["Resolved", "pay.capture"]}
    storage.delete_team(Team.objects.get(name="Shipping"))
    end_alerts(ship, at_ms=NOW + 3 * MINUTE)
    assert notify(3) == {"ship": ["Resolved", "ship.labels"]}


def test_unacknowledged_critical_alert_escalates_once(prod: Broker, notify: Notify) -> None:
    rule = make_rule(severity="critical", notify_owners=True, escalate_to=["manager"], escalate_after_ms=20 * MINUTE)
    capture, refund, _ = make_alerts(rule, prod, "pay.capture", "pay.refund", "ship.labels", vhost="shop")
    assert notify(1).keys() == {"pay", "ship"}
    acknowledge(refund)
    assert not has_pending_notifications(NOW + 10 * MINUTE)
    assert has_pending_notifications(NOW + 11 * MINUTE)
    assert notify(11) == {"pay-pager": ["Escalated", "pay.capture"]}
    assert notify(21) == {"manager": ["Escalated", "ship.labels"]}
    assert not has_pending_notifications(NOW + 60 * MINUTE)

    end_alerts(refund, at_ms=NOW + 30 * MINUTE)
    assert notify(35) == {"pay": ["Resolved", "pay.refund"]}
    end_alerts(capture, at_ms=NOW + 40 * MINUTE)
    assert notify(40) == {"pay": ["Resolved", "pay.capture"], "pay-pager": ["Resolved", "pay.capture"]}
    rows = Notification.objects.filter(channel__name="pay-pager").order_by("pk")
    opened, closed = (row.message["incidents"] for row in rows)
    assert opened[0] in closed


def test_alert_escalates_after_its_first_channel_is_disabled(prod: Broker, notify: Notify) -> None:
    make_alerts(make_rule(severity="critical", notify_owners=True), prod, "pay.capture", vhost="shop")
    notify(1)
    Channel.objects.filter(name__in=["pay", "ops"]).update(enabled=False)
    assert notify(11) == {"pay-pager": ["Escalated", "pay.capture"]}


def test_failed_escalation_is_sent_when_the_channel_works_again(prod: Broker, notify: Notify) -> None:
    make_alerts(make_rule(severity="critical", notify_owners=True), prod, "pay.capture", vhost="shop")
    notify(1)
    queue_notifications(NOW + 11 * MINUTE)
    Notification.objects.filter(outcome="due").update(outcome="given_up", next_try_ms=None)
    assert notify(19) == {}
    for minute, expected in ((20, {"pay-pager": ["Escalated", "pay.capture"]}), (21, {})):
        send_test(Channel.objects.get(name="pay-pager"))
        assert notify(minute) == expected


def test_silence_postpones_the_escalation(prod: Broker, notify: Notify) -> None:
    make_alerts(make_rule(severity="critical", notify_owners=True), prod, "pay.capture", vhost="shop")
    notify(1)
    Silence.objects.create(reason="Deploy", created_ms=NOW, starts_ms=NOW + 2 * MINUTE, ends_ms=NOW + 30 * MINUTE)
    assert notify(20) == {}
    assert notify(30) == {"pay": ["Still firing", "pay.capture"]}
    assert notify(39) == {}
    assert notify(40) == {"pay-pager": ["Escalated", "pay.capture"]}


def test_escalation_channel_is_used_if_the_primary_is_disabled(prod: Broker, notify: Notify) -> None:
    Channel.objects.filter(name__in=["pay", "ops"]).update(enabled=False)
    make_alerts(make_rule(severity="critical", notify_owners=True), prod, "pay.capture", vhost="shop")
    assert notify(1) == {"pay-pager": ["Critical", "pay.capture"]}
    assert notify(30) == {}


def test_muting_of_recurring_alerts_can_be_disabled(prod: Broker, notify: Notify) -> None:
    rule = make_rule()
    for hours in (3, 2, 1):
        [past] = make_alerts(rule, prod, "mail", fired_ms=NOW - hours * 60 * MINUTE)
        end_alerts(past, at_ms=past.began_ms + 10 * MINUTE, slot=3)
    [alert] = make_alerts(rule, prod, "mail")
    assert RecurringAlertDetector(NOW).find_mute_for_alert(alert) == RecurringAlertMute(3, alert.began_ms + 15 * MINUTE)
    assert notify(1) == {}
    rule.mute_recurring = False
    rule_storage.save_rule(rule, "ada")
    assert notify(2) == {"ops": ["Warning", "mail"]}
