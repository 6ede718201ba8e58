"""Delivers notifications at least once, with one thread per channel so that none blocks another.

If a worker dies during a delivery, its lease expires and the notification is resent with the same idempotency key.
"""

import logging
import threading
from collections.abc import Collection
from dataclasses import replace
from functools import partial

import msgspec
from celery.signals import worker_shutdown
from django.db import OperationalError, connections, transaction
from django.db.models import Exists, OuterRef, Q, QuerySet

from brokers.alerts.models import AlertPhase, Channel, Notification, Recipient
from brokers.core import clock, leases
from brokers.core.clock import DAY_MS
from brokers.core.leases import Lease
from brokers.findings.system import SYSTEM_GROUP_PREFIX
from brokers.jobs.periodic import calls
from brokers.jobs.periodic.parts import record_skip, run_part, store_part_results
from brokers.messages.index.upkeep import ScanOutdatedError
from brokers.notifications.channels.base import ON_WAIT, DeliveryError, DeliveryResult
from brokers.notifications.channels.kinds import KINDS
from brokers.notifications.channels.services import decrypt_settings, requeue_undelivered_alerts
from brokers.notifications.message import Message, deserialize_notification, simplify_message
from brokers.notifications.outbox import enqueue_notification
from brokers.notifications.text.exceptions import add_exceptions
from brokers.notifications.text.public_url import add_link_origin, load_public_url
from brokers.problems.optional_text import OptionalText

logger = logging.getLogger(__name__)

# A request takes at most 10 s, or else renews the lease. If a worker dies, another one retries after this long.
LEASE_MS = 20_000
FIRST_WAIT_MS, LONGEST_WAIT_MS = 10_000, 900_000
GIVEN_UP_AFTER_MS = DAY_MS
# After an outage this long, pending notifications are sent as soon as the channel recovers.
LONG_FAILURE_MS = 30_000
CHANNELS_AT_ONCE = 16
CHANNEL_PART = "Delivery to channel {}"
FORMATTING_PART = "Formatting for channel {}"
# While new masking rules are applied to a scan, a notification waits this long. Then it is sent without exceptions.
_MASKING_WAIT_MS, _MASKING_RETRY_MS = 60_000, 3000
_MAX_DETAIL = 1000
Outcome = Notification.Outcome


def compute_backoff_ms(tries: int) -> int:
    """Return the retry delay after the given number of failed attempts."""
    doubled: int = FIRST_WAIT_MS * 2 ** min(tries - 1, 20)
    return min(doubled, LONGEST_WAIT_MS)


class DeliveryThreads:
    """Manages this process's delivery threads, one per channel."""

    def __init__(self) -> None:
        self._threads: dict[int, threading.Thread] = {}
        self._looking = threading.Lock()

    def start_due_deliveries(self) -> int:
        """Start a thread for each channel with due notifications, and return how many were started."""
        with self._looking:
            self._threads = {pk: thread for pk, thread in self._threads.items() if not _can_replace_thread(thread)}
            due = get_due_notifications().order_by().values_list("channel_id", flat=True).distinct()
            waiting = set(due) - set(self._threads)
            begun = sorted(waiting)[: CHANNELS_AT_ONCE - len(self._threads)]
            for channel_id in begun:
                thread = threading.Thread(
                    target=self._send_channel_notifications, args=(channel_id,), name=f"channel {channel_id}"
                )
                self._threads[channel_id] = thread
                thread.start()
            return len(begun)

    def join(self, seconds: float | None = None) -> None:
        for thread in list(self._threads.values()):
            thread.join(seconds)

    def _send_channel_notifications(self, channel_id: int) -> None:
        try:
            send_due_notifications(channel_id)
        finally:
            connections.close_all()


def _can_replace_thread(thread: threading.Thread) -> bool:
    """Return whether a thread has ended, or hangs in a nested part that a new thread would skip."""
    stack = calls.list_stacks().get(thread.ident or 0, ())
    return not thread.is_alive() or (len(stack) > 1 and calls.is_hung(stack))


courier = DeliveryThreads()


