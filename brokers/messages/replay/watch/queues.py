"""Finds and measures the queues that replayed messages pass through."""

from __future__ import annotations

import math

from django.db.models import Q

from brokers import clock
from brokers.jobs.models import Job
from brokers.libraries import find_retry_queues
from brokers.libraries.catalog import derive_work_queue_name
from brokers.messages import facts
from brokers.messages.models import ArchivedMessage, LedgerBatch
from brokers.messages.replay.ledger import MessageOutcome, iter_logged_messages
from brokers.messages.replay.replay_job import build_queue_lock_key
from brokers.messages.replay.watch.state import QueueSample
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.dead_letter_routes import DeadLetterRouter
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.routing_keys import StepBudget
from brokers.rabbitmq.structs import Queue
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

_STATS_CACHE_S = 1.0
_RETRY_S = 30.0
_REMOVED = (MessageOutcome.SENT, MessageOutcome.DELETED, MessageOutcome.SENT_BEFORE)


def find_retry_and_failure_queues(topology: Topology, target: str) -> tuple[set[str], set[str]]:
    """Return the queues in which a target's failed messages wait for a retry, and those in which they end up.

    Raises BudgetSpentError if the topology is too large.
    """
    routes, settings = topology.dead_letter_routes, topology.dead_letter_settings_by_queue
    router = DeadLetterRouter(settings.values(), topology.router, StepBudget())
    reached = {name for name, _ in router.find_dead_letter_targets(settings[target])} - {target}
    # Libraries that republish failed messages name their queues after the work queue, such as `orders_error`.
    named = {name for name in topology.queues if name.startswith(target) and not name[len(target) :][:1].isalnum()}
    retry = ((reached | named) & routes.waiting) | set(find_retry_queues(target, topology.queues))
    final = {name for name, sources in routes.dead_letter_queues.items() if target in sources.names}
    final |= reached | {name for name in named if derive_work_queue_name(name) == target}
    return retry - {target}, final - retry - {target}


def count_removed_messages(broker_id: int, vhost: str, queue: str, since_ms: int) -> int:
    """Count the messages that Warren has replayed, deleted or archived from a queue since a given time."""
    batches = LedgerBatch.objects.filter(
        job__source=build_queue_lock_key(broker_id, vhost, queue), written_ms__gte=since_ms
    )
    removed = ArchivedMessage.objects.filter(
        broker_id=broker_id, vhost=vhost, queue=queue, archived_ms__gte=since_ms
    ).count()
    for codes, from_archive, kind in batches.values_list("outcomes", "job__params__inbox", "job__params__target__kind"):
        if not from_archive and kind != "inbox":
            removed += sum(map(bytes(codes).count, _REMOVED))
    return removed


def count_removed_repeat_failures(broker_id: int, vhost: str, queue: str, since_ms: int, token: str) -> int:
    """Count the messages of the replay `token` that failed again, and that other jobs have removed from a queue."""
    jobs = Job.objects.filter(source=build_queue_lock_key(broker_id, vhost, queue)).exclude(ended_ms__lt=since_ms)
    # A message keeps its deduplication key through all replays.
    removed = {
        (line.entry.key, line.entry.replays - 1)
        for job_id in jobs.exclude(params__token=token).values_list("pk", flat=True)
        for line in iter_logged_messages(job_id, _REMOVED, Q(written_ms__gte=since_ms))
        if line.entry.replays
    }
    own = Job.objects.filter(params__token=token).first() if removed else None
    sent = iter_logged_messages(own.pk, {MessageOutcome.SENT}) if own else ()
    return sum((line.entry.key, line.entry.replays) in removed for line in sent)


class QueueMeter:
    """Measures a vhost's queues without reading messages. Its methods raise BrokerError.

    It has its own connection, so that a failed measurement never interrupts a replay.
    """

    def __init__(self, broker: Broker, vhost: str, job_id: int) -> None:
        self.broker, self.vhost = broker, vhost
        self._name = f"Warren: replay {job_id}, watching"
        self._connection: Connection | None = None
        self._channel: Channel | None = None
        self._retry_at: dict[str, float] = {}
        self._stats: dict[str, tuple[float, Queue]] = {}

    def fetch_live_counts(self, queue: str) -> tuple[int, int] | None:
        """Return the numbers of ready messages and consumers, or None if the queue is missing or access is refused."""
        if clock.monotonic() < self._retry_at.get(queue, 0.0):
            return None
        if self._connection is None:
            self._connection = connect(get_amqp_address(self.broker, self.vhost), self._name)
        if self._channel is None or self._channel.error is not None:
            self._channel = self._connection.channel()
        try:
            return self._channel.fetch_queue_counts(queue.encode())
        except (ForbiddenError, NotFoundError):
            # RabbitMQ logs each refusal.
            self._retry_at[queue] = clock.monotonic() + _RETRY_S
            return None

    def fetch_sample(self, queue: str) -> QueueSample | None:
        """Return a queue's counts and statistics, or None if the queue doesn't exist."""
        fetched_at, record = self._stats.get(queue, (-math.inf, Queue()))
        if clock.monotonic() - fetched_at > _STATS_CACHE_S:
            try:
                record = facts.fetch_queue_record(self.broker, self.vhost, queue)
            except NotFoundError:
                return None
            self._stats[queue] = clock.monotonic(), record
        live = self.fetch_live_counts(queue)
        ready, consumers = live or (record.messages_ready or 0, record.consumers or 0)
        limits = [(one.prefetch_count or 0) if one.ack_required else 0 for one in record.consumer_details or ()]
        auto_acks = (record.stats.deliver_no_ack or 0) + (record.stats.get_no_ack or 0)
        return QueueSample(
            ready,
            consumers,
            unacked=record.messages_unacknowledged or 0,
            total=record.messages,
            acks=(record.stats.ack or 0) + auto_acks,
            auto_acks=auto_acks,
            redeliveries=record.stats.redeliver or 0,
            prefetch=sum(limits) if live and len(limits) >= consumers and all(limits) else None,
            is_live=live is not None,
        )

    def close(self) -> None:
        """Close the connection. The next measurement opens a new one."""
        if self._connection is not None:
            self._connection.close()
        self._connection = self._channel = None
