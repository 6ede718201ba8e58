"""Reads a queue's messages for a replay, and requeues the unsent ones in order."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace

from brokers.core import clock
from brokers.messages.errors import ReplayError
from brokers.messages.identity import compute_digest_ignoring_dead_lettering, hash_message
from brokers.messages.jobs.sources.archive_target import ArchiveTarget
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.memory_budget import REORDERED, REPLAY_SHARE, MemoryLimit
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.peek import queue_read
from brokers.messages.reading.peek.survey import QueueSurvey
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import (
    CrashProtection,
    PeekMethod,
    PeekPlan,
    QueueProperties,
    RequeueMethod,
    can_requeue_safely,
)
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.messages.reading.read_decision import apply_temporary_policy, decide_from_info, protect_requeue
from brokers.messages.sending.batch import NOT_CHOSEN, NOT_SENT, Batch, ReplayMessage, SourceMessage
from brokers.messages.store import storage
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnreachableError
from brokers.registry.models import Broker

# The time limit for reading extra messages just to preserve their order.
_REORDERING_S = 45.0
# During a memory alarm, a replay requeues its prefetched messages after making no progress for this long. A blocked
# replay waits longer, because its unconfirmed messages would be in doubt.
_IDLE_S, _BLOCKED_S = 3.0, 60.0


@dataclass(eq=False, repr=False)
class QueueSource:
    """A locked queue that provides messages to a replay. Call `open` before reading."""

    broker: Broker
    vhost: str
    queue: str
    by_whom: str
    info: facts.QueueInfo
    plan: PeekPlan
    hold: queue_lock.QueueLock
    archive: ArchiveTarget | None

    def __post_init__(self) -> None:
        # The numbers of messages read, requeued, removed, and archived at their delivery limit.
        self.read_count = self.kept = self.gone = self.stored = 0
        self._highest_count = 0
        self._requeued_before = min(self.hold.requeued_count, self.info.record.messages or self.hold.requeued_count)
        self._progressed_at = clock.monotonic()
        self._cut_short_by: MemoryLimit | None = None
        self._reader: Reader | None = None
        self._publishing: Connection | None = None
        self._was_stopped_by_archive = False
        self._unplanned_reason = ""

    def open(
        self,
        connection: Connection,
        max_count: int,
        may_go_on: Callable[[], None],
        publishing: Connection,
        *,
        is_same_broker: bool,
        resolved_job_id: int | None,
    ) -> None:
        """Start reading up to `max_count` messages from the queue. Raises BrokerError.

        A long read subscribes several times, and `may_go_on` is called before each new subscription. It should raise an
        exception to abort the read if the queue may have restarted. `publishing` is the replay's other connection,
        where RabbitMQ reports an alarm first.
        """
        parks = self.info.facts.is_unsafe_to_cancel_consumer
        budget = self.hold.open_memory_budget(self.info, REPLAY_SHARE)
        self._publishing = publishing if is_same_broker else None
        survey = QueueSurvey(self.hold, self.info, [connection, publishing], self.by_whom)
        protocols = survey.choose_protocols(max_count, resolved_job_id)
        self.stored += survey.archived
        self._unplanned_reason = survey.fewer
        with self.hold.begin_read(self.info):
            self._reader = Reader(
                connection,
                self.queue.encode(),
                max_count,
                self.prefetch_count,
                may_go_on,
                parks=parks,
                budget=budget,
                copies=self.hold.copies,
                protocols=protocols,
            )

    @property
    def reader(self) -> Reader:
        if self._reader is None:
            raise RuntimeError("The source was not opened.")
        return self._reader

    def has_cost_deliveries(self, error: BrokerError) -> bool:
        """Return whether an attempt that failed was sent messages. RabbitMQ also counts those that never arrive."""
        is_unanswered = self._reader is None and error.kind is ErrorKind.TOO_SLOW
        return bool(self.read_count) or (self.hold.holds_messages and not is_unanswered)

    @property
    def prefetch_count(self) -> int:
        return queue_read.compute_prefetch(self.plan, self.info)

    @property
    def exhausted(self) -> bool:
        return self.reader.exhausted

    @property
    def has_deferred_acks(self) -> bool:
        return self.reader.has_deferred_acks

    @property
    def one_at_a_time(self) -> bool:
        """Whether messages must be read one at a time, because a crash could destroy unacknowledged messages."""
        return self.reader.window == 1

    @property
    def would_exhaust_delivery_limit(self) -> bool:
        """Whether requeuing the messages now would use up their delivery limit."""
        left = self.plan.returns_left
        return left is not None and left < 2 and self.plan.guard is not CrashProtection.RAISED_LIMIT

    @property
    def must_requeue_by_closing_channel(self) -> bool:
        """Whether messages must be requeued by closing the channel, because a nack would reorder them."""
        return self.plan.give_back is RequeueMethod.CLOSE

    def renew_lock(self) -> None:
        """Renew the queue lock and the memory reservation.

        Raises ReplayError if the held messages must be requeued because the broker is short of memory, QueueBusyError
        if another process has taken the lock, and BrokerError.
        """
        self.hold.renew_if_due()
        has_alarm = self._publishing is not None and "memory" in self._publishing.blocked
        if pressure := self.reader.maintain(has_alarm=has_alarm):
            raise self._build_memory_error(pressure)
        is_waiting = clock.monotonic() - self._progressed_at > (_BLOCKED_S if has_alarm else _IDLE_S)
        if is_waiting and self.reader.is_contributing_to_alarm():
            # The replay retries after this error.
            raise UnreachableError(
                ErrorKind.REFUSED_REQUEST, f"{self.broker.name} has a memory alarm.", "Free up memory on the node."
            )

    @property
    def has_reordered(self) -> bool:
        """Whether `finish` requeued messages without reaching all those that an earlier read had requeued."""
        return bool(self.kept) and self.read_count < self._requeued_before

    def require_complete_read(self) -> None:
        """Raise ReplayError if the memory budget or a full archive ended the read early. Call this after `finish`."""
        if self.archive is not None and self._was_stopped_by_archive:
            self.archive.require_space()
        if self._cut_short_by:
            raise self._build_memory_error(self._cut_short_by)
        if self._unplanned_reason and not self.gone:
            # Another pass would stop at the same message.
            raise ReplayError(self._unplanned_reason)

    def _build_memory_error(self, limit: MemoryLimit) -> ReplayError:
        ready = self.info.record.messages or 0
        detail = limit.describe("Warren", self.read_count, ready if ready >= self.read_count else None)
        return ReplayError(f"{detail} {REORDERED}" if self.read_count < self._requeued_before else detail)

    def read(self) -> Sequence[SourceMessage]:
        """Return the messages that have arrived since the last call. Raises BrokerError."""
        came = self.reader.read()
        if came is None:
            return ()
        consumer, messages = came
        self.read_count += len(messages)
        if self.plan.guard is CrashProtection.HEAD_FIRST:
            self._replan_reading_from_first_message(messages[0])
        return [SourceMessage(message, hash_message(message), consumer) for message in messages]

    def claim_messages(self, messages: list[ReplayMessage]) -> list[ReplayMessage]:
        """The queue lock already reserves all messages. If the job's target is the archive, store them there."""
        if self.archive is not None and messages:
            self.archive.store([message.source for message in messages if message.outcome is MessageOutcome.DELETED])
        return messages

    def record_outcomes(self, batch: Batch) -> None:
        if self.archive is not None:
            self.archive.finish_batch(batch)

    def remove_messages(self, messages: Sequence[SourceMessage]) -> None:
        if self.archive is not None and self.archive.full_reason and self.reader.left > 0:
            # Otherwise, each ack would trigger another delivery.
            self._was_stopped_by_archive = True
            self.stop()
        self.gone += len(messages)
        self._progressed_at = clock.monotonic()
        consumers: dict[int, tuple[ConsumerChannel, list[int]]] = {}
        for incoming in messages:
            if incoming.consumer is not None:
                consumers.setdefault(id(incoming.consumer), (incoming.consumer, []))[1].append(incoming.raw.tag)
        for consumer, tags in consumers.values():
            self.reader.acknowledge(consumer, tags)

    def keep_messages(self, messages: Sequence[SourceMessage], why: str) -> None:
        """Keep messages unacked. One at its delivery limit is archived instead, with `why` as its note."""
        for incoming in messages:
            if incoming.consumer is not None:
                self._hold_or_archive_message(incoming.consumer, incoming.raw, why)

    def get_stable_digest(self, message: SourceMessage) -> bytes:
        """Return the hash that identifies a message in the replay's safety queue, or empty bytes without that queue."""
        if self.plan.guard is not CrashProtection.SAFETY_QUEUE:
            return b""
        return compute_digest_ignoring_dead_lettering(message.raw.properties, message.raw.body, self.queue)

    def read_one_more(self) -> None:
        self.reader.request_more_messages(1)

    def stop(self) -> None:
        self.reader.stop()

    def finish(self) -> None:
        """Requeue the remaining messages in order. Raises BrokerError."""
        self._cut_short_by = self.reader.memory_limit
        # Each ack triggered another delivery, which may be at its delivery limit.
        for consumer, messages in self.reader.drain_deliveries():
            self._hold_or_archive_messages(consumer, messages, NOT_SENT)
        self._read_previously_requeued_messages()
        self.kept = self.reader.held_count
        if self.kept and self.reader.connection.error is None:
            protect_requeue(self.hold, self.info, self.plan)
        if self.reader.requeue_held_messages(by_closing=self.must_requeue_by_closing_channel):
            self.hold.end_read()

    def record_requeued_count(self, ready: int | None) -> None:
        """Record how many messages this replay requeued to a quorum queue.

        The next reader needs this number, because the messages stay in order only if it requeues all of them together.
        `ready` is the queue's current length, or None if unknown.
        """
        if self.info.facts.queue_type != "quorum":
            return
        kept, gone = (self.read_count - self.gone, self.gone) if ready is None else (self.kept, self.gone)
        count = self._highest_count + self.plan.changes.delivery_count if kept and ready is not None else None
        if not kept and ready and self.hold.requeued_count > gone:
            # The unread messages were requeued together with the first one, so they have its count.
            count = self.info.facts.highest_count
        self.hold.record_requeued_messages(max(kept, self.hold.requeued_count - gone), count, ready)

    def _replan_reading_from_first_message(self, message: Delivery) -> None:
        """Set the prefetch count from the first message's delivery count, and create a temporary policy if needed."""
        info = replace(
            self.info, facts=replace(self.info.facts, highest_count=storage.read_delivery_count(message) or 0)
        )
        self.info, self.plan = apply_temporary_policy(
            self.hold, *decide_from_info(self.broker, info, allow_policy=True)
        )
        self.reader.set_prefetch(self.prefetch_count)

    def _hold_or_archive_messages(self, consumer: ConsumerChannel, messages: Sequence[Delivery], why: str) -> None:
        self.read_count += len(messages)
        for message in messages:
            self._hold_or_archive_message(consumer, message, why)

    def _hold_or_archive_message(self, consumer: ConsumerChannel, message: Delivery, why: str) -> None:
        if not self._can_requeue(message):
            note = self.hold.build_archive_note(message, why)
            storage.store_messages(self.broker, self.vhost, self.queue, [message], self.by_whom, [note])
            self.stored += 1
            self.gone += 1
            self.reader.acknowledge(consumer, [message.tag])
        elif consumer.channel.error is None and self.reader.connection.error is None:
            # If the channel has closed, the broker has already requeued the message.
            self.reader.keep_unacked(consumer, [message.tag])

    def _can_requeue(self, message: Delivery) -> bool:
        facts, guard = self.info.facts, self.plan.guard
        if facts.queue_type != "quorum":
            return True
        times = storage.read_delivery_count(message)
        by = RequeueMethod.CLOSE if guard is CrashProtection.ONE_AT_A_TIME else self.plan.give_back
        has_policy = guard in {CrashProtection.RAISED_LIMIT, CrashProtection.SAFETY_QUEUE}
        is_protected = has_policy and not self.plan.may_archive_all
        if is_protected or can_requeue_safely(facts.version, facts.queue_type, facts.delivery_limit, times, by):
            self._highest_count = max(self._highest_count, times or 0)
            return True
        return False

    def _read_previously_requeued_messages(self) -> None:
        """A quorum queue keeps an earlier reader's messages in order only if all of them are requeued together."""
        reader, end = self.reader, clock.monotonic() + _REORDERING_S
        if not reader.held_count or self.read_count >= self.hold.requeued_count:
            return
        self.hold.open_memory_budget(self.info, REPLAY_SHARE).extend_to_keep_order()
        reader.keep_unsettled_messages()
        reader.request_more_messages(max(0, self.hold.requeued_count - self.read_count - reader.left))
        while self.read_count < self.hold.requeued_count and not reader.exhausted and clock.monotonic() < end:
            self.hold.renew_if_due()
            came = reader.read()
            if came is None:
                wait_for_io((reader.connection,), 0.02)
            else:
                self._hold_or_archive_messages(*came, NOT_CHOSEN)