def deliver() -> int:
    return courier.start_due_deliveries()


@worker_shutdown.connect
def _wait_for_deliveries(**_: object) -> None:
    courier.join(LEASE_MS / 1000)


def get_due_notifications(rejected: Collection[int] = ()) -> QuerySet[Notification]:
    """Return the notifications that are ready, fewest failed attempts first so that a failing one blocks no others.

    A notification is not ready while an earlier one for the same channel and group is pending. This ensures that
    "resolved" never arrives before "firing". The exceptions are the IDs in `rejected`, which the receiver has just
    rejected: if it accepts the next notification, it is working, and may never accept those.
    """
    now = clock.now_ms()
    before = Notification.objects.filter(
        channel=OuterRef("channel"),
        group=OuterRef("group"),
        pk__lt=OuterRef("pk"),
        outcome=Outcome.DUE,
    ).exclude(Q(group="") | Q(pk__in=rejected, next_try_ms__gt=now))
    rows = Notification.objects.filter(
        leases.build_available_lease_filter(now, LEASE_MS), next_try_ms__lte=now, channel__enabled=True
    )
    return rows.filter(~Exists(before)).order_by("tries", "pk")


def send_due_notifications(channel_id: int) -> None:
    """Send a channel's due notifications, stopping if its receiver is unreachable."""
    name = CHANNEL_PART.format(channel_id)
    send_next = partial(_send_next_notification, channel_id, rejected=set())
    has_more = True
    while has_more:
        with store_part_results():
            has_more = run_part(name, 0, send_next, default=False, limit_s=60)


def _send_next_notification(channel_id: int, rejected: set[int]) -> bool:
    """Return whether to continue with the channel's next notification. Adds this one to `rejected` if it is."""
    due = get_due_notifications(rejected).filter(channel_id=channel_id)
    row = due.values_list("pk", flat=True).first()
    if row is None:
        record_skip()
        return False
    lease = leases.acquire_lease(
        Notification.objects.filter(pk=row), LEASE_MS, where=Q(next_try_ms__lte=clock.now_ms())
    )
    if lease is None:
        return True  # another process is sending it
    receipt = _deliver_notification(Notification.objects.select_related("channel").get(pk=row), lease)
    if receipt.is_refused:
        rejected.add(row)
    return not receipt.is_unreachable


def send_test(channel: Channel) -> DeliveryResult:
    """Send a test notification without retries and return the result. Takes up to 10 s, or 40 s for email."""
    message = Message(
        status=Notification.Kind.TEST.value,
        title="Test from Warren",
        at_ms=clock.now_ms(),
        lines=(f"This is a test notification for the channel {channel.name}.",),
        severity="notice",
        link=load_public_url(),
    )
    # No worker may see the notification before it is leased.
    with transaction.atomic():
        notification = enqueue_notification(message, channel.pk)
        lease = leases.acquire_lease(Notification.objects.filter(pk=notification.pk), LEASE_MS, next_try_ms=None)
    if lease is None:
        raise RuntimeError("A new notification has no lease yet.")
    return _deliver_notification(notification, lease)


def _deliver_notification(notification: Notification, lease: Lease) -> DeliveryResult:
    """Make one delivery attempt and record the result."""
    message = add_link_origin(deserialize_notification(notification.message))
    if notification.outcome == Outcome.SENT:
        message, holds = _drop_outdated_alerts(notification, message)
        if not holds:
            lease.release(next_try_ms=None)
            return DeliveryResult("", is_delivered=True)
    began = clock.now_ms()
    if notification.channel.message_text and notification.kind == Notification.Kind.FIRING:
        add = partial(_try_adding_exceptions, message)
        added = OptionalText.EXCEPTIONS.build(notification.broker_id or 0, add, default=message)
        if not lease.renew():
            return DeliveryResult("Another thread has taken over this notification.", is_delivered=False)
        if isinstance(added, Message):
            message = added
        elif abs(began - notification.created_ms) < _MASKING_WAIT_MS:
            lease.release(next_try_ms=began + _MASKING_RETRY_MS)
            return DeliveryResult(added.detail, is_delivered=False)
    with ON_WAIT.set(partial(_extend_limits, lease)):
        receipt = attempt_delivery(notification.channel, message, notification.key)
    if any(subject.exception for subject in message.objects) and ": " in receipt.detail:
        # The receiver's response follows the colon. It may quote the exception, and errors are stored and forwarded.
        receipt = replace(receipt, detail=f"{receipt.detail.partition(': ')[0]}. Send a test for details.")
    with transaction.atomic():
        _record_attempt(notification, lease, receipt, began)
    return receipt


