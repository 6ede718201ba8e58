"""A mail server that stores a message and confirms it late must not get it again and again."""

import pytest

from brokers.alerts.models import Channel, Notification
from brokers.jobs.periodic import calls
from brokers.notifications.channels import services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.channels.email import channel as email
from brokers.notifications.channels.email import smtp
from brokers.notifications.delivery import LEASE_MS, DeliveryThreads, send_due_notifications, send_test
from brokers.notifications.message import Message
from brokers.notifications.outbox import enqueue_notification
from dashboard.problems.system.stalls import is_delivery_stalled
from tests.alerts.receivers import mail_receiver
from tests.alerts.rows import NOW
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def box(settings, monkeypatch, clock):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    monkeypatch.setattr(smtp, "WAIT_S", 0.05)
    clock.freeze(NOW)
    with mail_receiver() as box:
        box.is_scanning = lambda: True
        yield box


@pytest.fixture
def channel(box):
    server = {"host": "127.0.0.1", "port": box.port, "security": "none"}
    return services.create_channel("mail", "email", server | {"from": "warren@example.org", "to": "ann@example.org"})


def enqueue(channel, title):
    return enqueue_notification(Message("firing", title, NOW), channel.pk, group=title)


def test_late_reply_is_awaited_under_a_valid_lease(box, channel, clock):
    first, _ = enqueue(channel, "first"), enqueue(channel, "second")
    worker, row = DeliveryThreads(), Notification.objects.filter(pk=first.pk)

    def get_limit_s() -> float:
        return calls.list_stacks()[worker._threads[channel.pk].ident][-1].limit_s

    worker.start_due_deliveries()
    try:
        wait_until(lambda: box.mails, 10, "the server has the message")
        limit_s = get_limit_s()
        clock.advance(400)
        wait_until(row.filter(claimed_until_ms=clock.now_ms + LEASE_MS).exists, 10, "the lease is renewed")
        wait_until(lambda: get_limit_s() > limit_s, 10, "the time limit is extended")
        assert not is_delivery_stalled([], clock.now_ms)
    finally:
        box.is_scanning = lambda: False
        worker.join(scale_timeout(20))
    assert len(box.mails) == 2
    assert list(Notification.objects.values_list("outcome", "tries")) == [("sent", 1)] * 2
    assert Channel.objects.get().last_error == ""


def test_unconfirmed_email_is_retried_once(box, channel, clock, monkeypatch):
    monkeypatch.setattr(email, "REPLY_S", 0.5)
    enqueue(channel, "first")
    for _ in range(4):
        send_due_notifications(channel.pk)
        clock.advance(900)
    assert len(box.mails) == 2
    assert "did not confirm the message within 0.5 s" in Channel.objects.get().last_error


def test_test_email_does_not_wait_for_minutes(box, channel, monkeypatch):
    monkeypatch.setattr(email, "TEST_REPLY_S", 0.5)
    assert send_test(channel).detail.endswith("within 0.5 s. It may still arrive.")
    assert len(box.mails) == 1
