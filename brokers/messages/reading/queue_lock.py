"""Locks a queue so that only one peek or job reads it at a time.

The lock is a lease on a `QueueHold` row. Its holder may create a temporary policy and a temporary dead-letter queue, so
that RabbitMQ doesn't drop messages during the read. Their names are saved in the row first, so that they can still be
deleted after a crash. Any messages in the temporary queue are archived before it is deleted.
"""

import logging
import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from django.db import IntegrityError, transaction
from django.db.models import Q

from brokers.core import clock, leases
from brokers.core.leases import Lease
from brokers.jobs.models import JobState
from brokers.messages.errors import MessagesError
from brokers.messages.followed.give_way import suspend_auto_scans, suspend_collecting
from brokers.messages.identity import hash_message
from brokers.messages.ledger import rescued_messages
from brokers.messages.ledger.replay_job import get_exclusive_jobs
from brokers.messages.models import ArchivedMessage, Place, QueueHold
from brokers.messages.reading.consuming.memory_budget import SharedMemoryBudget
from brokers.messages.reading.consuming.requeue_copies import RequeueCopies, delete_copies_of_rescued_messages
from brokers.messages.reading.delivery_limit import interrupted_reads, safety_net
from brokers.messages.reading.delivery_limit.interrupted_reads import REQUEUED_WITHIN_MS, may_still_hold_messages
from brokers.messages.reading.protocols.choice import ConversionError, ProtocolChoice
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.messages.store import storage
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.errors import ChannelClosedError
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NotFoundError, ResponseError
from brokers.rabbitmq.policies.vhost import GUARD_NAME
from brokers.registry.models import Broker, BrokerObject

logger = logging.getLogger(__name__)

# A lock that has not been renewed for this long has been abandoned.
LEASE_MS = 90_000
_RENEW_S = 15.0
# How often read progress is saved.
_TELL_S = 1.0
_RECORD_EVERY_MS = 5_000
_PATIENCE_S = 5.0
# Collecting pauses for this long, and then for as long as the queue is locked.
_LOCKED_WITHIN_MS = 3_000
_AWAITING_REQUEUE = "RabbitMQ may not have requeued the messages of an interrupted read yet."


class QueueBusyError(MessagesError):
    """Another peek or job is reading the queue."""


