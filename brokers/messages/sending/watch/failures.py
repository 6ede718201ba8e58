"""Reads a failure queue to separate a replay's messages from unrelated failures."""

import logging
from dataclasses import dataclass, field, replace

from brokers.core import clock
from brokers.messages.ledger.watch_state import FailureQueue
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.peek.reach import predict_scan_reach
from brokers.messages.reading.read_decision import PeekRefusedError, ReadDecision, decide_read
from brokers.messages.sending.watch.repeat_failures import (
    SentMessages,
    record_failures,
    record_removed_failures,
    update_failure_counts,
)
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.errors import ForbiddenError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Failures are at the tail, so longer queues are not read.
MAX_DEPTH = 50_000


@dataclass(slots=True)
class FailureCounter:
    """Classifies all `depth` messages of a failure queue, in queue order. `level` is the queue's level."""

    queue: FailureQueue
    sent: SentMessages
    depth: int
    level: int
    position: int = 0
    failed: set[bytes] = field(default_factory=set)
    suspected: int = 0

    def add(self, message: RawMessage) -> None:
        self.position += 1
        # Messages that arrived after the watch ended don't count.
        behind = self.depth - self.position - max(0, self.level - self.queue.level)
        if message_id := self.sent.identify(message):
            self.failed.add(message_id)
        elif 0 <= behind < self.queue.unread:
            self.suspected += self.sent.may_include(message)

    def save(self, broker_id: int, vhost: str, name: str, at_ms: int) -> None:
        """Record the result on the queue. Arrivals that were purged or consumed unread remain suspected."""
        queue = self.queue
        job_id = self.sent.job.pk
        record_failures(job_id, name, self.failed)
        record_removed_failures(job_id, broker_id, vhost, name, queue.since_ms)
        update_failure_counts(job_id, name, queue)
        queue.suspected += self.suspected + max(0, min(queue.unread - self.depth, queue.level - self.level))
        queue.level = queue.read_level = self.level
        queue.verified_ms = at_ms


def is_harmless_to_read(broker: Broker, vhost: str, queue: str, depth: int, *, allow_policy: bool) -> bool:
    """Return whether Warren may peek at a queue unasked, and would reach its tail. Raises BrokerError."""
    if depth > MAX_DEPTH:
        return False
    info, plan = decide_read(broker, vhost, queue, depth, allow_policy=allow_policy)
    # The statistics are older than `depth`.
    info = replace(info, facts=replace(info.facts, ready=depth))
    decision = ReadDecision(info, replace(plan, messages=depth))
    return decision.is_harmless and predict_scan_reach(broker, decision).is_complete


def read_failure_queue(
    broker: Broker, vhost: str, name: str, counter: FailureCounter, *, is_running: bool, allow_policy: bool
) -> None:
    """Classify a failure queue's messages, or mark the queue as unreadable. Raises BrokerError or QueueBusyError."""
    queue, began_ms = counter.queue, clock.now_ms()
    try:
        if counter.depth and is_harmless_to_read(broker, vhost, name, counter.depth, allow_policy=allow_policy):
            peeking.peek_queue(
                broker,
                vhost,
                name,
                counter.depth,
                each=lambda one: counter.add(one.raw),
                job_id=counter.sent.job.pk if is_running else None,
                by_whom=counter.sent.job.by_whom,
                allow_policy=allow_policy,
            )
    except (ForbiddenError, PeekRefusedError) as error:
        logger.info("Can't check %s for replayed messages: %s", name, error.detail)
    queue.peeks = 0 if is_running else queue.peeks + 1
    queue.peeked_ms = clock.now_ms()
    queue.is_readable = counter.position == counter.depth
    if queue.is_readable:
        counter.save(broker.pk, vhost, name, began_ms)
