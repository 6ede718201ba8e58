"""Delivery of notifications: at least once, each channel in a thread of its own, so that a slow one holds up no other.

A worker that dies in the middle leaves a lease that ends by itself; the notification is then sent once more, under the
same key.
"""

from __future__ import annotations

import logging
import threading
import uuid
from dataclasses import dataclass

import msgspec
from celery import shared_task
from celery.signals import worker_shutdown
from django.db import DatabaseError, InterfaceError, OperationalError, connections, transaction
from django.db.models import Exists, OuterRef, Q, QuerySet

from brokers import leases
from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.kinds import KINDS
from brokers.alerts.channels.services import settings_of, tell_undelivered
from brokers.alerts.message import Message, message_of
from brokers.alerts.models import OPEN, Alert, Attempt, Channel, Notification
from brokers.leases import Lease, now_ms

logger = logging.getLogger(__name__)

# A try takes 10 s at most; so long after a worker's death another one tries again.
LEASE_MS = 20_000
FIRST_WAIT_MS, LONGEST_WAIT_MS = 10_000, 900_000
GIVEN_UP_AFTER_MS = 24 * 3_600_000
# A receiver that refuses a message says the same next time, unless somebody mends it within minutes.
MOST_REFUSALS = 6
# After a failure as long as this, what waits is sent as soon as the channel works again.
LONG_FAILURE_MS = 30_000
CHANNELS_AT_ONCE = 16
_SENTENCE_MOST = 1000
Outcome = Notification.Outcome


def wait_ms(tries: int) -> int:
    """Return how long to wait after so many failed tries."""
    doubled: int = FIRST_WAIT_MS * 2 ** min(tries - 1, 20)
    return min(doubled, LONGEST_WAIT_MS)


@dataclass(frozen=True, slots=True)
class Receipt:
    """How one try went: what the receiver said, or why it failed. `missing` and `again_ms` are as in DeliveryError."""

    sentence: str
    is_delivered: bool
    is_refused: bool = False
    missing: tuple[str, ...] = ()
    again_ms: int = 0

    @property
    def is_out_of_reach(self) -> bool:
        """The receiver would take no other message either."""
        return not (self.is_delivered or self.is_refused or self.missing)


class Courier:
    """The deliveries of this process."""

    def __init__(self) -> None:
        self._threads: dict[int, threading.Thread] = {}
        self._looking = threading.Lock()

    def look(self) -> int:
        """Deliver what is due, in threads; return on how many channels it was begun."""
        with self._looking:
            self._threads = {pk: thread for pk, thread in self._threads.items() if thread.is_alive()}
            waiting = set(due().order_by().values_list("channel_id", flat=True).distinct()) - set(self._threads)
            begun = sorted(waiting)[: CHANNELS_AT_ONCE - len(self._threads)]
            for channel_id in begun:
                thread = threading.Thread(target=self._run, args=(channel_id,), name=f"channel {channel_id}")
                self._threads[channel_id] = thread
                thread.start()
            return len(begun)

    def join(self, seconds: float | None = None) -> None:
        """Wait for the deliveries that are under way."""
        for thread in list(self._threads.values()):
            thread.join(seconds)

    def _run(self, channel_id: int) -> None:
        try:
            deliver_due(channel_id)
        except (OperationalError, InterfaceError) as error:
            logger.warning("Notifications are on hold until the database is available: %s", error)
        finally:
            connections.close_all()


courier = Courier()


@shared_task(name="brokers.alerts.delivery.deliver", ignore_result=True)
def deliver() -> int:
    """Deliver what is due."""
    try:
        return courier.look()
    except DatabaseError as error:
        logger.warning("Could not deliver notifications: %s. Retrying automatically.", error)
        return 0


@worker_shutdown.connect
def _wait_for_deliveries(**_: object) -> None:
    courier.join(LEASE_MS / 1000)


def due() -> QuerySet[Notification]:
    """Return the notifications that are to be sent now, in this order.

    One waits for those before it that the same channel is to get of the same rule and broker, so that nobody hears of
    an end before the beginning. What failed most often goes last: it may be what its receiver can't stand.
    """
    now = now_ms()
    before = Notification.objects.filter(
        channel=OuterRef("channel"),
        rule=OuterRef("rule"),
        broker=OuterRef("broker"),
        pk__lt=OuterRef("pk"),
        outcome=Outcome.DUE,
    )
    rows = Notification.objects.filter(leases.free(now, LEASE_MS), next_try_ms__lte=now, channel__enabled=True)
    return rows.filter(~Exists(before)).order_by("tries", "pk")


def deliver_due(channel_id: int) -> None:
    """Send what a channel is due, until its receiver is out of reach."""
    while True:
        row = due().filter(channel_id=channel_id).values_list("pk", flat=True).first()
        if row is None:
            return
        lease = leases.take(Notification.objects.filter(pk=row), LEASE_MS, where=Q(next_try_ms__lte=now_ms()))
        if lease is None:
            continue  # another process sends it
        notification = Notification.objects.select_related("channel").get(pk=row)
        if _deliver(notification, lease).is_out_of_reach:
            return


def send_test(channel: Channel) -> Receipt:
    """Send a test to a channel, once, and return what came back. It takes up to ten seconds."""
    now = now_ms()
    message = Message(
        status=Notification.Kind.TEST.value,
        title="Test from Warren",
        at_ms=now,
        lines=(f"This is a test notification for the channel {channel.name}.",),
        severity="notice",
    )
    notification = Notification.objects.create(
        key=new_key(),
        channel=channel,
        kind=Notification.Kind.TEST,
        message=msgspec.to_builtins(message),
        created_ms=now,
        next_try_ms=None,
    )
    lease = leases.take(Notification.objects.filter(pk=notification.pk), LEASE_MS)
    if lease is None:
        raise RuntimeError("A new notification has no lease yet.")
    return _deliver(notification, lease, once=True)


