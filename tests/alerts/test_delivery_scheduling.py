"""Which notifications are sent, retried or dropped, using a channel that records them in memory."""

import threading
import uuid
from unittest.mock import Mock

import pytest

from brokers.alerts.models import AlertPhase, Channel, Notification, Recipient
from brokers.core import leases
from brokers.notifications import delivery
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import requeue_undelivered_alerts
from brokers.notifications.delivery import (
    FIRST_WAIT_MS,
    GIVEN_UP_AFTER_MS,
    get_due_notifications,
    send_due_notifications,
)
from brokers.notifications.message import AlertedObject, Message, serialize_notification
from tests.alerts.rows import NOW, make_alerts, make_recipient, make_rule, make_webhook
from tests.support.builders import make_broker

DAY_AGO = NOW - GIVEN_UP_AFTER_MS


class Outbox:
    """Creates alerts and notifications for one channel, rule and broker."""

    def __init__(self) -> None:
        self.channel, self.send = make_webhook(), Mock(return_value="Accepted.")
        self.source = {"rule": make_rule(), "broker": make_broker()}

    def add(self, content=(), **fields) -> Notification:
        message = serialize_notification(Message(fields.get("kind", "firing"), "Backlog", NOW, **dict(content)))
        defaults = {"channel": self.channel, "kind": "firing", "created_ms": NOW, "next_try_ms": NOW, "group": "orders"}
        return Notification.objects.create(key=uuid.uuid4().hex, message=message, **defaults | fields)

    def fire(self, notification: Notification, state=AlertPhase.FIRING, **fields) -> Recipient:
        [alert] = make_alerts(self.source["rule"], self.source["broker"], "orders", state=state)
        return make_recipient(alert, notification, **fields)

    def deliver(self, error: Exception | None = None) -> list[Message]:
        self.send.reset_mock()
        self.send.side_effect = error
        send_due_notifications(self.channel.pk)
        return [call.args[0] for call in self.send.call_args_list]


@pytest.fixture
def outbox(db, clock, monkeypatch) -> Outbox:
    clock.freeze(NOW)
    outbox = Outbox()
    monkeypatch.setattr(KINDS["webhook"], "send", outbox.send)
    return outbox


def get_schedule(notification: Notification) -> tuple[str, int, int | None]:
    notification.refresh_from_db()
    return notification.outcome, notification.tries, notification.next_try_ms


def test_notification_waits_only_for_its_own_channel_and_group(outbox):
    outbox.add(next_try_ms=NOW + 1)
    outbox.add(kind="resolved")
    failed = outbox.add(group="mails", tries=1)
    fresh = [outbox.add(group=""), outbox.add(group=""), outbox.add(channel=make_webhook("other"))]
    assert list(get_due_notifications()) == [*fresh, failed]
    Channel.objects.update(enabled=False)
    assert not get_due_notifications()


def test_notification_that_another_worker_just_sent_is_skipped(outbox, monkeypatch):
    first, second, acquire = outbox.add(kind="channel"), outbox.add(), leases.acquire_lease

    def acquire_too_late(*arguments, **options):
        Notification.objects.filter(pk=first.pk).update(outcome="sent", next_try_ms=None)
        return acquire(*arguments, **options)

    monkeypatch.setattr(leases, "acquire_lease", acquire_too_late)
    assert [message.status for message in outbox.deliver()] == ["firing"]
    assert get_schedule(second) == ("sent", 1, None)
    assert second.attempts.get().error == ""


@pytest.mark.planted_fault
def test_unexpected_error_is_retried(outbox):
    notification = outbox.add()
    outbox.deliver(ValueError("secret"))
    assert get_schedule(notification) == ("due", 1, NOW + FIRST_WAIT_MS)
    assert notification.attempts.get().error == "Unexpected error: ValueError. See the log for details."


def test_outage_postpones_or_expires_only_the_channels_own_waiting_notifications(outbox):
    outbox.add()
    waiting, expired = outbox.add(created_ms=DAY_AGO + 1), outbox.add(created_ms=DAY_AGO)
    untouched = [
        outbox.add(created_ms=DAY_AGO, **fields)
        for fields in ({"channel": make_webhook("other")}, {"outcome": "sent"}, {"claimed_until_ms": NOW + 1})
    ]
    assert len(outbox.deliver(DeliveryError("Down."))) == 1
    assert get_schedule(waiting) == ("due", 0, NOW + FIRST_WAIT_MS)
    assert get_schedule(expired) == ("given_up", 0, None)
    assert [get_schedule(one) for one in untouched] == [("due", 0, NOW), ("sent", 0, NOW), ("due", 0, NOW)]


def test_recovery_retries_only_the_channels_own_unsent_notifications(outbox):
    other = make_webhook("other")
    Channel.objects.update(failing_since_ms=NOW - delivery.LONG_FAILURE_MS)
    outbox.add()
    later = [outbox.add(next_try_ms=NOW + 1, **fields) for fields in ({}, {"outcome": "sent"}, {"channel": other})]
    outbox.deliver()
    assert [get_schedule(one) for one in later] == [("sent", 1, None), ("sent", 0, NOW + 1), ("due", 0, NOW + 1)]
    assert Channel.objects.get(failing_since_ms=None, last_ms=NOW) == outbox.channel


