"""The registry of every metric that pages, charts, the API, exports and alert rules can use.

It covers stored gauges, counters and states, rates, and derived metrics. docs/reference/metrics.md is generated from
it.
"""

from brokers.metrics.definition import COUNTER_SOURCE, Form, MetricAggregation, MetricDefinition
from brokers.metrics.derived_metrics import DERIVED
from brokers.metrics.series.metrics import METRICS, RATES, Kind, Metric, MetricType

# These metrics are aggregated by maximum or minimum instead of by sum.
_GREATEST = frozenset(
    {
        "statistics_interval",
        "time_lag",
        "collected_age",
        "lag_source",
        "consumer_state",
        "failure_state",
        "failure_ratio",
        "uncounted",
        "tentative",
        "stream_lag",
        "unconfirmed_highest",
        "memory_alarm",
        "disk_alarm",
        "probe_time",
        "probe_failed",
    }
)
_LEAST = frozenset({"capacity", "running", "uptime"})

_LABELS = {
    "collected_total": "Messages, including archived",
    "collected_growth": "Growth, including archived",
    "collected_age": "Oldest message, including archived",
    "unacked": "Unacked",
    "time_lag": "Consumer lag",
    "lag_source": "Consumer lag source",
    "uncounted": "Uncounted traffic",
    "tentative": "Tentative state",
    "stream_lag": "Stream lag",
    "fd_used": "File descriptors in use",
    "fd_limit": "File descriptor limit",
    "probe_time": "Flow probe duration",
    "probe_failed": "Flow probe failed",
    "publish_rate": "Published",
    "confirm_rate": "Confirmed",
    "nack_rate": "Nacked (estimated)",
    "deliver_rate": "Delivered",
    "ack_rate": "Acknowledged",
    "redeliver_rate": "Redelivered",
    "return_rate": "Returned",
    "drop_rate": "Dropped",
    "route_rate": "Routed",
    "dead_letter_rate": "Dead-lettered",
    "dead_letter_rejected_rate": "Dead-lettered: rejected",
    "dead_letter_expired_rate": "Dead-lettered: expired",
    "dead_letter_maxlen_rate": "Dead-lettered: queue full",
    "dead_letter_delivery_limit_rate": "Dead-lettered: delivery limit",
    "receive_rate": "Received",
    "received_confirm_rate": "Received with confirms",
    "connection_open_rate": "Connections opened",
    "connection_close_rate": "Connections closed",
    "channel_open_rate": "Channels opened",
    "channel_close_rate": "Channels closed",
    "queue_create_rate": "Queues created",
    "queue_delete_rate": "Queues deleted",
}
_PROBE = "the flow probe, which sends a message through each node"
_SLOWEST_NODE = "on the slowest node; unknown if the probe is failing or has not run in the last 3 minutes"
_ARCHIVE = "Warren's archive; unknown if the queue is not collected"
_COMPUTED_AT_POLL = {
    "collected": ("counted at each poll", _ARCHIVE),
    "collected_total": ("total + collected, without the messages that both still count", _ARCHIVE),
    "collected_growth": ("60 × least-squares slope of collected_total over the last minute", _ARCHIVE),
    "collected_age": ("time in the archive, plus time in the queue if known", _ARCHIVE),
    "time_lag": (
        "now − the time when total messages in equaled the current total messages out",
        "queue depths and counters, head_message_timestamp or stream offsets; see lag_source",
    ),
    "lag_source": (
        "0 counters, 1 head message timestamp, 2 stream offsets, 3 lower bound, 4 estimate",
        "computed with time_lag",
    ),
    "consumer_state": (
        "0 idle, 1 ok, 2 falling behind, 3 starved by prefetch, 4 stalled, 5 stopped",
        "computed at each poll from depths, consumers and counters in a sliding window",
    ),
    "failure_state": (
        "0 none, 1 messages expiring, 2 redelivery loop, 3 failing",
        "computed from the last 10 minutes of depths and counters",
    ),
    "failure_ratio": (
        "failed / (failed + acked) over 2 minutes, or up to 10 on a quiet queue; 0 without traffic",
        "computed with failure_state",
    ),
    "nack_rate": (
        "missing confirms, up to the publish rate of the queues that are rejecting messages",
        "computed at each poll; RabbitMQ does not count nacks",
    ),
    "statistics_interval": (
        "the shortest time between two changes of one queue's depth",
        "inferred from queue depths; the broker does not report it",
    ),
    "probe_time": (_SLOWEST_NODE, _PROBE),
    "probe_failed": ("1 if the probe failed on any node; unknown if it has not run in the last 3 minutes", _PROBE),
    "tentative": ("0 no, 1 yes", "computed with consumer_state from the queue's own pace"),
    "uncounted": (
        "0 none, 1 incoming, 2 outgoing, 3 both",
        "computed at each poll from the nodes' counts by protocol, the queue's consumers and its depth",
    ),
}
_ACCUMULATED = "counted by the broker, accumulated across restarts"
_AS_COUNTED = "counted by the broker; resets with the broker's counter or when the object is redeclared"
_FORMS = {MetricType.GAUGE: Form.GAUGE, MetricType.COUNTER: Form.COUNTER, MetricType.STATE: Form.STATE}


def _get_label(name: str) -> str:
    return _LABELS.get(name, name.replace("_", " ").capitalize())


def _define_stored_metric(kind: Kind, metric: Metric) -> MetricDefinition:
    formula, source = _COMPUTED_AT_POLL.get(metric.name, ("as reported by the broker", "the broker"))
    if metric.shape is MetricType.COUNTER:
        formula, source = _ACCUMULATED if kind in {Kind.BROKER, Kind.VHOST} else _AS_COUNTED, COUNTER_SOURCE
    over = (
        MetricAggregation.MAX
        if metric.name in _GREATEST
        else MetricAggregation.MIN
        if metric.name in _LEAST
        else MetricAggregation.SUM
    )
    label = _get_label(metric.name)
    return MetricDefinition(
        metric.name, (kind,), metric.unit, metric.says, formula, source, _FORMS[metric.shape], over, label
    )


def _define_rate_metric(kind: Kind, rate: str, counter: Metric) -> MetricDefinition:
    return MetricDefinition(
        rate,
        (kind,),
        f"{counter.unit}/s",
        f"{counter.says}, per second",
        f"per-second increase of {counter.name} since a sample at least 9 s earlier",
        COUNTER_SOURCE,
        Form.RATE,
        MetricAggregation.SUM,
        _get_label(rate),
        (counter.name,),
    )


def _build_metric_definitions(kind: Kind) -> dict[str, MetricDefinition]:
    stored = {metric.name: metric for metric in METRICS[kind]}
    measures = {name: _define_stored_metric(kind, metric) for name, metric in stored.items()}
    measures |= {
        rate: _define_rate_metric(kind, rate, stored[counter]) for rate, counter in RATES.items() if counter in stored
    }
    for derived in DERIVED:
        missing = [name for name in derived.needs if name not in measures]
        if kind in derived.kinds and not missing:
            measures[derived.name] = derived
    return measures


_REGISTRY: dict[Kind, dict[str, MetricDefinition]] = {kind: _build_metric_definitions(kind) for kind in Kind}


def list_metrics(kind: Kind) -> tuple[MetricDefinition, ...]:
    """Return the definitions of all stored, rate and derived metrics for a kind of object."""
    return tuple(_REGISTRY[kind].values())


def get_metric_definition(kind: Kind, name: str) -> MetricDefinition | None:
    return _REGISTRY[kind].get(name)


def list_metric_names(kind: Kind) -> tuple[str, ...]:
    return tuple(_REGISTRY[kind])