def _extend_limits(lease: Lease, seconds: float) -> None:
    """Keep other threads from sending the same notification while this one waits for a slow receiver."""
    if stack := calls.get_stack():
        stack[-1].limit_s += seconds
    try:
        lease.renew()
    except OperationalError as error:
        # Failing would send the message again, and the next renewal is still in time.
        logger.warning("Could not renew the lease of a notification: %s", error)


def _try_adding_exceptions(message: Message) -> Message | ScanOutdatedError:
    try:
        return add_exceptions(message)
    except ScanOutdatedError as error:
        return error


def attempt_delivery(channel: Channel, message: Message, key: str) -> DeliveryResult:
    """Send a message through a channel and return the result without recording it.

    If the channel's own code crashes on the message, a simplified message is sent instead.
    """
    send = partial(_send_message, channel, message, key)
    if receipt := run_part(FORMATTING_PART.format(channel.pk), 0, send, default=None, limit_s=30):
        return receipt
    try:
        return _send_message(channel, simplify_message(message), key)
    except Exception as error:
        logger.exception("A notification to %s failed unexpectedly.", channel.name)
        return DeliveryResult(f"Unexpected error: {type(error).__name__}. See the log for details.", is_delivered=False)


def _send_message(channel: Channel, message: Message, key: str) -> DeliveryResult:
    try:
        result = DeliveryResult(decrypt_settings(channel).send(message, key), is_delivered=True)
    except DeliveryError as error:
        result = error.result
    return replace(result, detail=result.detail[:_MAX_DETAIL])


def _drop_outdated_alerts(notification: Notification, message: Message) -> tuple[Message, bool]:
    """Return a retry's message without its outdated alerts, and whether it still needs to be sent."""
    rows = Recipient.objects.filter(channel=notification.channel_id, closed_ms=None).exclude(
        alert__state=AlertPhase.ENDED
    )
    if notification.kind == Notification.Kind.RESOLVED:
        if set(message.recipients) & set(message.incidents):
            return message, True  # these incidents are resolved, even if new alerts have fired since
        return message, not rows.filter(group=notification.group, sent_ms__gt=notification.created_ms).exists()
    if notification.group.startswith(SYSTEM_GROUP_PREFIX):
        return message, not _select_successors(notification).exists()
    if notification.kind != Notification.Kind.FIRING:
        return message, True
    firing = {alert or -pk for alert, pk in rows.filter(notification=notification).values_list("alert", "pk")}
    objects = tuple(subject for subject in message.objects if subject.alert in firing)
    return msgspec.structs.replace(message, objects=objects, count=len(firing)), bool(firing)


def _select_successors(notification: Notification) -> QuerySet[Notification]:
    """Return the channel's newer notifications of the same group, such as a resolution."""
    newer = Notification.objects.filter(channel=notification.channel_id, pk__gt=notification.pk)
    return newer.filter(group=notification.group).exclude(group="")


def _record_attempt(notification: Notification, lease: Lease, receipt: DeliveryResult, began_ms: int) -> None:
    now = clock.now_ms()
    is_repeated = notification.outcome == Outcome.SENT and not notification.message.get("recipients")
    if not (is_repeated and receipt.is_delivered):
        error = "" if receipt.is_delivered else receipt.detail
        notification.attempts.create(at_ms=began_ms, took_ms=max(0, now - began_ms), error=error)
    if is_repeated and not receipt.is_delivered:
        lease.release(next_try_ms=now + (receipt.again_ms or FIRST_WAIT_MS))
    else:
        lease.release(tries=notification.tries + 1, **_schedule_next_attempt(notification, receipt, now))
    _reschedule_pending_notifications(notification, receipt, now)
    _record_channel_status(notification, receipt, began_ms, now)
    requeue_undelivered_alerts(notification.channel_id)


