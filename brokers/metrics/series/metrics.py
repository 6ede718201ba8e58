"""Defines the kinds of monitored objects and the metrics that are stored for them.

There are three types of metric:

- Gauges are stored as reported.
- Counters are stored as cumulative values, and their rates are computed on read. If a counter decreases, such as after
  a restart or when a channel closes, the rate for that interval is unknown.
- States are stored as integers, and a higher number means a worse state.

Metrics that are derived from these are defined in brokers.metrics.
"""

from dataclasses import dataclass
from enum import StrEnum


class Kind(StrEnum):
    """The kind of object that a time series belongs to."""

    BROKER = "broker"
    NODE = "node"
    VHOST = "vhost"
    EXCHANGE = "exchange"
    QUEUE = "queue"


# The fields that identify an object of each kind, besides its broker.
NAME_FIELDS: dict[Kind, tuple[str, ...]] = {
    Kind.BROKER: (),
    Kind.NODE: ("name",),
    Kind.VHOST: ("vhost",),
    Kind.EXCHANGE: ("vhost", "name"),
    Kind.QUEUE: ("vhost", "name"),
}


class MetricType(StrEnum):
    """The type of a stored metric: gauge, counter or state."""

    GAUGE = "gauge"
    COUNTER = "counter"
    STATE = "state"


@dataclass(frozen=True, slots=True)
class Metric:
    """One stored metric. `MetricDefinition` in brokers.metrics.definition lists the units."""

    name: str
    shape: MetricType
    unit: str
    says: str


def _define_gauge(name: str, unit: str, says: str) -> Metric:
    return Metric(name, MetricType.GAUGE, unit, says)


def _define_counter(name: str, says: str, unit: str = "messages") -> Metric:
    return Metric(name, MetricType.COUNTER, unit, says)


_HELD_BACK = "Messages waiting to be retried or dead-lettered (neither ready nor unacked)"
_STOCK = (
    _define_gauge("ready", "messages", "Messages ready for delivery"),
    _define_gauge("unacked", "messages", "Messages delivered but not yet acknowledged"),
    _define_gauge("held_back", "messages", _HELD_BACK),
    _define_gauge("consumers", "count", "Subscribed consumers"),
)
# Streams keep messages after they are read, so their contents are not a backlog.
_BACKLOG = (
    _define_gauge("ready", "messages", "Messages ready for delivery, excluding streams"),
    _define_gauge("unacked", "messages", "Messages delivered but not yet acknowledged, excluding streams"),
    *_STOCK[2:],
)
_ENTERED = _define_counter("published", "Messages published to the queue, excluding dead-lettered messages")
_PUBLISHED = _define_counter("published", "Messages published to the vhost's exchanges")
_NACKED = _define_gauge("nack_rate", "messages/s", "Messages nacked by queues that are full or down (an estimate)")
_FLOW = (
    _define_counter("delivered", "Messages delivered to consumers or fetched with basic.get, including redeliveries"),
    _define_counter("acknowledged", "Messages acknowledged by consumers"),
    _define_counter("redelivered", "Messages redelivered"),
)

_DISCARD_REASONS = {
    "rejected": "a consumer rejected them",
    "expired": "their TTL expired",
    "maxlen": "the queue was full",
    "delivery_limit": "they reached the delivery limit",
}
# The counters of messages that were dropped for lack of a dead-letter exchange, by reason and queue type.
DISCARDED = {
    (reason, queue_type): f"discarded_{reason}_{queue_type}"
    for reason in _DISCARD_REASONS
    for queue_type in ("classic", "quorum")
    if (reason, queue_type) != ("delivery_limit", "classic")
}
# A snapshot column, not a metric: 1 while a live tap has a queue, whose dropped copies the counters above include.
HAS_TAP_QUEUE = "has_tap_queue"

