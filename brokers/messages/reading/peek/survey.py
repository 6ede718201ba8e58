"""Chooses the protocols for reading a locked queue. If that takes a first look at the messages, a peek does it."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from brokers.core import clock
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.messages.reading.consuming.memory_budget import MemoryLimit
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.consuming.requeue_copies import find_lowest_limit
from brokers.messages.reading.peek.queue_read import PeekRun
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport
from brokers.messages.reading.protocols import isolation
from brokers.messages.reading.protocols.choice import ProtocolChoice, Survey, UnreadableQueueError
from brokers.messages.reading.queue_lock import QueueLock
from brokers.messages.reading.queues.counts import fetch_queue_counts, wait_for_requeue
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import CrashProtection, PeekMethod, RequeueMethod, build_peek_plan
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT
from brokers.rabbitmq.policies.policy import get_effective_value

# Two surveys and the read itself.
_MAX_READS: Final = 3
_HEARTBEAT_S: Final = 1.0


@dataclass(eq=False, repr=False)
class QueueSurvey:
    """`connections` are the caller's, and are kept alive. The first one leads to the queue.

    `archived` counts the messages that were at their delivery limit. `fewer` and `memory_limit` are as in `PeekReport`.
    """

    hold: QueueLock
    info: QueueInfo
    connections: Sequence[Connection]
    by_whom: str = ""
    is_canceled: Callable[[], bool] | None = None
    is_for_peek: bool = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        self.archived = 0
        self.fewer = ""
        self.memory_limit: MemoryLimit | None = None
        self._queue = self.hold.queue
        self._plan = build_peek_plan(self.info.facts)
        self._count = 0
        self._heard_at = clock.monotonic()

    def choose_protocols(
        self, count: int, resolved_job_id: int | None = None, handler: Protocol | None = None
    ) -> ReadProtocols:
        """Return how to read up to `count` messages. Raises BrokerError or QueueBusyError."""
        hold = self.hold
        self._count = count
        job_ids = hold.job_id, resolved_job_id
        choice = ProtocolChoice(
            hold.broker, hold.vhost, self._queue, asks_broker=not hold.is_automatic, job_ids=job_ids
        )
        if choice.row.lost_deliveries:
            self._require_deliveries(choice, 1)
        survey = Survey(self._read, lambda: self._isolate(choice)) if self._can_read_twice else None
        protocols = choice.choose(self.connections[0], survey, handler)
        hold.protocol_choice = choice
        return protocols

    @property
    def _can_read_twice(self) -> bool:
        plan = self._plan
        record = self.info.record
        limit = get_effective_value(DELIVERY_LIMIT, record.declared_arguments, record.effective_policy or {}, "quorum")
        # Before RabbitMQ 4.3, a negative limit moves a released message to its tail.
        moves_to_tail = plan.give_back is RequeueMethod.CLOSE and isinstance(limit, int) and limit < 0
        # Until a read has seen the first message, the plan assumes that it has all its deliveries.
        used = 0 if plan.returns_known else self.hold.head_count or 0
        has_deliveries = plan.returns_left is None or plan.returns_left - used >= _MAX_READS
        is_protected = plan.guard is not CrashProtection.ONE_AT_A_TIME and not plan.may_archive_all
        return (
            plan.method is PeekMethod.RETURN
            and plan.changes.order
            and has_deliveries
            and is_protected
            and not moves_to_tail
        )

    def _measure(self) -> tuple[int, int]:
        """Return the queue's length and how much of it to survey. A quorum queue's requeued messages go together."""
        ready = fetch_queue_counts(self.connections[0], self._queue)[0]
        count = max(self._count, self.hold.requeued_count)
        return (count, count) if ready is None else (ready, min(ready, count))

    def _read(self, protocols: ReadProtocols) -> Iterator[list[Delivery]]:
        hold = self.hold
        ready, count = self._measure()
        info = replace(self.info, facts=replace(self.info.facts, ready=ready, wanted=count))
        report = PeekReport(info.facts, replace(self._plan, messages=count))
        found = DeliveryBuffer()

        def add(message: PeekedMessage) -> None:
            raw = message.raw
            if message.archive_id is None:
                found.append(Delivery(0, False, raw.exchange, raw.routing_key, raw.properties, raw.body))
            self._keep_connections_alive()

        first = self.connections[0]
        try:
            with connect(first.address, first.name) as connection:
                PeekRun(info, connection, report, add, self.by_whom, None, hold, protocols).run(self.is_canceled)
        except BrokerError:
            hold.record_unknown_requeue(info)
            raise
        finally:
            self.archived += report.archived
            wait_for_requeue(first, self._queue, ready - report.archived)
        self.fewer = report.fewer
        self.memory_limit = report.memory_limit
        while batch := found.pop_batch():
            yield batch
            hold.renew_if_due()
            self._keep_connections_alive()

    def _isolate(self, choice: ProtocolChoice) -> list[Protocol]:
        ready, count = self._measure()
        is_quorum = self.info.facts.queue_type == "quorum"
        if is_quorum and self.hold.requeued_count > isolation.MAX_MESSAGES:
            count = ready
        else:
            count = min(count, isolation.MAX_MESSAGES)
        self._require_deliveries(choice, isolation.DELIVERIES)
        if self.info.facts.delivery_limit is not None and self._plan.guard is not CrashProtection.RAISED_LIMIT:
            # These reads can't check the delivery counts.
            may_redirect = self.info.facts.may_redirect_dead_letters
            if not may_redirect or not self.hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, self.info):
                raise UnreadableQueueError(self._queue)
        choice.row.save_changes(lost_deliveries=choice.row.lost_deliveries + isolation.DELIVERIES)
        found = isolation.isolate_messages(self.connections[0], self._queue, ready, count, is_quorum=is_quorum)
        if is_quorum:
            self.hold.record_requeued_messages(len(found), ready=ready)
        if len(found) < min(ready, self._count):
            self.fewer = (
                "RabbitMQ can’t convert some of the messages, so Warren tried them one by one and stopped early."
            )
        return found

    def _require_deliveries(self, choice: ProtocolChoice, count: int) -> None:
        """Failed reads may use half of the limit, because Warren can't see what others have used."""
        limit = self.info.facts.delivery_limit
        if self.is_for_peek and self.info.facts.queue_type == "quorum":
            # The messages stay, and the policy that lifts their limit may not.
            limit = find_lowest_limit(self.info, self.info.policies)
        if limit is not None and 2 * (choice.row.lost_deliveries + count) > limit:
            raise UnreadableQueueError(self._queue)

    def _keep_connections_alive(self) -> None:
        if clock.monotonic() - self._heard_at > _HEARTBEAT_S:
            self._heard_at = clock.monotonic()
            for connection in self.connections:
                connection.process_events()