def _schedule_next_attempt(notification: Notification, receipt: DeliveryResult, now: int) -> dict[str, object]:
    """Return the notification's changed fields."""
    if receipt.is_delivered:
        repeat_ms = KINDS[notification.channel.kind].repeat_ms
        is_system = notification.group.startswith(SYSTEM_GROUP_PREFIX)
        is_channel_problem = is_system and notification.kind == Notification.Kind.CHANNEL
        repeats = repeat_ms and (notification.kind == Notification.Kind.FIRING or is_channel_problem)
        return {"outcome": Outcome.SENT, "next_try_ms": now + repeat_ms if repeats else None}
    # The attempts include this one. After two copies, the message has probably arrived.
    if receipt.is_unconfirmed and notification.attempts.filter(error=receipt.detail).count() > 1:
        return {"outcome": Outcome.SENT, "next_try_ms": None}
    is_last = notification.kind == Notification.Kind.TEST or now - notification.created_ms >= GIVEN_UP_AFTER_MS
    if is_last or (receipt.is_refused and _select_successors(notification).filter(outcome=Outcome.SENT).exists()):
        has_reached_anyone = notification.outcome == Outcome.SENT or receipt.missing
        return {"outcome": Outcome.SENT if has_reached_anyone else Outcome.GIVEN_UP, "next_try_ms": None}
    again_ms = now + (receipt.again_ms or compute_backoff_ms(notification.tries + 1))
    if receipt.missing:
        # Mark it as sent so that later notifications aren't blocked.
        message = {**notification.message, "recipients": list(receipt.missing)}
        return {"outcome": Outcome.SENT, "message": message, "next_try_ms": again_ms}
    return {"next_try_ms": again_ms}


def _reschedule_pending_notifications(notification: Notification, receipt: DeliveryResult, now: int) -> None:
    """Apply what an attempt has shown about the receiver to the channel's other notifications."""
    pending = Notification.objects.filter(
        leases.build_available_lease_filter(now, LEASE_MS), channel=notification.channel_id, outcome=Outcome.DUE
    )
    if receipt.is_unreachable:
        pending.filter(next_try_ms__lte=now).update(next_try_ms=now + (receipt.again_ms or FIRST_WAIT_MS))
        pending.filter(created_ms__lte=now - GIVEN_UP_AFTER_MS).update(outcome=Outcome.GIVEN_UP, next_try_ms=None)
    elif notification.group and not receipt.is_refused:
        # These were rejected, perhaps just before an outage ended. A late "firing" could follow its resolution.
        overtaken = pending.filter(group=notification.group, pk__lt=notification.pk)
        overtaken.exclude(kind=Notification.Kind.RESOLVED).update(outcome=Outcome.GIVEN_UP, next_try_ms=None)
        overtaken.update(next_try_ms=now)
    if receipt.is_delivered:
        pending.filter(channel__failing_since_ms__lte=now - LONG_FAILURE_MS, next_try_ms__gt=now).update(
            next_try_ms=now
        )


def _record_channel_status(notification: Notification, receipt: DeliveryResult, began_ms: int, now: int) -> None:
    channel = Channel.objects.filter(pk=notification.channel_id)
    if receipt.is_delivered:
        channel.update(last_ms=now, last_error="", failing_since_ms=None)
        return
    if receipt.is_refused and compute_backoff_ms(notification.tries + 1) == LONGEST_WAIT_MS:
        # A channel that accepts everything else would otherwise be reported as failing and recovered all day.
        channel = channel.exclude(failing_since_ms=None)
    channel.update(last_ms=now, last_error=receipt.detail)
    # A failed test or report loses no alert, so it must not notify anyone.
    if notification.kind not in {Notification.Kind.TEST, Notification.Kind.REPORT}:
        channel.filter(failing_since_ms=None).update(failing_since_ms=began_ms)
