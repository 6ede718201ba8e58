"""Measures the queues that replayed messages pass through."""

import math

from django.db.models import Q

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.ledger.ledger import MessageOutcome, Repeat, iter_logged_messages
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.ledger.watch_state import QueueSample
from brokers.messages.models import ArchivedMessage, LedgerBatch, Place
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.disk_write import DiskWriteWait, delays_writes
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import RESOURCE_LOCKED
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NotFoundError
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

_STATS_CACHE_S = 1.0
_RETRY_S = 30.0
REMOVED = (MessageOutcome.SENT, MessageOutcome.DELETED, MessageOutcome.SENT_BEFORE)
_DOUBTED = frozenset({MessageOutcome.DOUBT, MessageOutcome.ARRIVED, MessageOutcome.SENT_AGAIN, MessageOutcome.STORED})


def count_removed_messages(broker_id: int, vhost: str, queue: str, since_ms: int) -> int:
    """Count the messages that Warren has replayed, deleted or archived from a queue since a given time.

    A message that a crash brought back counts only once it is removed again.
    """
    batches = LedgerBatch.objects.filter(
        job__source=build_queue_lock_key(broker_id, vhost, queue), written_ms__gte=since_ms
    )
    archived = ArchivedMessage.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue, archived_ms__gte=since_ms)
    # The original of a safety copy is counted already.
    removed = archived.exclude(place=Place.COPY).count()
    job_ids = set()
    rows = list(batches.values_list("job_id", "outcomes"))
    jobs = Job.objects.filter(pk__in={job_id for job_id, _ in rows}).values_list("pk", "params")
    specs = {pk: parse_replay_spec(params) for pk, params in jobs}
    for job_id, codes in rows:
        spec = specs[job_id]
        if spec.from_archive and spec.archives:
            # These rows came from undo copies.
            removed -= len(codes)
        elif not spec.from_archive and not spec.archives:
            removed += sum(map(bytes(codes).count, REMOVED))
            if not _DOUBTED.isdisjoint(bytes(codes)):
                job_ids.add(job_id)
    for job_id in job_ids:
        lines = iter_logged_messages(job_id, _DOUBTED, Q(written_ms__gte=since_ms))
        removed -= sum(line.entry.repeat is Repeat.REDELIVERED for line in lines)
    return removed


class QueueMeter:
    """Measures a vhost's queues without reading messages. Its methods raise BrokerError.

    It has its own connection, so that a failed measurement never interrupts a replay.
    """

    def __init__(self, broker: Broker, vhost: str, connection_name: str) -> None:
        self.broker, self.vhost = broker, vhost
        self._name = connection_name
        self._connection: Connection | None = None
        self._retry_at: dict[str, float] = {}
        self._stats: dict[str, tuple[float, Queue]] = {}
        self._waits: dict[str, DiskWriteWait] = {}

    def fetch_live_counts(self, queue: str) -> tuple[int, int] | None:
        """Count ready messages and consumers. Return None if the queue is missing, exclusive or forbidden."""
        if clock.monotonic() < self._retry_at.get(queue, 0.0):
            return None
        if self._connection is None:
            self._connection = connect(get_amqp_address(self.broker, self.vhost), self._name)
        channel = self._connection.get_request_channel()
        try:
            return channel.fetch_queue_counts(queue.encode())
        except BrokerError as error:
            if not isinstance(error, ForbiddenError | NotFoundError) and error.status != RESOURCE_LOCKED:
                raise
            # RabbitMQ logs each refusal.
            self._retry_at[queue] = clock.monotonic() + _RETRY_S
            return None

    def fetch_record(self, queue: str) -> Queue | None:
        """Return a queue's statistics, or None if the queue doesn't exist. This doesn't wake the queue."""
        fetched_at, record = self._stats.get(queue, (-math.inf, Queue()))
        if clock.monotonic() - fetched_at > _STATS_CACHE_S:
            try:
                record = facts.fetch_queue_record(self.broker, self.vhost, queue)
            except NotFoundError:
                return None
            self._stats[queue] = clock.monotonic(), record
        return record

    def fetch_sample_between_writes(self, queue: str) -> QueueSample | None:
        """Sample a queue that receives dead letters, using only statistics while it writes them. Call this often."""
        wait = self._waits.get(queue)
        sample = self.fetch_sample(queue, wakes=wait is None or not wait.is_waiting())
        if sample is None or not sample.is_live:
            return sample
        if wait is None:
            self._waits[queue] = DiskWriteWait(
                self._stats[queue][1], sample.ready, lambda: self.fetch_record(queue) or Queue()
            )
        else:
            wait.record_level(sample.ready)
        return sample

    def fetch_sample(self, queue: str, *, wakes: bool = True) -> QueueSample | None:
        """Return a queue's counts and statistics, or None if the queue doesn't exist.

        If `wakes` is false, a classic queue's counts come from its statistics too.
        """
        record = self.fetch_record(queue)
        if record is None:
            return None
        live = None
        if wakes or not delays_writes(record):
            live = self.fetch_live_counts(queue)
        ready, consumers = live or (record.messages_ready or 0, record.consumers or 0)
        limits = [(one.prefetch_count or 0) if one.ack_required else 0 for one in record.consumer_details or ()]
        stats = record.stats
        auto_acks = (stats.deliver_no_ack or 0) + (stats.get_no_ack or 0)
        # AMQP 1.0 and MQTT consumers have no channel.
        channels = sum(bool(one.channel.name) for one in record.consumer_details or ())
        return QueueSample(
            ready,
            consumers,
            unacked=record.messages_unacknowledged or 0,
            total=record.messages,
            acks=(stats.ack or 0) + auto_acks,
            auto_acks=auto_acks,
            redeliveries=stats.redeliver or 0,
            prefetch=sum(limits) if live and len(limits) >= consumers and all(limits) else None,
            is_live=live is not None,
            fetches=(stats.get or 0) + (stats.get_no_ack or 0) + (stats.get_empty or 0),
            is_polled=record.is_polled,
            counts_acks=record.messages is not None and channels >= consumers,
            mean_size=(record.message_bytes_ready or 0) / max(1, record.messages_ready or 0),
        )

    def close(self) -> None:
        """Close the connection. The next measurement opens a new one."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None