def test_resent_notification_lists_only_its_own_firing_alerts(outbox):
    repeat, later = outbox.add(outcome="sent"), outbox.add(outcome="sent", next_try_ms=None)
    rows = [
        outbox.fire(repeat),
        outbox.fire(repeat, AlertPhase.ENDED),
        outbox.fire(repeat, closed_ms=NOW),
        outbox.fire(later),
    ]
    objects = tuple(AlertedObject(row.alert_id, "queue", "orders", "") for row in rows)
    repeat.message = serialize_notification(Message("firing", "Backlog", NOW, objects=objects, count=len(objects)))
    repeat.save()
    assert [(message.objects, message.count) for message in outbox.deliver()] == [(objects[:1], 1)]


def test_resolution_is_not_retried_after_a_new_alert_unless_it_closes_an_incident(outbox):
    outbox.add({"recipients": ("ana",)}, kind="resolved", outcome="sent")
    assert len(outbox.deliver()) == 1
    outbox.fire(outbox.add(outcome="sent", created_ms=NOW + 1, next_try_ms=None))
    for recipient in ("ana", "incident"):
        outbox.add({"recipients": (recipient,), "incidents": ("incident",)}, kind="resolved", outcome="sent")
    assert [message.recipients for message in outbox.deliver()] == [("incident",)]


def test_partly_delivered_channel_warning_is_retried_for_the_missing_recipients(outbox, clock):
    notification = outbox.add(kind="channel")
    for tries in (1, 2):
        outbox.deliver(DeliveryError("Mailbox full.", missing=("ana",)))
        assert get_schedule(notification) == ("sent", tries, clock.now_ms + tries * FIRST_WAIT_MS)
        clock.freeze(notification.next_try_ms)
    assert [message.recipients for message in outbox.deliver()] == [("ana",)]


def test_failed_repeat_of_a_firing_alert_is_never_given_up(outbox):
    repeat = outbox.add(outcome="sent", created_ms=DAY_AGO, tries=50)
    outbox.fire(repeat)
    outbox.deliver(DeliveryError("Down."))
    assert get_schedule(repeat) == ("sent", 50, NOW + FIRST_WAIT_MS)


def test_only_open_alerts_that_the_channel_missed_are_requeued(outbox):
    failed = outbox.add(outcome="given_up")
    lost, reminded = outbox.fire(failed), outbox.fire(failed, first_sent_ms=DAY_AGO)
    outbox.fire(failed, AlertPhase.ENDED)
    outbox.fire(failed, closed_ms=NOW)
    outbox.fire(outbox.add(outcome="sent"))
    requeued = Recipient.objects.filter(due_ms=NOW).order_by("pk")
    requeue_undelivered_alerts(make_webhook("other").pk)
    assert not requeued.exists()
    requeue_undelivered_alerts(outbox.channel.pk)
    assert list(requeued.values_list("pk", "sent_ms")) == [(lost.pk, None), (reminded.pk, NOW)]


def test_outage_requeues_an_alert_only_after_a_day(outbox):
    old = outbox.fire(outbox.add(created_ms=DAY_AGO))
    outbox.fire(outbox.add(group="mails", created_ms=DAY_AGO + 1))
    outbox.deliver(DeliveryError("Down."))
    assert Recipient.objects.get(sent_ms=None) == old


def test_alert_that_was_rejected_for_a_day_is_requeued(outbox):
    rejected = outbox.fire(outbox.add(created_ms=DAY_AGO))
    outbox.deliver(DeliveryError("Not found.", is_refused=True))
    assert Recipient.objects.get(sent_ms=None) == rejected


def test_outage_of_another_channel_does_not_shorten_the_backoff(outbox):
    Channel.objects.filter(pk=make_webhook("other").pk).update(failing_since_ms=DAY_AGO)
    outbox.add()
    later = outbox.add(next_try_ms=NOW + 1)
    outbox.deliver()
    assert get_schedule(later) == ("due", 0, NOW + 1)


def test_failed_test_notification_is_recorded_and_not_retried(outbox, settings):
    settings.PUBLIC_URL, outbox.send.side_effect = "https://warren.example", DeliveryError("Down.")
    assert not delivery.send_test(outbox.channel).is_delivered
    assert outbox.send.call_args.args[0].link == "https://warren.example"
    assert get_schedule(Notification.objects.get(kind="test")) == ("given_up", 1, None)
    assert Channel.objects.values_list("last_ms", "last_error").get() == (NOW, "Down.")


def test_attempt_records_its_duration(outbox, clock):
    notification = outbox.add()
    outbox.send.side_effect = lambda *_: clock.advance(2) or "Accepted."
    send_due_notifications(outbox.channel.pk)
    assert notification.attempts.values_list("at_ms", "took_ms").get() == (NOW, 2000)


def test_busy_channels_count_against_the_thread_limit(outbox, monkeypatch):
    finish, threads = threading.Event(), delivery.DeliveryThreads()
    monkeypatch.setattr(delivery, "send_due_notifications", lambda _: finish.wait())
    for number in range(delivery.CHANNELS_AT_ONCE + 1):
        outbox.add(channel=make_webhook(f"channel-{number}"))
    try:
        assert [threads.start_due_deliveries() for _ in range(2)] == [delivery.CHANNELS_AT_ONCE, 0]
    finally:
        finish.set()
        threads.join()


def test_notification_that_another_worker_is_sending_is_not_due(outbox):
    outbox.add(claimed_until_ms=NOW + 1)
    assert not get_due_notifications()


def test_expired_notification_counts_as_sent_if_it_reached_anyone(outbox):
    notification = outbox.add(created_ms=DAY_AGO)
    outbox.deliver(DeliveryError("Mailbox full.", missing=("ana",)))
    assert get_schedule(notification) == ("sent", 1, None)