@contextmanager
def lock_source_queue(
    broker: Broker,
    vhost: str,
    queue: str,
    *,
    job_id: int,
    by_whom: str,
    highest_count: int | None,
    archives: bool = False,
) -> Iterator[QueueSource]:
    """Lock a queue for a replay, protecting its messages with a temporary policy if necessary.

    `highest_count` is the highest delivery count that the replay has seen so far, or None. If `archives` is true, each
    message is stored in the archive before it is removed from the queue.

    Raises ReplayError if the queue can't be replayed, UnreachableError if it is not running, QueueBusyError if it is
    already locked, and BrokerError for other broker failures.
    """
    archive = ArchiveTarget(broker, vhost, queue, by_whom) if archives else None
    if archive is not None:
        archive.require_space()
    with queue_lock.lock_queue(broker, vhost, queue, job_id=job_id) as hold:
        # Fetch the facts only after locking, so that they can't change.
        info = facts.fetch_queue_info(broker, vhost, queue, 1_000_000_000)
        if info.facts.is_stopped:
            raise UnreachableError(
                ErrorKind.REFUSED_REQUEST,
                f"{queue} is not running. RabbitMQ reports its state as {info.facts.state}.",
                "Start the nodes that host the queue.",
            )
        if not get_requeue_rules(info.facts.version).carries_count:
            # Before RabbitMQ 4.3, the first message has the highest delivery count.
            info = replace(info, facts=replace(info.facts, highest_count=highest_count))
        info, plan = decide_from_info(broker, info, allow_policy=True)
        refusal = describe_replay_refusal(plan, info.facts, queue)
        if refusal:
            raise ReplayError(refusal)
        info, plan = apply_temporary_policy(hold, info, plan)
        yield QueueSource(broker, vhost, queue, by_whom, info, plan, hold, archive=archive)


def describe_replay_refusal(plan: PeekPlan, queue_facts: QueueProperties, queue: str) -> str:
    """Return the reason a queue can't be replayed, or an empty string if it can."""
    if plan.method is PeekMethod.REFUSE:
        wording = describe_peek(plan, queue_facts, queue)
        return f"{wording.title} {wording.detail}"
    if plan.method is PeekMethod.OFFSET:
        return f"{queue} is a stream, so its messages can't be removed. Export them and publish the export instead."
    return ""
