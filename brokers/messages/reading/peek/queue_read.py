"""Reads messages from a locked classic or quorum queue without acknowledging them, and requeues them in order."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from brokers.core import clock
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming.consumer_channel import ConsumerChannel
from brokers.messages.reading.consuming.memory_budget import PEEK_SHARE, REORDERED, MemoryLimit
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.consuming.reader import WINDOW, Reader
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport, build_peeked_message
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.planning import (
    HELD_AT_MOST_S,
    ONE_BY_ONE_AT_MOST,
    CrashProtection,
    PeekMethod,
    PeekPlan,
    RequeueMethod,
    can_requeue_safely,
)
from brokers.messages.reading.queues.planning import build_peek_plan as plan_of
from brokers.messages.reading.read_decision import (
    apply_temporary_policy,
    decide_from_info,
    protect_requeue,
)
from brokers.messages.store import storage
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection

# The maximum total size of the bodies that a peek keeps in memory.
BYTES_AT_MOST = 64 << 20
AT_DELIVERY_LIMIT = "This message was at its delivery limit, so requeuing would have destroyed it."
READ_AT_MOST_S = HELD_AT_MOST_S * 0.75
# The time limit for a job that can be canceled, if no consumer is waiting for the messages.
_JOB_READ_AT_MOST_S = 600


def compute_prefetch(plan: PeekPlan, info: facts.QueueInfo) -> int:
    """Return 1 if the plan reads one message at a time, or else a count that limits the memory use."""
    if plan.guard in {CrashProtection.ONE_AT_A_TIME, CrashProtection.HEAD_FIRST}:
        return 1
    return max(1, min(WINDOW, BYTES_AT_MOST // max(1, info.mean_size or 1)))


@dataclass(eq=False, repr=False)
class PeekRun:
    """A single peek at a classic or quorum queue."""

    info: facts.QueueInfo
    connection: Connection
    report: PeekReport
    add: Callable[[PeekedMessage], None]
    by_whom: str
    max_bytes: int | None
    hold: queue_lock.QueueLock
    protocols: ReadProtocols

    def __post_init__(self) -> None:
        self.broker = self.hold.broker
        self.vhost = self.hold.vhost
        self.queue = self.hold.queue
        self.budget = self.hold.open_memory_budget(self.info, PEEK_SHARE)
        # The number of messages to show. Any others are read only to preserve their order.
        self.to_show = 0
        self.held_count = 0
        self.head_count: int | None = None
        self.guard = self.report.plan.guard
        self.has_tried_safety_queue = False
        self.bytes = 0

    def run(self, is_canceled: Callable[[], bool] | None) -> None:
        """Read the messages and requeue them.

        If this fails with BrokerError, no messages are lost, because the broker requeues them itself.
        """
        ready = self.info.facts.ready
        self.to_show = self.report.plan.messages
        before = self.hold.requeued_count if ready is None else min(self.hold.requeued_count, ready)
        is_too_slow = self.guard is CrashProtection.ONE_AT_A_TIME and before > ONE_BY_ONE_AT_MOST
        with self.hold.begin_read(self.info):
            reader = self._create_reader(self.to_show if is_too_slow else max(self.to_show, before))
        began = clock.monotonic()
        try:
            self._read_messages(reader, began, before, is_canceled)
            if reader.memory_limit and (unread := before - self.held_count - self.report.archived) > 0:
                self.budget.extend_to_keep_order()
                reader.request_more_messages(unread)
                self._read_messages(reader, began, before, is_canceled)
        finally:
            reader.keep_unread_messages()
            if self.connection.error is None:
                protect_requeue(self.hold, self.info, self.report.plan)
                if reader.requeue_held_messages(by_closing=self.report.plan.give_back is RequeueMethod.CLOSE):
                    self.hold.end_read()
                self.connection.process_events()
        if self.info.facts.queue_type == "quorum":
            self.report.order_kept = self.held_count + self.report.archived >= before
            head_count, left = self.head_count, None if ready is None else ready - self.report.archived
            if head_count is not None and not self.report.archived:
                head_count += self.report.plan.changes.delivery_count
            self.hold.record_requeued_messages(max(self.held_count, before - self.report.archived), head_count, left)
        self._report_limits(reader.memory_limit)

    def _report_limits(self, memory_limit: MemoryLimit | None) -> None:
        report = self.report
        if memory_limit and report.count < self.to_show:
            report.memory_limit = memory_limit
            report.fewer = memory_limit.describe("The peek", report.count, report.facts.ready)
        if not report.order_kept:
            report.plan = replace(report.plan, changes=report.side_effects)
            report.fewer = report.fewer and f"{report.fewer} {REORDERED}"

    def _create_reader(self, max_count: int) -> Reader:
        plan, queue = self.report.plan, self.queue.encode()
        return Reader(
            self.connection,
            queue,
            max_count,
            compute_prefetch(plan, self.info),
            parks=self.info.facts.is_unsafe_to_cancel_consumer,
            # If the peek fails, it would requeue an unread message without checking its delivery count.
            reads_ahead=plan.guard is not CrashProtection.ONE_AT_A_TIME,
            budget=self.budget,
            copies=self.hold.copies,
            protocols=self.protocols,
        )

    def _read_messages(
        self, reader: Reader, began: float, requeued: int, is_canceled: Callable[[], bool] | None
    ) -> None:
        """Read until a limit is reached. A canceled read still passes the first `requeued` messages, to keep order."""
        read_s, held_s = READ_AT_MOST_S, HELD_AT_MOST_S
        if is_canceled and not self.info.facts.consumers:
            read_s = held_s = min(_JOB_READ_AT_MOST_S, self.info.consumer_timeout_s * 3 // 4)
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                self.connection.process_events(0.02)
            else:
                for message in came[1]:
                    self._handle_delivery(reader, came[0], message)
                self.hold.report_progress(self.report.count)
            if is_canceled and is_canceled() and self.held_count + self.report.archived >= requeued:
                reader.stop()
            elif clock.monotonic() - began > read_s:
                self._stop_reading(reader, f"The peek reached its time limit of {held_s} s.")
            elif self.max_bytes is not None and self.bytes > self.max_bytes:
                self._stop_reading(reader, f"The peek reached its size limit at {self.bytes >> 20} MiB.")

    def _handle_delivery(self, reader: Reader, consumer: ConsumerChannel, message: Delivery) -> None:
        times = storage.read_delivery_count(message)
        report = self.report
        is_shown = report.count < self.to_show
        if is_shown:
            report.count += 1
            report.obstacle = report.obstacle or message.obstacle
            self.bytes += message.size
        is_protected = self.info.facts.may_be_stale(times) and self._use_safety_queue(reader, times)
        if self.guard is CrashProtection.HEAD_FIRST:
            self.head_count = times or 0
            self._stop_if_requeuing_is_unsafe(reader, times)
        archive_id = None
        if is_protected or self._can_requeue(times):
            reader.keep_unacked(consumer, (message.tag,))
            self.held_count += 1
        else:
            note = self.hold.build_archive_note(message, AT_DELIVERY_LIMIT)
            rows = storage.store_messages(self.broker, self.vhost, self.queue, [message], self.by_whom, [note])
            reader.acknowledge(consumer, [message.tag])
            archive_id = rows[0].pk
            report.archived += 1
        if is_shown:
            self.add(build_peeked_message(report.count, message, times, archive_id))

    def _use_safety_queue(self, reader: Reader, times: int | None) -> bool:
        """Set up a safety queue for messages whose delivery count may be stale, and return whether there is one."""
        if not self.has_tried_safety_queue:
            self.has_tried_safety_queue = True
            info = replace(self.info, facts=replace(self.info.facts, highest_count=times))
            _, plan = apply_temporary_policy(self.hold, *decide_from_info(self.broker, info, allow_policy=True))
            if plan.guard is CrashProtection.SAFETY_QUEUE:
                self.report.plan, self.guard, self.head_count = plan, plan.guard, self.head_count or 0
                reader.set_prefetch(compute_prefetch(plan, self.info))
        return self.guard is CrashProtection.SAFETY_QUEUE

    def _stop_if_requeuing_is_unsafe(self, reader: Reader, times: int | None) -> None:
        """Plan again with the first message's delivery count (`times`), and either follow the new plan or stop."""
        again = plan_of(replace(self.info.facts, highest_count=times or 0))
        self.guard = again.guard
        if again.method is PeekMethod.RETURN:
            self.report.plan = again
            reader.set_prefetch(compute_prefetch(again, self.info))
        else:
            self.report.must_archive = self.report.count < self.to_show
            self._stop_reading(
                reader, "The remaining messages may also be at their delivery limit. Archive them to read them."
            )

    def _can_requeue(self, times: int | None) -> bool:
        facts = self.info.facts
        if self.guard is CrashProtection.RAISED_LIMIT and not self.report.plan.may_archive_all:
            return True
        # Never hold a message that a crash would push over its delivery limit.
        by = RequeueMethod.CLOSE if self.guard is CrashProtection.ONE_AT_A_TIME else self.report.plan.give_back
        return can_requeue_safely(facts.version, facts.queue_type, facts.delivery_limit, times, by)

    def _stop_reading(self, reader: Reader, why: str) -> None:
        if reader.left > 0 and self.report.count < self.to_show:
            self.report.fewer = why
        reader.stop()
