"""Counts the unacked messages held by consumers. Warren can't peek at or replay those messages."""

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.models import ArchivedMessage
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.models import Broker

HOW_TO_FREE = (
    "Unacked messages become ready again when their consumers disconnect. If the consumers' node crashed, start that "
    "node first. Then restart the node that hosts the queue's leader."
)


def count_unacked_messages(record: Queue, ready: int | None) -> int:
    """The statistics in `record` can be out of date, so a newer count of `ready` messages caps the result."""
    unacked = record.messages_unacknowledged or 0
    if ready is None or record.messages is None:
        return unacked
    return max(0, min(unacked, record.messages - ready))


def count_messages_held_by_consumers(
    broker: Broker, vhost: str, queue: str, record: Queue, ready: int | None, consumers: int
) -> int:
    """Return the number of unacked messages held by a queue's consumers.

    Return 0 if the queue has no consumers and Warren has just read from it, because the statistics may still count the
    messages that Warren held.
    """
    unacked = count_unacked_messages(record, ready)
    if not unacked or consumers:
        return unacked
    since_ms = clock.now_ms() - STATS_LAG_S * 1000
    replays = Job.objects.filter(source=build_queue_lock_key(broker.pk, vhost, queue), ended_ms__gt=since_ms)
    archived = ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue, archived_ms__gt=since_ms)
    return 0 if replays.exists() or archived.exists() else unacked


def describe_unacked_messages(count: int) -> str:
    """Return a sentence about the messages held by consumers, or an empty string if there are none."""
    if not count:
        return ""
    return f"{count:,} more {'message is' if count == 1 else 'messages are'} held by consumers (unacked)."
