"""Reads a whole queue for an automatic scan.

One consumer requests all messages at once. A quorum queue then keeps its order however the read ends, which it doesn't
if a read on several channels is killed. The messages are requeued before any of them is analyzed.
"""

import logging
from collections.abc import Callable
from dataclasses import replace
from typing import Any, Final

from brokers.core import clock, leases
from brokers.jobs.models import LIVE, Job
from brokers.jobs.running_job import Reason, RunningJob, StopJob
from brokers.messages.follow import budget, safety
from brokers.messages.follow.safety import NO_OBSTACLE, ReasonCode
from brokers.messages.followed import give_way
from brokers.messages.followed.models import AutoScanQueue, AutoScanSchedule
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming.memory_budget import MINIMUM, MemoryBudget, MemoryLimit, SharedMemoryBudget
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.delivery_limit.interrupted_reads import MAX_FAILED_READS
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport, build_peeked_message
from brokers.messages.reading.peek.survey import QueueSurvey
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.messages.reading.queues.planning import RequeueMethod, build_peek_plan
from brokers.messages.reading.read_decision import protect_requeue
from brokers.messages.store.storage import read_delivery_count
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp10.switching import ConsumingChannel
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NoVhostPermissionsError
from brokers.rabbitmq.management.structs import AUTO_SCAN_TAG
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

_CHECK_S: Final = 0.1
# If an empty queue delivers nothing for this long, the missing messages have expired or were removed.
_SILENCE_S: Final = 2.0
# The body size to assume until RabbitMQ has statistics for the messages.
_ASSUMED_SIZE: Final = 4 << 10


class _UnsafeError(Exception):
    def __init__(self, obstacle: safety.Obstacle) -> None:
        super().__init__(obstacle.reason)
        self.obstacle = obstacle


def read_whole_queue(running: RunningJob, broker: Broker, each: Callable[[PeekedMessage], None]) -> PeekReport:
    """Pass all of a queue's messages to `each`. If that is unsafe or a user needs the queue, raise StopJob."""
    vhost, queue = running.params["vhost"], running.params["queue"]
    row = AutoScanQueue.objects.filter(broker=broker, vhost=vhost, queue=queue)
    lease = leases.acquire_lease(row, give_way.LEASE_MS, where=~give_way.build_needed_filter())
    if lease is None:
        row.update(fingerprint="")
        raise StopJob(Reason.CANCELLED)
    read = _Read(running, broker, lease)
    outcome: dict[str, Any] = {"fingerprint": ""}
    try:
        report = read.run()
        outcome = {**NO_OBSTACLE._asdict(), "has_qualified": True}
    except _UnsafeError as error:
        # The end of a replay wouldn't remove these obstacles, so they stay visible.
        lasting = row.filter(reason_code__in=(ReasonCode.NEEDS_POLICY, ReasonCode.UNCOLLECTABLE))
        if error.obstacle != safety.REPLAYING or not lasting.exists():
            outcome = error.obstacle._asdict()
        raise StopJob(Reason.CANCELLED) from error
    except queue_lock.QueueBusyError as error:
        raise StopJob(Reason.CANCELLED) from error
    except BrokerError as error:
        # A broker's error can name its host, which not every user may see.
        logger.warning("Could not scan %s on %s automatically: %s", queue, broker.name, error.detail)
        is_denied = isinstance(error, (ForbiddenError, NoVhostPermissionsError))
        outcome = safety.FORBIDDEN._asdict() if is_denied else outcome | safety.FAILED._asdict()
        raise StopJob(Reason.CANCELLED) from error
    finally:
        lease.release(attempted_ms=clock.now_ms(), raised_counts=read.raised_counts, **outcome)
        pause_ms = budget.compute_pause_ms(read.requested, read.size)
        AutoScanSchedule.objects.filter(broker=broker).update(due_ms=clock.now_ms() + pause_ms)
    for position, message in enumerate(read.messages, 1):
        each(build_peeked_message(position, message, read_delivery_count(message)))
    return report


def predict_memory_obstacle(broker: Broker, info: facts.QueueInfo) -> safety.Obstacle | None:
    """Return an obstacle if the queue's ready messages exceed the budget for broker memory."""
    count = info.facts.ready or 0
    if MemoryBudget().estimate_cost(count, count * (info.mean_size or 0)) <= MINIMUM:
        return None
    try:
        _compute_size_limit(broker, info, count)
    except _UnsafeError as error:
        return error.obstacle
    except queue_lock.QueueBusyError:
        return safety.LOW_MEMORY
    return None


def _compute_size_limit(broker: Broker, info: facts.QueueInfo, count: int) -> int:
    """Return how many bytes the messages may have in total, and raise if they are expected to have more."""
    # Nothing is reserved, so that users' reads keep their whole share.
    memory = SharedMemoryBudget(broker, info, budget.HEADROOM_SHARE)
    allowance, limit = memory.fetch_allowance()
    if limit in {MemoryLimit.ALARM, MemoryLimit.LOW}:
        raise _UnsafeError(safety.LOW_MEMORY)
    max_size = (min(allowance, budget.MAX_MEMORY) - memory.estimate_cost(count, 0)) // memory.estimate_cost(0, 1)
    if count * (info.mean_size or _ASSUMED_SIZE) <= max_size:
        return max_size
    if limit is MemoryLimit.SHARED:
        raise queue_lock.QueueBusyError("Other reads are using the broker’s memory.")
    raise _UnsafeError(safety.UNKNOWN_MEMORY if limit is MemoryLimit.UNKNOWN else safety.TOO_LARGE)


