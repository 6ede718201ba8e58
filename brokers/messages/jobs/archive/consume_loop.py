"""The loop that moves messages from a locked queue to the archive: consume, commit, acknowledge."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from brokers.core import clock
from brokers.messages.content.reading import load_queue_reader
from brokers.messages.errors import ArchiveFullError
from brokers.messages.identity import hash_message
from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.ledger.redeliveries import RedeliveryCheckResult, load_redelivery_tracker
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.memory_budget import REPLAY_SHARE
from brokers.messages.reading.consuming.reader import Reader
from brokers.messages.reading.peek import queue_read
from brokers.messages.reading.peek.survey import QueueSurvey
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import (
    CrashProtection,
    PeekPlan,
    QueueProperties,
    RequeueMethod,
    can_requeue_safely,
)
from brokers.messages.reading.queues.planning import build_peek_plan as plan_of
from brokers.messages.reading.read_decision import protect_requeue, refresh_queue_counts
from brokers.messages.store import safety_copies, space, storage
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.registry.models import Broker

# The maximum number of messages per commit. The reader limits their bytes.
_BATCH = 250


@dataclass(slots=True)
class ArchiveResult:
    facts: QueueProperties
    plan: PeekPlan
    # The newly archived messages, in queue order.
    ids: list[int] = field(default_factory=list)
    # How many redelivered messages seem to have been handled before, and are now safety copies.
    again: int = 0
    # How many newly archived messages may be duplicates.
    doubtful: int = 0
    # Why fewer messages were archived than requested, for the user.
    fewer: str = ""
    # A `Delivery.obstacle` that has kept a message in the queue.
    obstacle: str = ""


class _Pending(NamedTuple):
    """A message that is waiting to be stored."""

    consumer: ConsumerChannel
    message: Delivery
    digest: bytes
    note: ArchiveNote


class Archiver:
    def __init__(
        self,
        broker: Broker,
        vhost: str,
        queue: str,
        by_whom: str,
        info: QueueInfo,
        plan: PeekPlan,
        hold: queue_lock.QueueLock,
        *,
        classify: Callable[[Delivery, bytes], RedeliveryCheckResult] | None = None,
        ttl_ms: int | None = None,
    ) -> None:
        """Raises ArchiveFullError. The messages expire from the archive after `ttl_ms`."""
        self.result = ArchiveResult(info.facts, plan)
        self._broker, self._vhost, self._queue, self._by_whom = broker, vhost, queue, by_whom
        self._info = info
        self._hold = hold
        is_quorum = info.facts.queue_type == "quorum"
        self._classify = classify or load_redelivery_tracker(broker, vhost, queue, is_quorum=is_quorum).classify
        self._ttl_ms = ttl_ms
        self._content_reader = load_queue_reader(broker.pk, vhost, queue)
        self._free_bytes = space.require_archive_space()
        self._ready: deque[_Pending] = deque()
        self._redelivered: list[Delivery] = []

    def run(
        self, connection: Connection, at_most_s: float | None, must_stop: Callable[[], bool] = lambda: False
    ) -> None:
        """Archive messages until the requested number is reached. Raises BrokerError or QueueBusyError.

        To stop early, this still stores the messages that were already delivered, because a requeue can destroy them.
        """
        result, began = self.result, clock.monotonic()
        result.facts = refresh_queue_counts(connection, self._queue, self._info).facts
        ready = result.facts.ready
        count = result.facts.wanted if ready is None else min(result.facts.wanted, ready)
        window = queue_read.compute_prefetch(result.plan, self._info)
        budget, parks = (
            self._hold.open_memory_budget(self._info, REPLAY_SHARE),
            result.facts.is_unsafe_to_cancel_consumer,
        )
        info = replace(self._info, facts=result.facts)
        survey = QueueSurvey(self._hold, info, [connection], self._by_whom, must_stop)
        protocols = survey.choose_protocols(count)
        with self._hold.begin_read(info):
            reader = Reader(
                connection,
                self._queue.encode(),
                count,
                window,
                parks=parks,
                budget=budget,
                copies=self._hold.copies,
                protocols=protocols,
            )
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                connection.process_events(0.02)
            else:
                for message in came[1]:
                    self._handle_delivered_message(reader, came[0], message)
                self._store_and_ack_safety_copies(reader, came[0])
            self._store_and_ack_messages(reader)
            elapsed_s = clock.monotonic() - began
            is_over = must_stop() or (at_most_s is not None and elapsed_s > at_most_s)
            if reader.left > 0:
                stopped = f"Archiving stopped after {elapsed_s:.0f} s. The remaining messages are still in the queue."
                result.fewer = result.fewer or (stopped if is_over else self._explain_lack_of_space())
                if result.fewer:
                    reader.stop()
            self._hold.renew_if_due()
        result.fewer = (
            result.fewer or survey.fewer or (result.obstacle and f"Messages stayed in the queue. {result.obstacle}")
        )
        held = reader.held_count
        if held:
            protect_requeue(self._hold, info, result.plan)
        if reader.requeue_held_messages(by_closing=held > 0 and plan_of(info.facts).give_back is RequeueMethod.CLOSE):
            self._hold.end_read()
        self._hold.record_requeued_messages(max(held, self._hold.requeued_count - len(result.ids) - result.again))
        if ready is not None and len(result.ids) + result.again >= ready:
            rows = storage.get_unacknowledged_messages(self._broker, self._vhost, self._queue)
            storage.update_in_batches(rows.filter(read_since=True), acknowledged=True)

    def _explain_lack_of_space(self) -> str:
        """Return an empty string if the archive has space left."""
        if self._free_bytes <= 0:
            try:
                self._free_bytes = space.require_archive_space()
            except ArchiveFullError as error:
                return f"{error.detail} {error.remedy}"
        return ""

    def _handle_delivered_message(self, reader: Reader, consumer: ConsumerChannel, message: Delivery) -> None:
        if self.result.plan.guard is CrashProtection.HEAD_FIRST:
            times = storage.read_delivery_count(message)
            # The first message's delivery count determines how many can safely be read at once.
            self.result.plan = plan_of(replace(self._info.facts, highest_count=times or 0))
            reader.set_prefetch(queue_read.compute_prefetch(self.result.plan, self._info))
        if message.obstacle and self._can_requeue(message):
            self.result.obstacle = message.obstacle
            reader.keep_unacked(consumer, [message.tag])
            return
        digest = hash_message(message)
        verdict = self._classify(message, digest)
        if verdict.outcome in {MessageOutcome.SENT, MessageOutcome.SENT_BEFORE}:
            # Probably only the ack was lost, but this may also be another message with the same ID.
            reader.request_more_messages(1)
            self._redelivered.append(message)
            return
        doubt = Doubt.NONE
        if verdict.outcome is not None:
            self.result.doubtful += 1
            doubt = Doubt.SENT if verdict.outcome is MessageOutcome.HELD else Doubt.ARCHIVED_BEFORE
        self._ready.append(_Pending(consumer, message, digest, ArchiveNote(doubt=doubt)))

    def _can_requeue(self, message: Delivery) -> bool:
        facts = self._info.facts
        count = storage.read_delivery_count(message)
        is_safe = can_requeue_safely(facts.version, facts.queue_type, facts.delivery_limit, count)
        return is_safe or self.result.plan.guard is CrashProtection.RAISED_LIMIT

    def _store_and_ack_safety_copies(self, reader: Reader, consumer: ConsumerChannel) -> None:
        if not self._redelivered:
            return
        copies = [(message, safety_copies.REDELIVERED) for message in self._redelivered]
        safety_copies.store_safety_copies(self._broker, self._vhost, self._queue, copies, self._by_whom)
        self.result.again += len(copies)
        reader.acknowledge(consumer, [message.tag for message in self._redelivered])
        self._redelivered = []

    def _store_and_ack_messages(self, reader: Reader) -> None:
        while self._ready:
            consumer = self._ready[0].consumer
            size = 0
            batch: list[_Pending] = []
            while self._ready and self._ready[0].consumer is consumer and len(batch) < _BATCH:
                batch.append(self._ready.popleft())
                size += batch[-1].message.size
            self.result.ids += storage.insert_messages(
                self._broker,
                self._vhost,
                self._queue,
                [one.message for one in batch],
                self._by_whom,
                [one.note for one in batch],
                ttl_ms=self._ttl_ms,
                digests=[one.digest for one in batch],
                reader=self._content_reader,
            )
            self._free_bytes -= size + len(batch) * space.ROW_BYTES
            reader.acknowledge(consumer, [one.message.tag for one in batch])