class QueueLock:
    """An exclusive lock for reading a queue.

    If a previous holder was interrupted while archiving, some messages may be in both the archive and the queue.
    `in_doubt` has the digests of those messages.
    """

    def __init__(self, broker: Broker, row: QueueHold, lease: Lease) -> None:
        self.broker = broker
        self.vhost = row.vhost
        self.queue = row.queue
        self.job_id = row.job_id
        self.in_doubt: set[bytes] = set()
        # The number of messages that were saved from the safety queue to the archive.
        self.rescued = 0
        # While this is true, health checks attribute the queue's requeues to Warren.
        self.is_reading = True
        self.is_automatic = False
        # Set once a read has chosen its protocols.
        self.protocol_choice: ProtocolChoice | None = None
        self._info: QueueInfo | None = None
        # Whether a read under the current temporary policy ended without requeuing its messages.
        self.was_interrupted = bool(row.policy and (row.interruptions or not row.stranded))
        self._row = row
        self._lease = lease
        self._budget: SharedMemoryBudget | None = None
        self.copies: RequeueCopies | None = None
        self._renewed_at = clock.monotonic()
        self._recorded_ms = 0
        self._policy: safety_net.TemporaryPolicy | None = None
        self._must_keep_limit = bool(row.policy and row.interruptions)
        # Whether RabbitMQ may have sent messages that this lock's holder hasn't acked or requeued.
        self.holds_messages = False

    @property
    def interruptions(self) -> int:
        return self._row.interruptions

    @property
    def has_safety_queue(self) -> bool:
        return bool(self._row.safety_queue)

    @contextmanager
    def begin_read(self, info: QueueInfo) -> Iterator[None]:
        """Subscribe in this block. Unless RabbitMQ refuses, the read counts as interrupted until `end_read`.

        Report the deliveries to `copies`, if the queue needs any.
        """
        if info.facts.queue_type == "quorum":
            self.copies = self.copies or RequeueCopies(self.broker, info)
        self._info = info
        self.holds_messages = True
        self._row.interruptions += 1
        if self._row.policy:
            # The cleanup after a crash needs to know.
            self.renew(interruptions=self._row.interruptions)
        try:
            yield
        except ForbiddenError, NotFoundError, ChannelClosedError:
            self.end_read()
            raise

    def end_read(self) -> None:
        """Call this once every message is acked or requeued."""
        self.holds_messages = False
        self._row.interruptions = int(self._must_keep_limit)

    def record_failure(self, error: BrokerError) -> None:
        """Raise ConversionError if another read can avoid the error."""
        self.was_interrupted = True
        if self._info and self.protocol_choice and self.protocol_choice.record_failure(error):
            self.record_unknown_requeue(self._info)
            raise ConversionError(error) from error

    def record_unknown_requeue(self, info: QueueInfo) -> None:
        """Any number of messages may have been requeued, so only a read of them all keeps the order."""
        if info.facts.queue_type == "quorum":
            self.record_requeued_messages(max(self.requeued_count, info.facts.ready or 0))

    @property
    def requeued_count(self) -> int:
        """The number of messages at the head of a quorum queue that earlier peeks have requeued."""
        return self._row.returned

    @property
    def head_count(self) -> int | None:
        """The first message's delivery count after the last read, if known."""
        return self._row.head_count

    def record_requeued_messages(self, count: int, head_count: int | None = None, ready: int | None = None) -> None:
        """Record that peeks have requeued the first `count` messages of the queue.

        `head_count` is the first message's delivery count after it was requeued, and `ready` is the number of ready
        messages in the queue.
        """
        self._row.returned, self._row.head_count, self._row.there = count, head_count, ready
        self._row.peeked_ms = clock.now_ms()

    def open_memory_budget(self, info: QueueInfo, share: float) -> SharedMemoryBudget:
        """Return the memory budget for reading the queue. It is released with the lock."""
        self._budget = self._budget or SharedMemoryBudget(self.broker, info, share)
        return self._budget

    def build_archive_note(self, message: Delivery, why: str) -> ArchiveNote:
        """Return a note that explains why a message was archived, with a warning if it may be a duplicate."""
        if message.redelivered and hash_message(message) in self.in_doubt:
            return ArchiveNote(why, Doubt.ARCHIVED_BEFORE)
        return ArchiveNote(why)

    def try_renew(self, **changes: object) -> bool:
        """Renew the lock and save `changes` to its database row. Return False if another process has taken it."""
        self._renewed_at = clock.monotonic()
        self._record_read()
        return self._lease.renew(**changes)

    def _record_read(self) -> None:
        """Record that Warren is reading the queue, so that its requeues aren't mistaken for failing consumers."""
        now_ms, row = clock.now_ms(), self._row
        if self.is_reading and now_ms - self._recorded_ms >= _RECORD_EVERY_MS:
            self._recorded_ms = now_ms
            queue = BrokerObject.objects.filter(broker=self.broker, kind="queue", vhost=row.vhost, name=row.queue)
            queue.update(last_read_ms=now_ms)

    def renew(self, **changes: object) -> None:
        """Renew the lock and save `changes` to its database row. Raises QueueBusyError if the lock was lost."""
        if not self.try_renew(**changes):
            raise QueueBusyError(f"This process stalled, and another process took over {self._row.queue}.")
        if self._policy is not None:
            self._policy.follow_changes()

    def renew_if_due(self) -> None:
        """Renew the lease if needed. Call this often. Raises QueueBusyError if the lock was lost."""
        if clock.monotonic() - self._renewed_at > _RENEW_S:
            self.renew()
        elif self._policy is not None:
            self._policy.follow_changes()

    def report_progress(self, count: int) -> None:
        """Save the number of messages read so far, at most once per second."""
        if clock.monotonic() - self._renewed_at > _TELL_S:
            self.renew(read=count)

    def create_temporary_policy(self, guard: CrashProtection, info: QueueInfo) -> bool:
        """Create a temporary policy that prevents message loss during a read, if `guard` calls for one.

        The new policy is based on the one that applies according to `info`. Return False if the broker refuses or
        ignores it, or if an earlier read's raised limit must stay.

        Raises BrokerError, or QueueBusyError if the lock was lost.
        """
        if guard not in {CrashProtection.RAISED_LIMIT, CrashProtection.SAFETY_QUEUE}:
            return True
        row = self._row
        needs_queue = guard is CrashProtection.SAFETY_QUEUE
        if needs_queue and self._must_keep_limit:
            return False
        is_new = not row.policy
        token = secrets.token_hex(4)
        row.policy = row.policy or f"{GUARD_NAME}{token}"
        if needs_queue:
            row.safety_queue = row.safety_queue or f"warren.safety.{token}"
        self._policy = None
        if row.guard_problem == _AWAITING_REQUEUE:
            # If this read is interrupted too, the wait for a requeue starts again.
            row.guard_problem = ""
        self.renew(policy=row.policy, safety_queue=row.safety_queue, guard_problem=row.guard_problem)
        policy = safety_net.TemporaryPolicy(self.broker, row, guard, info)
        try:
            policy.create()
        except ResponseError as error:
            logger.info("No policy protects the messages in %s while they are being read: %s", row.queue, error.detail)
            # An existing policy may be protecting unacked messages.
            if is_new:
                self.remove_temporary_policy()
            return False
        self._policy = policy
        return True

    def remove_temporary_policy(self) -> None:
        """Delete the temporary policy and its dead-letter queue, archiving any messages in that queue.

        If this fails, or RabbitMQ has yet to requeue an interrupted read's messages, a later cleanup tries again.
        """
        row = self._row
        if not row.policy and not row.safety_queue:
            return
        self._policy = None
        stored: list[int] = []
        try:
            is_unsettled = self._must_keep_limit or self.holds_messages
            if is_unsettled and interrupted_reads.keep_raised_limit(self.broker, row):
                self.was_interrupted = False
            if self._must_keep_limit and not row.guard_problem:
                # The holder crashed, which says nothing about the queue's messages.
                row.interruptions = 0
            self._must_keep_limit = False
            if self._is_awaiting_requeue():
                self._lease.renew(guard_problem=row.guard_problem, peeked_ms=row.peeked_ms)
                return
            self.was_interrupted = False
            safety_net.delete_temporary_policy_and_queue(
                self.broker, row, lambda messages: stored.extend(self._archive_dead_lettered_messages(messages))
            )
        except BrokerError as error:
            row.guard_problem = error.detail
            logger.warning(
                "Could not remove %s from the broker yet: %s", row.temporary_objects_description, error.detail
            )
        else:
            row.policy = row.safety_queue = row.guard_problem = ""
            row.stranded = 0
            # The connection closed cleanly, so the broker has received every ack.
            ArchivedMessage.objects.filter(pk__in=stored).update(acknowledged=True)
        self._lease.renew(
            policy=row.policy, safety_queue=row.safety_queue, guard_problem=row.guard_problem, stranded=row.stranded
        )

    def _is_awaiting_requeue(self) -> bool:
        """Return whether the policy must stay, and note since when. Raises BrokerError."""
        row = self._row
        if not self.was_interrupted or not may_still_hold_messages(self.broker, row.vhost, row.queue):
            return False
        if row.guard_problem != _AWAITING_REQUEUE:
            row.guard_problem = _AWAITING_REQUEUE
            row.peeked_ms = clock.now_ms()
        return clock.now_ms() - (row.peeked_ms or 0) < REQUEUED_WITHIN_MS

    def _archive_dead_lettered_messages(self, messages: Sequence[Delivery]) -> list[int]:
        """Archive messages that were read from the temporary dead-letter queue, and return their row IDs."""
        row, notes = self._row, [self.build_archive_note(message, interrupted_reads.RESCUED) for message in messages]
        stored = storage.store_messages(self.broker, row.vhost, row.queue, messages, "", notes)
        rescued_messages.mark_already_replayed_messages(self.broker.pk, row.vhost, row.queue, stored)
        delete_copies_of_rescued_messages(self.broker.pk, row.vhost, row.queue, stored)
        self.rescued += sum(message.place == Place.HERE for message in stored)
        if clock.monotonic() - self._renewed_at > _RENEW_S:
            self.try_renew()
        return [message.pk for message in stored]

    def record_acks_as_received(self) -> None:
        """Call this after the reader's channels have closed cleanly.

        Messages in doubt stay in doubt, because only archiving can detect whether they were redelivered.
        """
        if self.try_renew():
            unacknowledged = storage.get_unacknowledged_messages(self.broker, self._row.vhost, self._row.queue)
            storage.update_in_batches(unacknowledged.filter(read_since=None), acknowledged=True)

    def release(self) -> None:
        """Delete the temporary policy and release the lock.

        If another process has taken over the lock, that process keeps it, and the messages it is archiving are left
        alone.
        """
        if self.try_renew():
            storage.restore_unconfirmed_messages(self.broker, self._row.vhost, self._row.queue)
        if self.copies is not None:
            self.copies.finish(is_requeued=not self.holds_messages)
        if self._info and self.protocol_choice:
            self.protocol_choice.finish(None if self.holds_messages else self._info.facts.ready)
            if self.protocol_choice.has_missed_messages:
                self.record_unknown_requeue(self._info)
        self.remove_temporary_policy()
        if self._row.returned or self._row.interruptions or self._row.policy or self._row.safety_queue:
            self._lease.release(**self._get_requeue_state())
        else:
            self._lease.row.filter(claim=self._lease.token).delete()
        if self._budget is not None:
            self._budget.release()

    def _get_requeue_state(self) -> dict[str, object]:
        row = self._row
        return {
            "returned": row.returned,
            "head_count": row.head_count,
            "there": row.there,
            "interruptions": row.interruptions,
            "peeked_ms": row.peeked_ms,
        }


