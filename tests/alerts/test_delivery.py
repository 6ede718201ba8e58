"""Tests for notification delivery: retries, ordering and channel failure status."""

import itertools
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler
from typing import Any

import pytest

from brokers.alerts.models import Attempt, Channel, Notification
from brokers.core.clock import now_ms
from brokers.notifications.channels import services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import (
    DeliveryThreads,
    compute_backoff_ms,
    get_due_notifications,
    send_due_notifications,
    send_test,
)
from brokers.notifications.message import Message, deserialize_notification, serialize_notification
from dashboard.accounts.models import Role
from tests.alerts.minutes import run_minutes
from tests.alerts.receivers import Receiver, http_receiver, status
from tests.alerts.rows import NOW, end_alerts, make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker, make_user
from tests.support.clock import Clock
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.notifying import queue_notifications
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.gate

SECOND, MINUTE = 1000, 60_000
Outcome = Notification.Outcome
_keys = itertools.count()


@pytest.fixture(autouse=True)
def _on_this_machine(settings: Any) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with http_receiver() as found:
        yield found


@pytest.fixture
def clock(clock: Clock) -> Clock:
    clock.freeze(NOW)
    return clock


def notify(channel: Channel, title: str, at_ms: int = NOW, **fields: Any) -> Notification:
    return Notification.objects.create(
        key=f"key-{next(_keys)}",
        channel=channel,
        kind="firing",
        message=serialize_notification(Message("firing", title, at_ms)),
        created_ms=at_ms,
        next_try_ms=at_ms,
        **fields,
    )


def list_titles(receiver: Receiver) -> list[str]:
    return [one.json["title"] for one in receiver.requests]


@pytest.mark.django_db
def test_queued_notifications_are_delivered_after_an_outage(clock: Clock) -> None:
    port = free_port()
    channel = make_webhook(url=f"http://127.0.0.1:{port}/")
    for minute in range(10):
        clock.now_ms = NOW + minute * MINUTE
        notify(channel, f"m{minute}", clock.now_ms)
        send_due_notifications(channel.pk)
    channel.refresh_from_db()
    assert channel.failing_since_ms == NOW
    assert channel.last_error == f"127.0.0.1:{port} refused the connection."
    assert Attempt.objects.exclude(error="").count() >= 10
    with http_receiver(port) as receiver:
        clock.now_ms += MINUTE
        notify(channel, "m10", clock.now_ms)
        send_due_notifications(channel.pk)
        assert sorted(list_titles(receiver)) == sorted(f"m{minute}" for minute in range(11))
    channel.refresh_from_db()
    assert (channel.failing_since_ms, channel.last_error) == (None, "")
    assert not Notification.objects.exclude(outcome=Outcome.SENT).exists()


