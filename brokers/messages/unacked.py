"""How many messages of a queue are held by consumers. No peek or replay can read them."""

from __future__ import annotations

from brokers.jobs.models import Job
from brokers.leases import now_ms
from brokers.messages.models import InboxLetter
from brokers.messages.replay.replay_job import source_of
from brokers.rabbitmq.structs import Queue
from brokers.registry.models import Broker

# The management API reports a queue's counts up to 10 s late.
STATS_LAG_S = 11.0
HOW_TO_FREE = (
    "Unacked messages become ready again when their consumers disconnect. If the consumers were on a node that "
    "crashed, start that node, then restart the node that hosts the queue's leader."
)


def unacked_in(record: Queue, ready: int | None) -> int:
    """Return how many messages are known to be unacked. Those that are `ready` by a live count no longer are."""
    unacked = record.messages_unacknowledged or 0
    if ready is None or record.messages is None:
        return unacked
    return max(0, min(unacked, record.messages - ready))


def held_by_consumers(broker: Broker, vhost: str, queue: str, record: Queue, ready: int | None, consumers: int) -> int:
    """Like `unacked_in`, but without the messages that a replay or an archive held a moment ago."""
    unacked = unacked_in(record, ready)
    if not unacked or consumers:
        return unacked
    since_ms = now_ms() - STATS_LAG_S * 1000
    replays = Job.objects.filter(source=source_of(broker.pk, vhost, queue), ended_ms__gt=since_ms)
    archived = InboxLetter.objects.filter(broker=broker, vhost=vhost, queue=queue, taken_ms__gt=since_ms)
    return 0 if replays.exists() or archived.exists() else unacked


def describe_held(count: int) -> str:
    """Return the sentence for messages that consumers hold, empty for none."""
    if not count:
        return ""
    return f"{count:,} more {'message is' if count == 1 else 'messages are'} held by consumers (unacked)."
