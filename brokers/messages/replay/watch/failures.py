"""Reads a failure queue to separate a replay's messages from unrelated failures."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from functools import cached_property

from brokers import clock
from brokers.jobs.models import Job
from brokers.libraries import may_drop_headers
from brokers.libraries.failures import hash_body_id
from brokers.messages import peeking
from brokers.messages.identity import hash_message
from brokers.messages.peek_planning import CrashProtection, PeekMethod
from brokers.messages.read_decision import PeekRefusedError, decide_read
from brokers.messages.replay import ledger
from brokers.messages.replay.dead_lettered_again import read_replay_id
from brokers.messages.replay.spec import parse_replay_spec
from brokers.messages.replay.watch.queues import count_removed_repeat_failures
from brokers.messages.replay.watch.state import FailureQueue, Watch
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.deaths import SENT_BY
from brokers.rabbitmq.errors import ForbiddenError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Failures are at the tail, so longer queues are not read. The quorum limit is lower because later peeks must read
# every message that was requeued.
MAX_DEPTH, MAX_QUORUM_DEPTH = 50_000, 2000


class SentMessages:
    """Recognizes a replay's messages after they have failed again."""

    def __init__(self, job: Job, watch: Watch) -> None:
        self.job = job
        self.token = parse_replay_spec(job.params).token
        self._reached = watch.reached_queues

    def includes(self, message: RawMessage) -> bool:
        if token := read_replay_id(message.properties, self._reached):
            return token == self.token
        body_id = hash_body_id(message.body)
        return bool(body_id) and body_id in self._body_ids and not self._is_original(message)

    def may_include(self, message: RawMessage) -> bool:
        """Return whether a new failure has nothing that could show where it came from."""
        if SENT_BY in message.properties or not may_drop_headers(message.properties, message.body):
            return False
        if self.job.counts.get("possible_loss") and self._is_original(message):
            return False
        # A ledger from 1.1 has no IDs.
        return not (hash_body_id(message.body) and self._body_ids)

    def _is_original(self, message: RawMessage) -> bool:
        """Return whether a message is one that the replay removed, and that a crash has restored."""
        return hash_message(message) in self._digests

    @cached_property
    def _body_ids(self) -> set[bytes]:
        return {line.entry.body_id for line in ledger.iter_logged_messages(self.job.pk, ledger.ARRIVED)} - {b""}

    @cached_property
    def _digests(self) -> set[bytes]:
        return {line.entry.digest for line in ledger.iter_logged_messages(self.job.pk)}


@dataclass(slots=True)
class FailureCounter:
    """Classifies all `depth` messages of a failure queue, in queue order. `level` is the queue's level."""

    queue: FailureQueue
    sent: SentMessages
    depth: int
    level: int
    position: int = 0
    failed: int = 0
    suspected: int = 0

    def add(self, message: RawMessage) -> None:
        self.position += 1
        # Messages that arrived after the watch ended don't count.
        behind = self.depth - self.position - max(0, self.level - self.queue.level)
        if self.sent.includes(message):
            self.failed += 1
        elif 0 <= behind < self.queue.unread:
            self.suspected += self.sent.may_include(message)

    def save(self, broker_id: int, vhost: str, name: str, at_ms: int) -> None:
        """Record the result on the queue. Arrivals that were purged or consumed unread remain suspected."""
        queue = self.queue
        removed = count_removed_repeat_failures(broker_id, vhost, name, queue.since_ms, self.sent.token)
        queue.failed = max(queue.failed, self.failed + removed)
        queue.suspected += self.suspected + max(0, min(queue.unread - self.depth, queue.level - self.level))
        queue.level = queue.read_level = self.level
        queue.verified_ms = at_ms


def is_harmless_to_read(broker: Broker, vhost: str, queue: str, depth: int, *, allow_policy: bool = False) -> bool:
    """Return whether Warren may peek at a whole queue unasked: no redelivery used, order kept.

    The peek sets no policy, unless `allow_policy` allows a temporary delivery limit.
    """
    if depth > MAX_DEPTH:
        return False
    info, plan = decide_read(broker, vhost, queue, depth, allow_policy=allow_policy)
    return (
        (info.facts.queue_type != "quorum" or depth <= MAX_QUORUM_DEPTH)
        and plan.method is PeekMethod.RETURN
        and plan.guard in {CrashProtection.NONE, CrashProtection.RAISED_LIMIT}
        and plan.changes.order
        and (info.facts.delivery_limit is None or not plan.changes.delivery_count)
    )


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
    queue.peeks, queue.peeked_ms = queue.peeks + 1, clock.now_ms()
    queue.is_readable = counter.position == counter.depth
    if queue.is_readable:
        counter.save(broker.pk, vhost, name, began_ms)