@contextmanager
def lock_queue(broker: Broker, vhost: str, queue: str, *, job_id: int | None = None) -> Iterator[QueueLock]:
    """Lock a queue for a peek or job. Raises QueueBusyError if it stays busy for several seconds."""
    job = get_exclusive_jobs(broker.pk, vhost, queue).filter(state=JobState.RUNNING).first()
    if job is not None and job.pk != job_id:
        raise QueueBusyError(f"Job {job.pk} is using {queue}. Pause the job, or wait for it to end.")
    suspend_auto_scans(broker.pk, vhost, queue)
    suspend_collecting(broker.pk, vhost, queue, _LOCKED_WITHIN_MS)
    row, lease = _acquire_lease(broker, vhost, queue, job_id)
    hold = QueueLock(broker, row, lease)
    try:
        hold.in_doubt = storage.load_possible_redeliveries(broker, vhost, queue)
        # Remove any guard left by a crashed process.
        hold.remove_temporary_policy()
        yield hold
        hold.record_acks_as_received()
    except BrokerError as error:
        hold.record_failure(error)
        raise
    finally:
        hold.release()


@contextmanager
def lock_idle_queue(broker: Broker, vhost: str, queue: str, lease_ms: int) -> Iterator[QueueLock]:
    """Lock a queue for automatic work, which never waits. The lock expires after `lease_ms`.

    Set the lock's `is_reading` before the first delivery.

    Raises QueueBusyError at once if the queue is locked, or an earlier read has left a temporary policy.
    """
    row, _ = QueueHold.objects.get_or_create(broker=broker, vhost=vhost, queue=queue)
    is_idle = leases.build_available_lease_filter(clock.now_ms(), LEASE_MS) & Q(policy="", safety_queue="")
    lease = leases.acquire_lease(QueueHold.objects.filter(pk=row.pk), lease_ms, where=is_idle, job_id=None, read=0)
    if lease is None:
        raise QueueBusyError(f"Another peek is reading {queue}.")
    row.refresh_from_db()
    hold = QueueLock(broker, row, lease)
    hold.is_reading = False
    hold.is_automatic = True
    try:
        # This read also marks messages as redelivered, which the next archiving must know.
        hold.in_doubt = storage.load_possible_redeliveries(broker, vhost, queue)
        yield hold
    except BrokerError as error:
        hold.record_failure(error)
        raise
    finally:
        hold.release()


