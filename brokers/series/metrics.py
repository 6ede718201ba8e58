"""The names of everything that is kept over time: kinds of objects, their metrics, and the rates read from counters.

Gauges are stored as they are. Counters are stored cumulative; a rate is computed on reading, and a counter that fell
(a restart, a vanished channel) makes its interval unknown, not negative and not zero. States are whole numbers, the
worse the higher. What is derived from these without being stored is in brokers.measures.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class Kind(StrEnum):
    """What a series belongs to."""

    BROKER = "broker"
    NODE = "node"
    VHOST = "vhost"
    EXCHANGE = "exchange"
    QUEUE = "queue"


class Shape(StrEnum):
    """How a metric moves."""

    GAUGE = "gauge"
    COUNTER = "counter"
    STATE = "state"


@dataclass(frozen=True, slots=True)
class Metric:
    """One stored metric. `unit` is `messages`, `bytes`, `count`, `ratio`, `offsets`, `s`, `flag` (0 or 1) or `code`."""

    name: str
    shape: Shape
    unit: str
    says: str


def _gauge(name: str, unit: str, says: str) -> Metric:
    return Metric(name, Shape.GAUGE, unit, says)


def _counter(name: str, says: str, unit: str = "messages") -> Metric:
    return Metric(name, Shape.COUNTER, unit, says)


_HELD_BACK = "Messages waiting to be retried or dead-lettered (neither ready nor unacked)"
_STOCK = (
    _gauge("ready", "messages", "Messages ready for delivery"),
    _gauge("unacked", "messages", "Messages delivered but not yet acknowledged"),
    _gauge("held_back", "messages", _HELD_BACK),
    _gauge("consumers", "count", "Subscribed consumers"),
)
# A stream keeps what was read: what it holds is no backlog.
_BACKLOG = (
    _gauge("ready", "messages", "Messages ready for delivery, excluding streams"),
    _gauge("unacked", "messages", "Messages delivered but not yet acknowledged, excluding streams"),
    *_STOCK[2:],
)
_ENTERED = _counter("published", "Messages published to the queue, excluding dead-lettered messages")
_PUBLISHED = _counter("published", "Messages published to the vhost's exchanges")
_FLOW = (
    _counter("delivered", "Messages delivered to consumers or fetched with basic.get, including redeliveries"),
    _counter("acknowledged", "Messages acknowledged by consumers"),
    _counter("redelivered", "Messages redelivered"),
)

METRICS: dict[Kind, tuple[Metric, ...]] = {
    Kind.QUEUE: (
        *_STOCK,
        _ENTERED,
        *_FLOW,
        _gauge("prefetch", "messages", "Total prefetch count of all consumers; unknown if any consumer has no limit"),
        _gauge("capacity", "ratio", "Fraction of time that the queue could deliver messages to consumers immediately"),
        _gauge("message_bytes", "bytes", "Total size of the message bodies in the queue"),
        _gauge("memory", "bytes", "Memory used by the queue process"),
        _gauge("stream_lag", "offsets", "Offset lag of the stream's slowest consumer"),
        _gauge("time_lag", "s", "Age of the oldest message that has not been acknowledged"),
        Metric("lag_source", Shape.STATE, "code", "How consumer lag was determined"),
        Metric("consumer_state", Shape.STATE, "code", "Whether consumers are keeping up"),
        Metric("uncounted", Shape.STATE, "code", "Traffic that RabbitMQ does not count per queue"),
    ),
    Kind.VHOST: (
        _gauge("queues", "count", "Queues"),
        *_BACKLOG,
        _PUBLISHED,
        *_FLOW,
        _counter("confirmed", "Messages confirmed to their publishers"),
        _counter("returned", "Messages returned as unroutable"),
        _counter("dropped", "Messages dropped as unroutable"),
    ),
    Kind.EXCHANGE: (
        _counter("published", "Messages published to the exchange"),
        _counter("confirmed", "Messages confirmed to their publishers"),
        _counter("returned", "Messages returned as unroutable"),
        _counter("dropped", "Messages dropped as unroutable"),
    ),
    Kind.NODE: (
        _gauge("running", "flag", "Whether the node is running"),
        _gauge("memory_used", "bytes", "Resident memory"),
        _gauge("memory_limit", "bytes", "Memory high watermark, above which publishers are blocked"),
        _gauge("disk_free", "bytes", "Free disk space"),
        _gauge("disk_limit", "bytes", "Free disk space limit, below which publishers are blocked"),
        _gauge("fd_used", "count", "File descriptors in use"),
        _gauge("fd_limit", "count", "Maximum number of file descriptors"),
        _gauge("processes_used", "count", "Erlang processes"),
        _gauge("processes_limit", "count", "Maximum number of Erlang processes"),
        _gauge("memory_alarm", "flag", "Whether a memory alarm is blocking publishers"),
        _gauge("disk_alarm", "flag", "Whether a disk alarm is blocking publishers"),
        _gauge("uptime", "s", "Time since the node started"),
        _gauge("connections", "count", "Client connections to the node"),
        _gauge("leaders", "count", "Queue leaders on the node"),
        _counter("received", "Messages that the node received from publishers"),
        _counter("confirmed", "Messages that the node confirmed to publishers"),
    ),
    Kind.BROKER: (
        *_BACKLOG,
        _gauge("queues", "count", "Queues"),
        _gauge("exchanges", "count", "Exchanges"),
        _gauge("vhosts", "count", "Vhosts"),
        _gauge("connections", "count", "Client connections"),
        _gauge("channels", "count", "Channels"),
        _gauge("nodes", "count", "Nodes in the cluster"),
        _gauge("nodes_running", "count", "Running nodes"),
        _counter("published", "Messages received from publishers"),
        _counter("confirmed", "Messages confirmed to publishers"),
        _counter("received_confirm", "Messages received from publishers that use confirms"),
        _counter("delivered", "Messages delivered to consumers or fetched with basic.get"),
        _counter("acknowledged", "Messages acknowledged by consumers"),
        _counter("redelivered", "Messages redelivered"),
        _counter("returned", "Messages returned as unroutable"),
        _counter("dropped", "Messages dropped as unroutable"),
        _counter("dead_lettered", "Messages dead-lettered for any reason"),
        _counter("dead_lettered_rejected", "Messages dead-lettered because a consumer rejected them"),
        _counter("dead_lettered_expired", "Messages dead-lettered because their TTL expired"),
        _counter("dead_lettered_maxlen", "Messages dead-lettered because the queue was full"),
        _counter("dead_lettered_delivery_limit", "Messages dead-lettered because they reached the delivery limit"),
        _counter("connections_opened", "Connections opened", "count"),
        _counter("connections_closed", "Connections closed", "count"),
        _counter("channels_opened", "Channels opened", "count"),
        _counter("channels_closed", "Channels closed", "count"),
        _counter("queues_created", "Queues created", "count"),
        _counter("queues_deleted", "Queues deleted", "count"),
        _gauge("unconfirmed", "messages", "Published messages that are waiting for a confirm"),
        _gauge("unconfirmed_highest", "messages", "Highest number of unconfirmed messages on one channel"),
        _gauge("statistics_interval", "s", "How often queues report their depth"),
        _gauge("probe_time", "s", "Duration of the latest flow probe"),
        _gauge("probe_failed", "flag", "Whether the latest flow probe failed"),
    ),
}

# What the messages of a queue add up from.
STOCKS = ("ready", "unacked", "held_back")
# Gauges that are not read in every tick: those that come with the counters, and those that are dear for the broker. A
# reading holds until the next is due.
WITH_COUNTERS = frozenset({"connections", "channels"})
SELDOM = WITH_COUNTERS | {
    "consumers",
    "prefetch",
    "capacity",
    "message_bytes",
    "memory",
    "stream_lag",
    "unconfirmed",
    "unconfirmed_highest",
}

# Rates by the names that pages and the API use; each is read from the counter beside it, per second.
RATES: dict[str, str] = {
    "publish_rate": "published",
    "confirm_rate": "confirmed",
    "deliver_rate": "delivered",
    "ack_rate": "acknowledged",
    "redeliver_rate": "redelivered",
    "return_rate": "returned",
    "drop_rate": "dropped",
    "dead_letter_rate": "dead_lettered",
    "dead_letter_rejected_rate": "dead_lettered_rejected",
    "dead_letter_expired_rate": "dead_lettered_expired",
    "dead_letter_maxlen_rate": "dead_lettered_maxlen",
    "dead_letter_delivery_limit_rate": "dead_lettered_delivery_limit",
    "receive_rate": "received",
    "received_confirm_rate": "received_confirm",
    "connection_open_rate": "connections_opened",
    "connection_close_rate": "connections_closed",
    "channel_open_rate": "channels_opened",
    "channel_close_rate": "channels_closed",
    "queue_create_rate": "queues_created",
    "queue_delete_rate": "queues_deleted",
}


def stored_names(kind: Kind) -> tuple[str, ...]:
    """Return the names of the stored metrics of a kind, gauges and counters."""
    return tuple(metric.name for metric in METRICS[kind])


def readable_names(kind: Kind) -> tuple[str, ...]:
    """Return the names that a reader may ask for: gauges, counters and the rates of the kind's counters."""
    stored = stored_names(kind)
    return (*stored, *(rate for rate, counter in RATES.items() if counter in stored))