METRICS: dict[Kind, tuple[Metric, ...]] = {
    Kind.QUEUE: (
        *_STOCK,
        _ENTERED,
        *_FLOW,
        _define_counter("auto_acked", "Messages delivered with automatic acknowledgment"),
        _define_gauge(
            "prefetch", "messages", "Total prefetch count of all consumers; unknown if any consumer has no limit"
        ),
        _define_gauge(
            "capacity", "ratio", "Fraction of time that the queue could deliver messages to consumers immediately"
        ),
        _define_gauge("message_bytes", "bytes", "Total size of the message bodies in the queue"),
        _define_gauge("memory", "bytes", "Memory used by the queue process"),
        _define_gauge("stream_lag", "offsets", "Offset lag of the stream's slowest consumer"),
        _define_gauge("time_lag", "s", "Age of the oldest message that has not been acknowledged"),
        Metric("lag_source", MetricType.STATE, "code", "How consumer lag was determined"),
        Metric("consumer_state", MetricType.STATE, "code", "Whether consumers are keeping up"),
        Metric("uncounted", MetricType.STATE, "code", "Traffic that RabbitMQ does not count per queue"),
        Metric("tentative", MetricType.STATE, "code", "Whether the consumer state is too recent to be a problem"),
        Metric("failure_state", MetricType.STATE, "code", "Whether messages are failing, looping or expiring"),
        _define_gauge("failure_ratio", "ratio", "Fraction of attempts to process a message that failed"),
        _define_gauge("collected", "messages", "Messages that following moved to Warren's archive"),
        _define_gauge("collected_total", "messages", "Messages of a followed queue, in RabbitMQ or in the archive"),
        _define_gauge("collected_growth", "messages/min", "How fast a followed queue is growing, with its archive"),
        _define_gauge("collected_age", "s", "Age of a followed queue's oldest message (a lower bound)"),
    ),
    Kind.VHOST: (
        _define_gauge("queues", "count", "Queues"),
        *_BACKLOG,
        _PUBLISHED,
        *_FLOW,
        _define_counter("confirmed", "Messages confirmed to their publishers"),
        _define_counter("returned", "Messages returned as unroutable"),
        _define_counter("dropped", "Messages dropped as unroutable"),
        _NACKED,
    ),
    Kind.EXCHANGE: (
        _define_counter("published", "Messages published to the exchange"),
        _define_counter("routed", "Messages routed to queues, counted once per queue"),
        _define_counter("confirmed", "Messages confirmed to their publishers"),
        _define_counter("returned", "Messages returned as unroutable"),
        _define_counter("dropped", "Messages dropped as unroutable"),
    ),
    Kind.NODE: (
        _define_gauge("running", "flag", "Whether the node is running"),
        _define_gauge("memory_used", "bytes", "Resident memory"),
        _define_gauge("memory_limit", "bytes", "Memory high watermark, above which publishers are blocked"),
        _define_gauge("disk_free", "bytes", "Free disk space"),
        _define_gauge("disk_limit", "bytes", "Free disk space limit, below which publishers are blocked"),
        _define_gauge("fd_used", "count", "File descriptors in use"),
        _define_gauge("fd_limit", "count", "Maximum number of file descriptors"),
        _define_gauge("processes_used", "count", "Erlang processes"),
        _define_gauge("processes_limit", "count", "Maximum number of Erlang processes"),
        _define_gauge("memory_alarm", "flag", "Whether a memory alarm is blocking publishers"),
        _define_gauge("disk_alarm", "flag", "Whether a disk alarm is blocking publishers"),
        _define_gauge("uptime", "s", "Time since the node started"),
        _define_gauge("connections", "count", "Client connections to the node"),
        _define_gauge("leaders", "count", "Queue leaders on the node"),
        _define_counter("received", "Messages that the node received from publishers"),
        _define_counter("confirmed", "Messages that the node confirmed to publishers"),
    ),
    Kind.BROKER: (
        *_BACKLOG,
        _define_gauge("queues", "count", "Queues"),
        _define_gauge("exchanges", "count", "Exchanges"),
        _define_gauge("vhosts", "count", "Vhosts"),
        _define_gauge("connections", "count", "Client connections"),
        _define_gauge("channels", "count", "Channels"),
        _define_gauge("nodes", "count", "Nodes in the cluster"),
        _define_gauge("nodes_running", "count", "Running nodes"),
        _define_counter("published", "Messages received from publishers"),
        _define_counter("confirmed", "Messages confirmed to publishers"),
        _define_counter("received_confirm", "Messages received from publishers that use confirms"),
        _define_counter("delivered", "Messages delivered to consumers or fetched with basic.get"),
        _define_counter("acknowledged", "Messages acknowledged by consumers"),
        _define_counter("redelivered", "Messages redelivered"),
        _define_counter("returned", "Messages returned as unroutable"),
        _define_counter("dropped", "Messages dropped as unroutable"),
        _define_counter("dead_lettered", "Messages dead-lettered for any reason"),
        _define_counter("dead_lettered_rejected", "Messages dead-lettered because a consumer rejected them"),
        _define_counter("dead_lettered_expired", "Messages dead-lettered because their TTL expired"),
        _define_counter("dead_lettered_maxlen", "Messages dead-lettered because the queue was full"),
        _define_counter(
            "dead_lettered_delivery_limit", "Messages dead-lettered because they reached the delivery limit"
        ),
        *(
            _define_counter(name, f"Messages that {queue_type} queues discarded because {_DISCARD_REASONS[reason]}")
            for (reason, queue_type), name in DISCARDED.items()
        ),
        _define_counter("connections_opened", "Connections opened", "count"),
        _define_counter("connections_closed", "Connections closed", "count"),
        _define_counter("channels_opened", "Channels opened", "count"),
        _define_counter("channels_closed", "Channels closed", "count"),
        _define_counter("queues_created", "Queues created", "count"),
        _define_counter("queues_deleted", "Queues deleted", "count"),
        _define_gauge("unconfirmed", "messages", "Published messages that are waiting for a confirm"),
        _define_gauge("unconfirmed_highest", "messages", "Highest number of unconfirmed messages on one channel"),
        _define_gauge("statistics_interval", "s", "How often queues report their depth"),
        _define_gauge("probe_time", "s", "Duration of the latest flow probe"),
        _define_gauge("probe_failed", "flag", "Whether the latest flow probe failed"),
        _NACKED,
    ),
}

# The gauges that add up to a queue's total message count.
STOCKS = ("ready", "unacked", "held_back")
# Gauges that are not read in every poll, because they come with the counters or are expensive for the broker. Each
# value stays valid until the next reading is due.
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

# Maps each rate's name, as used in pages and the API, to the counter that it is computed from.
RATES: dict[str, str] = {
    "publish_rate": "published",
    "confirm_rate": "confirmed",
    "deliver_rate": "delivered",
    "ack_rate": "acknowledged",
    "redeliver_rate": "redelivered",
    "return_rate": "returned",
    "drop_rate": "dropped",
    "route_rate": "routed",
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


def list_stored_metric_names(kind: Kind) -> tuple[str, ...]:
    return tuple(metric.name for metric in METRICS[kind])


def list_readable_metric_names(kind: Kind) -> tuple[str, ...]:
    """Return the names of a kind's stored metrics and of the rates computed from its counters."""
    stored = list_stored_metric_names(kind)
    return (*stored, *(rate for rate, counter in RATES.items() if counter in stored))