def _deliver(notification: Notification, lease: Lease, *, once: bool = False) -> Receipt:
    """Make one try and write down how it went."""
    message = message_of(notification.message)
    if notification.outcome == Outcome.SENT:
        message, holds = _still_true(notification, message)
        if not holds:
            lease.release(next_try_ms=None)
            return Receipt("", is_delivered=True)
    began = now_ms()
    receipt = attempt(notification.channel, message, notification.key)
    with transaction.atomic():
        _settle(notification, lease, receipt, began, once=once)
    return receipt


def attempt(channel: Channel, message: Message, key: str) -> Receipt:
    """Send one message over a channel, and say what came back. Nothing is written down."""
    try:
        return Receipt(KINDS[channel.kind].send(settings_of(channel), message, key)[:_SENTENCE_MOST], is_delivered=True)
    except DeliveryError as error:
        return Receipt(
            error.sentence[:_SENTENCE_MOST],
            is_delivered=False,
            is_refused=error.refused,
            missing=error.missing,
            again_ms=error.again_ms,
        )
    except Exception as error:
        logger.exception("A notification to %s failed unexpectedly.", channel.name)
        return Receipt(f"Unexpected error: {type(error).__name__}. See the log for details.", is_delivered=False)


def _still_true(notification: Notification, message: Message) -> tuple[Message, bool]:
    """Return what of a message that was sent still holds, and whether anything does."""
    alerts = Alert.objects.filter(rule=notification.rule_id, broker=notification.broker_id, state__in=OPEN)
    if notification.kind == Notification.Kind.RESOLVED:
        if set(message.recipients) & set(message.incidents):
            return message, True  # these incidents are over, whatever fires since
        return message, not alerts.filter(told_ms__gt=notification.created_ms).exists()
    if notification.kind != Notification.Kind.FIRING:
        return message, True
    firing = set(alerts.filter(told_ms=notification.created_ms).values_list("pk", flat=True))
    objects = tuple(subject for subject in message.objects if subject.alert in firing)
    return msgspec.structs.replace(message, objects=objects, count=len(firing)), bool(firing)


def _settle(notification: Notification, lease: Lease, receipt: Receipt, began_ms: int, *, once: bool) -> None:
    now, tries = now_ms(), notification.tries + 1
    is_sent = notification.outcome == Outcome.SENT
    is_repeated = is_sent and not notification.message.get("recipients")
    if not (is_repeated and receipt.is_delivered):
        Attempt.objects.create(
            notification=notification,
            at_ms=began_ms,
            took_ms=max(0, now - began_ms),
            error="" if receipt.is_delivered else receipt.sentence,
        )
    channel = Channel.objects.filter(pk=notification.channel_id)
    if receipt.is_delivered:
        repeat_ms = KINDS[notification.channel.kind].repeat_ms
        repeats = repeat_ms and notification.kind == Notification.Kind.FIRING
        lease.release(outcome=Outcome.SENT, tries=tries, next_try_ms=now + repeat_ms if repeats else None)
        _send_what_waits(notification.channel_id, now)
        channel.update(last_ms=now, last_error="", failing_since_ms=None, failure_told_ms=None)
        # Two channels that refuse the same alert would report each other's failure again and again.
        if not is_repeated and notification.kind != Notification.Kind.CHANNEL:
            tell_undelivered(notification.channel_id)
        return
    channel.update(last_ms=now, last_error=receipt.sentence)
    channel.filter(failing_since_ms=None).update(failing_since_ms=began_ms)
    again_ms = now + (receipt.again_ms or wait_ms(1 if is_repeated else tries))
    if is_repeated:
        lease.release(next_try_ms=again_ms)
    elif once or (receipt.is_refused and tries >= MOST_REFUSALS) or now - notification.created_ms >= GIVEN_UP_AFTER_MS:
        outcome = Outcome.SENT if is_sent or receipt.missing else Outcome.GIVEN_UP
        lease.release(outcome=outcome, tries=tries, next_try_ms=None)
    elif receipt.missing:
        # It counts as sent, so that what comes after it doesn't wait.
        message = {**notification.message, "recipients": list(receipt.missing)}
        lease.release(outcome=Outcome.SENT, message=message, tries=tries, next_try_ms=again_ms)
    else:
        lease.release(tries=tries, next_try_ms=again_ms)
    if receipt.is_out_of_reach:
        _hold_back(notification.channel_id, now, receipt.again_ms or FIRST_WAIT_MS)


def _hold_back(channel_id: int, now: int, pause_ms: int) -> None:
    """Let what else is due wait while a channel does not answer, and give up what waited for a day.

    Of that, what still fires is told anew, as it is by then.
    """
    others = Notification.objects.filter(leases.free(now, LEASE_MS), channel=channel_id, outcome=Outcome.DUE)
    others.filter(next_try_ms__lte=now).update(next_try_ms=now + pause_ms)
    others.filter(created_ms__lte=now - GIVEN_UP_AFTER_MS).update(outcome=Outcome.GIVEN_UP, next_try_ms=None)
    tell_undelivered(channel_id, now - GIVEN_UP_AFTER_MS)


def _send_what_waits(channel_id: int, now: int) -> None:
    """Let what waits be sent at once where a channel works again after a while."""
    if Channel.objects.filter(pk=channel_id, failing_since_ms__lte=now - LONG_FAILURE_MS).exists():
        waiting = Notification.objects.filter(channel=channel_id, outcome=Outcome.DUE, next_try_ms__gt=now)
        waiting.update(next_try_ms=now)


def new_key() -> str:
    """Return a key that no other notification has."""
    return uuid.uuid4().hex