class _Read:
    def __init__(self, running: RunningJob, broker: Broker, lease: leases.Lease) -> None:
        self.messages: list[Delivery] = []
        self.requested = self.size = 0
        self.raised_counts = False
        self._protocols = ReadProtocols()
        self._running, self._broker, self._lease = running, broker, lease
        self._vhost: str = running.params["vhost"]
        self._queue: str = running.params["queue"]

    def run(self) -> PeekReport:
        broker, vhost, queue = self._broker, self._vhost, self._queue
        # A replay that resumes relies on the redelivered flags, which a scan would set.
        if Job.objects.filter(source=build_queue_lock_key(broker.pk, vhost, queue), state__in=LIVE).exists():
            raise _UnsafeError(safety.REPLAYING)
        if obstacle := safety.find_obstacle_in_policy_copy(broker.pk, vhost, queue):
            raise _UnsafeError(obstacle)
        with queue_lock.lock_idle_queue(broker, vhost, queue, give_way.LEASE_MS) as hold:
            info = facts.fetch_reported_queue_info(broker, vhost, queue, budget.MAX_MESSAGES)
            opted_in = any(
                rule.matches(vhost, queue) for rule in broker.auto_scan_rules.filter(raise_delivery_counts=True)
            )
            if obstacle := safety.find_obstacle_in_settings(info, may_raise_counts=opted_in):
                raise _UnsafeError(obstacle)
            with connect(facts.get_queue_amqp_address(broker, vhost, info), "Warren: automatic scan") as connection:
                self._read_and_requeue(connection, info, hold)
        found = replace(info.facts, ready=len(self.messages), consumers=0)
        return PeekReport(found, build_peek_plan(found), count=len(self.messages), archived=hold.rescued)

    def _read_and_requeue(self, connection: Connection, info: facts.QueueInfo, hold: queue_lock.QueueLock) -> None:
        name = self._queue.encode()
        ready, consumers = connection.get_request_channel().fetch_queue_counts(name)
        if obstacle := safety.find_obstacle_in_counts(info.facts.queue_type, ready, consumers):
            raise _UnsafeError(obstacle)
        if not ready:
            hold.end_read()
            return
        if hold.interruptions >= MAX_FAILED_READS:
            raise _UnsafeError(safety.INTERRUPTED)
        max_size = _compute_size_limit(self._broker, info, ready)
        hold.is_reading = True
        self._check_in(hold)
        if info.facts.queue_type == "quorum":
            # Later peeks must read this far to keep the order, even if this process is killed.
            hold.record_requeued_messages(ready, ready=ready)
            hold.renew(returned=ready)
        self.requested, self.raised_counts = ready, safety.raises_delivery_counts(info)
        info = replace(info, facts=replace(info.facts, ready=ready))
        survey = QueueSurvey(hold, info, [connection], is_canceled=self._is_needed, is_for_peek=True)
        self._protocols = survey.choose_protocols(ready)
        self._check_in(hold)
        if survey.fewer:
            raise _UnsafeError(safety.TOO_LARGE)
        channel = self._protocols.open_channel(connection, is_quorum=info.facts.queue_type == "quorum")
        channel.set_prefetch(ready)
        with hold.begin_read(info):
            tag = channel.consume(name, tag=AUTO_SCAN_TAG.encode())
        plan = build_peek_plan(info.facts)
        try:
            self._receive(connection, channel, hold, max_size)
        finally:
            if hold.copies:
                hold.copies.receive(channel, [*self.messages, *map(self._protocols.adapt, channel.deliveries)])
            if connection.error is None:
                protect_requeue(hold, info, plan)
                if len(self.messages) == ready and plan.give_back is RequeueMethod.NACK and channel.error is None:
                    channel.cancel_consumer(tag)
                    channel.requeue(self.messages[-1].tag, multiple=True)
                channel.close()
                hold.end_read()
                wait_for_requeue(connection, self._queue, ready)
            self._lease.renew(held_ms=clock.now_ms())

    def _receive(
        self, connection: Connection, channel: ConsumingChannel, hold: queue_lock.QueueLock, max_size: int
    ) -> None:
        counting = connection.get_request_channel()
        began = checked = heard = clock.monotonic()
        while len(self.messages) < self.requested:
            connection.process_events(0 if channel.deliveries else 0.02)
            if channel.error is not None:
                raise channel.error
            now = clock.monotonic()
            if channel.deliveries:
                heard = now
                self.size += sum(message.size for message in channel.deliveries)
                self.messages.extend(map(self._protocols.adapt, channel.deliveries))
                channel.deliveries.clear()
            if self.size > max_size:
                raise _UnsafeError(safety.TOO_LARGE)
            if now - began > budget.MAX_HOLD_S:
                raise _UnsafeError(safety.TOO_SLOW)
            if now - checked >= _CHECK_S:
                self._check_in(hold)
                ready, consumers = counting.fetch_queue_counts(self._queue.encode())
                if consumers > 1:
                    raise _UnsafeError(safety.CONSUMERS)
                if not ready and not channel.deliveries and now - heard > _SILENCE_S:
                    return
                checked = clock.monotonic()

    def _is_needed(self) -> bool:
        return self._lease.row.filter(give_way.build_needed_filter()).exists()

    def _check_in(self, hold: queue_lock.QueueLock) -> None:
        """Renew the leases, and raise if the read must stop."""
        self._running.raise_if_stop_requested()
        if self._is_needed() or not self._lease.renew(held_ms=clock.now_ms()):
            raise queue_lock.QueueBusyError("A user needs the queue.")
        hold.renew()
