"""An email is retried for each recipient separately."""

from collections.abc import Iterator
from email import message_from_bytes
from typing import Any

import pytest

from brokers.alerts.models import Channel, Notification
from brokers.notifications.channels import services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from tests.alerts.minutes import run_minutes
from tests.alerts.receivers import Mailbox, mail_receiver
from tests.alerts.rows import NOW, end_alerts, make_alerts, make_rule
from tests.support.builders import make_broker
from tests.support.clock import Clock
from tests.support.warren.notifying import queue_notifications

pytestmark = pytest.mark.gate

SECOND, MINUTE = 1000, 60_000
Outcome = Notification.Outcome


@pytest.fixture(autouse=True)
def _on_this_machine(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")


@pytest.fixture
def clock(clock: Clock) -> Clock:
    clock.freeze(NOW)
    return clock


@pytest.fixture
def mailbox() -> Iterator[Mailbox]:
    with mail_receiver() as found:
        yield found


def make_mail(box: Mailbox) -> Channel:
    given = {
        "host": "127.0.0.1",
        "port": box.port,
        "security": "none",
        "from": "warren@example.org",
        "to": "ann@a, bob@b",
    }
    return services.create_channel("mail", "email", given, fallback=True)


def deliver_by_mail(channel: Channel, box: Mailbox) -> list[tuple[str, list[str]]]:
    """Deliver what is due; return the first word of each mail's subject, and who got it."""
    box.mails.clear()
    send_due_notifications(channel.pk)
    return [(message_from_bytes(one.content)["Subject"].split(":")[0], one.rcpt_tos) for one in box.mails]


@pytest.mark.django_db
def test_email_is_retried_only_for_failed_recipients(clock: Clock, mailbox: Mailbox) -> None:
    channel, rule, shop = make_mail(mailbox), make_rule(), make_broker("shop")
    make_alerts(rule, shop, "orders")
    mailbox.refuse["bob@b"] = "450 Greylisted"
    clock.now_ms += 20 * SECOND
    queue_notifications(clock.now_ms)
    assert deliver_by_mail(channel, mailbox) == [("Warning", ["ann@a"])]
    channel.refresh_from_db()
    assert channel.last_error.endswith("accepted the message, but not for bob@b (450 Greylisted).")
    clock.now_ms += 10 * SECOND
    assert deliver_by_mail(channel, mailbox) == []
    mailbox.refuse.clear()
    clock.now_ms += 10 * SECOND
    assert deliver_by_mail(channel, mailbox) == []
    clock.now_ms += 10 * SECOND
    assert deliver_by_mail(channel, mailbox) == [("Warning", ["bob@b"])]
    channel.refresh_from_db()
    assert (channel.last_error, channel.failing_since_ms) == ("", None)
    assert not Notification.objects.exclude(next_try_ms=None).exists()


@pytest.mark.django_db
def test_recipient_is_not_retried_after_a_permanent_refusal(clock: Clock, mailbox: Mailbox) -> None:
    make_mail(mailbox)
    make_alerts(make_rule(), make_broker("shop"), "orders")
    for reply in ("450 Greylisted", "550 No such user"):
        mailbox.refuse["bob@b"] = reply
        run_minutes(clock, 1)
    mailbox.refuse.clear()
    run_minutes(clock, 2)
    assert [one.rcpt_tos for one in mailbox.mails] == [["ann@a"]]


@pytest.mark.django_db
def test_refused_recipient_does_not_block_others(clock: Clock, mailbox: Mailbox) -> None:
    channel, rule, shop = make_mail(mailbox), make_rule(), make_broker("shop")
    alerts = make_alerts(rule, shop, "orders")
    mailbox.refuse["bob@b"] = "452 Mailbox full"
    clock.now_ms += 20 * SECOND
    queue_notifications(clock.now_ms)
    assert deliver_by_mail(channel, mailbox) == [("Warning", ["ann@a"])]
    end_alerts(*alerts, at_ms=clock.now_ms)
    clock.now_ms += 10 * SECOND
    queue_notifications(clock.now_ms)
    assert deliver_by_mail(channel, mailbox) == [("Resolved", ["ann@a"])]
    mailbox.refuse.clear()
    clock.now_ms += MINUTE
    # An alert that has since resolved is not sent as firing.
    assert deliver_by_mail(channel, mailbox) == [("Resolved", ["bob@b"])]
    clock.now_ms += 60 * MINUTE
    assert deliver_by_mail(channel, mailbox) == []


@pytest.mark.django_db
@pytest.mark.slow
def test_full_mailbox_is_retried_for_one_day(clock: Clock, mailbox: Mailbox) -> None:
    channel = make_mail(mailbox)
    make_alerts(make_rule(), make_broker("shop"), "orders")
    mailbox.refuse["bob@b"] = "452 Mailbox full"
    clock.now_ms += 20 * SECOND
    queue_notifications(clock.now_ms)
    one = Notification.objects.get()
    while one.next_try_ms is not None:
        clock.now_ms = one.next_try_ms
        send_due_notifications(channel.pk)
        one.refresh_from_db()
    assert 24 * 60 <= (clock.now_ms - NOW) // MINUTE < 24 * 60 + 16
    assert (one.outcome, len(mailbox.mails)) == (Outcome.SENT, 1)