def get_read_progress(broker: Broker, vhost: str, queue: str) -> int | None:
    """Return how many messages the holder of a queue's lock has read, or None if the queue is not locked."""
    rows = QueueHold.objects.filter(broker=broker, vhost=vhost, queue=queue, claimed_until_ms__gt=clock.now_ms())
    return rows.values_list("read", flat=True).first()


def load_queue_hold(broker: Broker, vhost: str, queue: str) -> QueueHold:
    """Return the queue's `QueueHold` row, or a new unsaved one if there is none."""
    row = QueueHold.objects.filter(broker=broker, vhost=vhost, queue=queue).first()
    return row or QueueHold(broker=broker, vhost=vhost, queue=queue)


def _acquire_lease(broker: Broker, vhost: str, queue: str, job_id: int | None) -> tuple[QueueHold, Lease]:
    end = clock.monotonic() + _PATIENCE_S
    while True:
        try:
            with transaction.atomic():
                row, _ = QueueHold.objects.get_or_create(broker=broker, vhost=vhost, queue=queue)
        except IntegrityError:
            continue  # another process created the row first
        if job_id is not None:
            # Only one worker runs a job, so what the job still holds is left from a worker that died.
            QueueHold.objects.filter(pk=row.pk, job_id=job_id).update(claimed_until_ms=0)
        lease = leases.acquire_lease(QueueHold.objects.filter(pk=row.pk), LEASE_MS, job_id=job_id, read=0)
        if lease is not None:
            row.refresh_from_db()
            return row, lease
        if clock.monotonic() > end:
            raise QueueBusyError(f"Another peek is reading {queue}. Try again in a moment.")
        clock.sleep(0.05)