@pytest.mark.django_db
def test_retries_back_off_and_reuse_the_idempotency_key(clock: Clock, receiver: Receiver) -> None:
    assert [compute_backoff_ms(tries) // SECOND for tries in (1, 2, 3, 7, 8, 500)] == [10, 20, 40, 640, 900, 900]
    receiver.answer = status(503, b"Starting")
    channel = make_webhook(url=receiver.url)
    one = notify(channel, "m")
    tried_at = []
    while one.outcome == Outcome.DUE:
        clock.now_ms = one.next_try_ms or 0
        tried_at.append((clock.now_ms - NOW) // SECOND)
        send_due_notifications(channel.pk)
        one.refresh_from_db()
    assert tried_at[:5] == [0, 10, 30, 70, 150]
    assert 24 * 3600 <= tried_at[-1] < 24 * 3600 + 900
    assert one.outcome == Outcome.GIVEN_UP
    assert {found.headers["Idempotency-Key"] for found in receiver.requests} == {one.key}
    assert one.attempts.count() == len(tried_at) == one.tries
    assert one.attempts.first().error == f"127.0.0.1:{receiver.port} returned 503 Service Unavailable: Starting"


@pytest.mark.django_db
def test_rejected_notification_does_not_block_others(clock: Clock, receiver: Receiver) -> None:

    def answer(handler: BaseHTTPRequestHandler) -> None:
        status(400 if b"bad" in receiver.requests[-1].body else 200)(handler)

    receiver.answer = answer
    channel = make_webhook(url=receiver.url)
    bad, good = notify(channel, "bad"), notify(channel, "good")
    send_due_notifications(channel.pk)
    assert list_titles(receiver) == ["bad", "good"]
    while bad.outcome == Outcome.DUE:
        clock.now_ms = bad.next_try_ms or 0
        send_due_notifications(channel.pk)
        bad.refresh_from_db()
    assert 24 * 60 <= (clock.now_ms - NOW) // MINUTE < 24 * 60 + 16
    good.refresh_from_db()
    assert (bad.outcome, good.outcome) == (Outcome.GIVEN_UP, Outcome.SENT)


@pytest.mark.django_db
def test_delivery_honors_the_retry_after_header(clock: Clock, receiver: Receiver) -> None:
    channel, tried_at = make_webhook(url=receiver.url), []
    one = notify(channel, "m")
    while len(tried_at) < 6:
        receiver.answer = status(429, **{"Retry-After": "3"}) if len(tried_at) < 4 else status(403)
        clock.now_ms = one.next_try_ms or 0
        tried_at.append((clock.now_ms - NOW) // SECOND)
        send_due_notifications(channel.pk)
        one.refresh_from_db()
    assert tried_at == [0, 3, 6, 9, 12, 172]


def deliver_until(channel: Channel, clock: Clock, until_ms: int) -> None:
    """Compose and deliver due notifications until `until_ms`."""
    while clock.now_ms < until_ms:
        queue_notifications(clock.now_ms)
        send_due_notifications(channel.pk)
        waiting = Notification.objects.filter(next_try_ms__gt=clock.now_ms).order_by("next_try_ms")
        clock.now_ms = min(
            waiting.values_list("next_try_ms", flat=True).first() or until_ms, clock.now_ms + 60 * MINUTE
        )


@pytest.mark.slow
@pytest.mark.django_db
def test_firing_alert_is_resent_after_long_channel_outage(clock: Clock) -> None:
    port = free_port()
    channel = make_webhook(url=f"http://127.0.0.1:{port}/", fallback=True)
    make_alerts(make_rule("Orders wait"), make_broker("shop"), "orders")
    clock.now_ms = NOW + MINUTE
    deliver_until(channel, clock, NOW + 25 * 60 * MINUTE)
    assert Notification.objects.filter(outcome=Outcome.GIVEN_UP).count() == 1
    with http_receiver(port) as receiver:
        deliver_until(channel, clock, clock.now_ms + 20 * MINUTE)
        assert list_titles(receiver) == ["Warning: Orders wait (orders on shop)"]


@pytest.mark.django_db
def test_saving_a_failing_channel_announces_no_recovery(clock: Clock, receiver: Receiver) -> None:
    with http_receiver() as broken:
        broken.answer = status(500)
        make_webhook("ops", receiver.url, fallback=True)
        pager = make_webhook("pager", broken.url)
        make_alerts(make_rule(notify=["pager"]), make_broker("shop"), "orders")
        run_minutes(clock, 8)
        assert list_titles(receiver) == ["Notification channel pager is failing"]
        admin = signed_in(make_user("ada", Role.ADMINISTRATOR))
        saved = Page.open(admin, f"/settings/notifications/{pager.pk}").press("Save")
        assert "is failing until a delivery or test succeeds" in saved.text
        assert "Failing since" in saved.text
        run_minutes(clock, 8)
        assert len(receiver.requests) == 1
        broken.answer = status(204)
        assert send_test(pager).is_delivered
        run_minutes(clock, 3)
    assert list_titles(receiver)[1:] == ["Resolved: Notification channel pager is failing (Warren)"]


def record_accepted(receiver: Receiver, is_rejected: Callable[[Any], bool], code: int = 400) -> list[str]:
    """Return a list that collects the titles of the payloads that the receiver accepts."""
    accepted = []

    def answer(handler: BaseHTTPRequestHandler) -> None:
        payload = receiver.requests[-1].json
        if is_rejected(payload):
            status(code)(handler)
        else:
            accepted.append(payload["title"])
            status(204)(handler)

    receiver.answer = answer
    return accepted


@pytest.mark.django_db
def test_notifications_arrive_in_order_after_an_hour_of_404(clock: Clock, receiver: Receiver) -> None:
    accepted = record_accepted(receiver, lambda _: clock.now_ms < NOW + 60 * MINUTE, 404)
    make_webhook(url=receiver.url, fallback=True)
    alerts = make_alerts(make_rule("Orders wait"), make_broker("shop"), "orders")
    run_minutes(clock, 20)
    end_alerts(*alerts, at_ms=clock.now_ms)
    run_minutes(clock, 56)
    assert accepted == ["Warning: Orders wait (orders on shop)", "Resolved: Orders wait (orders on shop)"]


@pytest.mark.django_db
def test_rejected_notification_gives_way_to_its_resolution(clock: Clock, receiver: Receiver) -> None:
    accepted = record_accepted(receiver, lambda payload: payload["status"] == "firing")
    make_webhook(url=receiver.url, fallback=True)
    alerts = make_alerts(make_rule("Orders wait"), make_broker("shop"), "orders")
    run_minutes(clock, 30)
    end_alerts(*alerts, at_ms=clock.now_ms)
    run_minutes(clock, 16)
    assert accepted == ["Resolved: Orders wait (orders on shop)"]
    receiver.requests.clear()
    run_minutes(clock, 16)
    assert receiver.requests == []


@pytest.mark.django_db
def test_channels_that_reject_one_alert_stop_reporting_each_other(clock: Clock, receiver: Receiver) -> None:
    accepted = record_accepted(receiver, lambda payload: payload["rule"] == "Orders wait")
    channels = [make_webhook(name, receiver.url, fallback=True) for name in ("first", "second")]
    make_alerts(make_rule("Orders wait"), make_broker("shop"), "orders")
    for channel in channels:
        run_minutes(clock, 15)
        assert send_test(channel).is_delivered
    run_minutes(clock, 10)
    accepted.clear()
    run_minutes(clock, 35)
    assert accepted == []
    assert not Channel.objects.exclude(failing_since_ms=None).exists()


@pytest.mark.django_db
def test_changing_the_url_triggers_an_immediate_retry(receiver: Receiver) -> None:
    channel, now = make_webhook(url=f"http://127.0.0.1:{free_port()}/"), now_ms()
    for title in ("a", "b"):
        notify(channel, title, now)
    Notification.objects.update(next_try_ms=now + 15 * MINUTE)
    services.update_channel(channel, {"url": receiver.url})
    send_due_notifications(channel.pk)
    assert list_titles(receiver) == ["a", "b"]


@pytest.mark.django_db
def test_resolved_notification_is_never_delivered_before_the_alert(clock: Clock, receiver: Receiver) -> None:
    channel = make_webhook(url=receiver.url)
    notify(channel, "fires", group="orders", tries=1)
    Notification.objects.update(next_try_ms=NOW + MINUTE)
    notify(channel, "resolved", group="orders")
    notify(channel, "other", group="mails")
    send_due_notifications(channel.pk)
    assert list_titles(receiver) == ["other"]
    clock.now_ms += MINUTE
    send_due_notifications(channel.pk)
    assert list_titles(receiver) == ["other", "fires", "resolved"]


@pytest.mark.django_db
def test_firing_alerts_are_resent_to_alertmanager(clock: Clock, receiver: Receiver) -> None:
    url = f"http://127.0.0.1:{receiver.port}"
    channel = services.create_channel("prometheus", "alertmanager", {"url": url}, fallback=True)
    first, second = make_alerts(make_rule(), make_broker(), "a", "b")
    clock.now_ms = NOW + 20 * SECOND
    queue_notifications(clock.now_ms)

    def deliver_and_list_objects() -> list[str]:
        send_due_notifications(channel.pk)
        [found] = receiver.requests
        receiver.requests.clear()
        return [one["labels"]["object"] for one in found.json]

    assert deliver_and_list_objects() == ["a", "b"]
    clock.now_ms += 30 * SECOND
    assert not get_due_notifications().exists()
    clock.now_ms += 30 * SECOND
    assert deliver_and_list_objects() == ["a", "b"]
    end_alerts(first, at_ms=clock.now_ms)
    clock.now_ms += MINUTE
    assert deliver_and_list_objects() == ["b"]
    end_alerts(second, at_ms=clock.now_ms)
    queue_notifications(clock.now_ms)
    assert deliver_and_list_objects() == ["a", "b"]
    clock.now_ms += MINUTE
    send_due_notifications(channel.pk)
    assert receiver.requests == []
    assert not Notification.objects.exclude(next_try_ms=None).exists()
    assert Attempt.objects.count() == 2


@pytest.mark.django_db
def test_disabling_a_channel_drops_pending_notifications(clock: Clock, receiver: Receiver) -> None:
    channel = make_webhook(url=receiver.url)
    notify(channel, "old")
    services.update_channel(channel, enabled=False)
    services.update_channel(channel, enabled=True)
    send_due_notifications(channel.pk)
    assert receiver.requests == []
    assert Notification.objects.get().outcome == Outcome.GIVEN_UP


@pytest.mark.django_db
def test_sending_a_test_notification_reports_the_response(receiver: Receiver) -> None:
    channel = make_webhook(url=receiver.url)
    found = send_test(channel)
    assert (found.is_delivered, found.detail) == (True, f"127.0.0.1:{receiver.port} returned 204 No Content.")
    assert list_titles(receiver) == ["Test from Warren"]
    receiver.answer = status(500)
    assert send_test(channel).detail == f"127.0.0.1:{receiver.port} returned 500 Internal Server Error."
    # A user is waiting for the result, so a test is not retried.
    assert Notification.objects.last().outcome == Outcome.GIVEN_UP
    assert not get_due_notifications().exists()


@pytest.mark.django_db(transaction=True)
def test_slow_receiver_does_not_block_other_channels(receiver: Receiver) -> None:
    with http_receiver() as slow:
        go_on = threading.Event()
        slow.answer = lambda handler: (go_on.wait(scale_timeout(9)), status(200)(handler))[1]
        one, other = make_webhook("slow", slow.url), make_webhook("quick", receiver.url)
        for number in range(3):
            notify(one, f"s{number}")
            notify(other, f"q{number}")
        courier = DeliveryThreads()
        assert courier.start_due_deliveries() == 2
        courier._threads[other.pk].join(scale_timeout(8))
        assert list_titles(receiver) == ["q0", "q1", "q2"]
        assert courier.start_due_deliveries() == 0
        go_on.set()
        courier.join(scale_timeout(10))
        assert list_titles(slow) == ["s0", "s1", "s2"]
    assert {
        deserialize_notification(one.message).title for one in Notification.objects.filter(outcome=Outcome.SENT)
    } >= {"s0", "q0"}
