"""The registry of every metric that pages, charts, the API, exports and alert rules can use.

It covers stored gauges, counters and states, rates, and derived metrics. docs/reference/metrics.md is generated from
it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

import numpy as np

from brokers.metrics.derive import Values, compute_drain_time, compute_ratio, convert_to_per_minute_rate
from brokers.metrics.series.current import compute_total_messages
from brokers.metrics.series.metrics import METRICS, RATES, STOCKS, Kind, Metric, MetricType

# The windows of growth and drain time.
NOW_SPAN_S = 60
RECENT_SPAN_S = 600


class Form(StrEnum):
    """Whether a metric is stored (gauge, counter or state) or computed (rate or derived)."""

    GAUGE = "gauge"
    COUNTER = "counter"
    STATE = "state"
    RATE = "rate"
    DERIVED = "derived"


class MetricAggregation(StrEnum):
    """How a metric is aggregated over several objects."""

    SUM = "sum"
    # The maximum or minimum of the known values.
    MAX = "max"
    MIN = "min"
    # Computed from the sums of its inputs, such as a ratio of sums.
    OF_SUMS = "of sums"


Columns = Mapping[str, Values]


@dataclass(frozen=True, slots=True)
class MetricDefinition:
    """The definition of a metric.

    - `unit` is one of `messages`, `messages/s`, `messages/min`, `count`, `count/s`, `bytes`, `ratio`, `offsets`, `s`,
      `flag` (0 or 1) or `code`.
    - `needs` lists the metrics that a derived metric is computed from.
    - `compute` is the function that computes a derived metric.
    - `span_s` is set if the metric depends on the backlog's growth rate. The rate is measured over this many seconds
      and passed to `compute` as `pace`.
    - `bounds` is an optional function that computes the minimum and maximum for each time interval.
    """

    name: str
    kinds: tuple[Kind, ...]
    unit: str
    says: str
    formula: str
    source: str
    form: Form
    over: MetricAggregation = MetricAggregation.SUM
    label: str = ""
    needs: tuple[str, ...] = ()
    span_s: int = 0
    compute: Callable[[Columns], Values] | None = field(default=None, compare=False)
    # Takes the inputs' minimum and maximum columns for each step.
    bounds: Callable[[Columns, Columns], tuple[Values, Values]] | None = field(default=None, compare=False)


_QUEUE, _VHOST, _EXCHANGE, _BROKER = Kind.QUEUE, Kind.VHOST, Kind.EXCHANGE, Kind.BROKER
_STOCKED = (_QUEUE, _VHOST, _BROKER)


def _define_derived_metric(
    name: str,
    label: str,
    kinds: tuple[Kind, ...],
    unit: str,
    says: str,
    formula: str,
    needs: tuple[str, ...],
    compute: Callable[[Columns], Values],
    *,
    source: str,
    span_s: int = 0,
    bounds: Callable[[Columns, Columns], tuple[Values, Values]] | None = None,
) -> MetricDefinition:
    return MetricDefinition(
        name,
        kinds,
        unit,
        says,
        formula,
        source,
        Form.DERIVED,
        MetricAggregation.OF_SUMS,
        label,
        needs,
        span_s,
        compute,
        bounds,
    )


def _compute_bounds_for_total_messages(low: Columns, high: Columns) -> tuple[Values, Values]:
    """Return lower and upper bounds for the total message count.

    The total is a sum of several counts, so its bounds are the sums of their minimums and of their maximums. The true
    range may be narrower, because the counts can peak at different times.
    """
    return compute_total_messages(low), compute_total_messages(high)


def _build_drain_time_formula(span_s: int) -> Callable[[Columns], Values]:
    return lambda columns: compute_drain_time(compute_total_messages(columns), columns["pace"], span_s)


def _build_difference_formula(first: str, second: str) -> Callable[[Columns], Values]:
    return lambda columns: columns[first] - columns[second]


def _build_sum_formula(first: str, second: str) -> Callable[[Columns], Values]:
    return lambda columns: columns[first] + columns[second]


def _build_bounds_formula_for_sum(first: str, second: str) -> Callable[[Columns, Columns], tuple[Values, Values]]:
    """Return a function that computes lower and upper bounds for the sum of two metrics.

    The true range may be narrower, because the metrics can peak at different times.
    """
    return lambda low, high: (low[first] + low[second], high[first] + high[second])


_DEPTH = "queue depths reported by the broker"
_COUNTS = "the broker's counters"
_NODE = "metrics reported by the node"


def _build_ratio_formula(part: str, limit: str) -> Callable[[Columns], Values]:
    return lambda columns: compute_ratio(columns[part], columns[limit])


def _build_bounds_formula_for_ratio(part: str, limit: str) -> Callable[[Columns, Columns], tuple[Values, Values]]:
    return lambda low, high: (compute_ratio(low[part], high[limit]), compute_ratio(high[part], low[limit]))


def _define_node_usage_metric(name: str, label: str, part: str, limit: str, says: str) -> MetricDefinition:
    return _define_derived_metric(
        name,
        label,
        (Kind.NODE,),
        "ratio",
        says,
        f"{part} / {limit}",
        (part, limit),
        _build_ratio_formula(part, limit),
        source=_NODE,
        bounds=_build_bounds_formula_for_ratio(part, limit),
    )


def _define_churn_metric(noun: str, says: str, started: str, ended: str) -> MetricDefinition:
    return _define_derived_metric(
        f"{noun}_churn",
        f"{noun.capitalize()} churn",
        (_BROKER,),
        "count/s",
        says,
        f"{started} + {ended}",
        (started, ended),
        _build_sum_formula(started, ended),
        source=_COUNTS,
        bounds=_build_bounds_formula_for_sum(started, ended),
    )


DERIVED: tuple[MetricDefinition, ...] = (
    _define_derived_metric(
        "total",
        "Messages",
        _STOCKED,
        "messages",
        "Total messages in the queue",
        "ready + unacked + held_back",
        STOCKS,
        compute_total_messages,
        source=_DEPTH,
        bounds=_compute_bounds_for_total_messages,
    ),
    _define_derived_metric(
        "growth",
        "Growth",
        _STOCKED,
        "messages/min",
        "How fast the backlog is growing; negative if it is shrinking",
        "60 × least-squares slope of total over the last minute; the current value starts at the queue’s last "
        "state change if that is more recent",
        STOCKS,
        lambda columns: convert_to_per_minute_rate(columns["pace"]),
        source=_DEPTH,
        span_s=NOW_SPAN_S,
    ),
    _define_derived_metric(
        "drain_time",
        "Drain time",
        _STOCKED,
        "s",
        "Time until empty at the last minute's rate; never if the backlog is not shrinking",
        "total / −(growth / 60)",
        STOCKS,
        _build_drain_time_formula(NOW_SPAN_S),
        source=_DEPTH,
        span_s=NOW_SPAN_S,
    ),
    _define_derived_metric(
        "drain_time_recent",
        "Drain time (10 min trend)",
        _STOCKED,
        "s",
        "Time until empty at the rate of the last 10 minutes; never if the backlog is not shrinking",
        "total / −(least-squares slope of total over the last 10 minutes)",
        STOCKS,
        _build_drain_time_formula(RECENT_SPAN_S),
        source=_DEPTH,
        span_s=RECENT_SPAN_S,
    ),
    _define_derived_metric(
        "redeliver_ratio",
        "Redelivery ratio",
        _STOCKED,
        "ratio",
        "Fraction of deliveries that are redeliveries",
        "redeliver_rate / deliver_rate",
        ("redeliver_rate", "deliver_rate"),
        _build_ratio_formula("redeliver_rate", "deliver_rate"),
        source=_COUNTS,
    ),
    _define_derived_metric(
        "prefetch_used",
        "Prefetch used",
        (_QUEUE,),
        "ratio",
        "Fraction of the total prefetch count in use; at 1, deliveries pause",
        "unacked / prefetch",
        ("unacked", "prefetch"),
        _build_ratio_formula("unacked", "prefetch"),
        source="queue depths and channel prefetch counts",
        bounds=_build_bounds_formula_for_ratio("unacked", "prefetch"),
    ),
    _define_derived_metric(
        "confirm_gap",
        "Confirm gap",
        (_BROKER,),
        "messages/s",
        "Publish rate minus confirm rate, for publishers that use confirms or transactions",
        "received_confirm_rate − confirm_rate",
        ("received_confirm_rate", "confirm_rate"),
        _build_difference_formula("received_confirm_rate", "confirm_rate"),
        source=_COUNTS,
    ),
    _define_derived_metric(
        "confirm_gap",
        "Not confirmed",
        (_VHOST, _EXCHANGE),
        "messages/s",
        "Publish rate minus confirm rate, including publishers that don't use confirms",
        "publish_rate − confirm_rate",
        ("publish_rate", "confirm_rate"),
        _build_difference_formula("publish_rate", "confirm_rate"),
        source=_COUNTS,
    ),
    _define_derived_metric(
        "no_confirm_rate",
        "Without confirms",
        (_BROKER,),
        "messages/s",
        "Messages published without confirms; their publishers can't detect a loss",
        "publish_rate − received_confirm_rate",
        ("publish_rate", "received_confirm_rate"),
        lambda columns: np.maximum(columns["publish_rate"] - columns["received_confirm_rate"], 0.0),
        source=_COUNTS,
    ),
    _define_derived_metric(
        "unroutable_rate",
        "Unroutable",
        (_VHOST, _EXCHANGE, _BROKER),
        "messages/s",
        "Messages that matched no queue and were returned or dropped",
        "return_rate + drop_rate",
        ("return_rate", "drop_rate"),
        _build_sum_formula("return_rate", "drop_rate"),
        source=_COUNTS,
        bounds=_build_bounds_formula_for_sum("return_rate", "drop_rate"),
    ),
    _define_churn_metric("connection", "Connections opened or closed", "connection_open_rate", "connection_close_rate"),
    _define_churn_metric("channel", "Channels opened or closed", "channel_open_rate", "channel_close_rate"),
    _define_churn_metric("queue", "Queues created or deleted", "queue_create_rate", "queue_delete_rate"),
    _define_node_usage_metric(
        "memory_share", "Memory used", "memory_used", "memory_limit", "Fraction of the memory limit in use"
    ),
    _define_node_usage_metric(
        "fd_share", "File descriptors used", "fd_used", "fd_limit", "Fraction of file descriptors in use"
    ),
    _define_node_usage_metric(
        "processes_share",
        "Processes used",
        "processes_used",
        "processes_limit",
        "Fraction of the Erlang process limit in use",
    ),
    _define_node_usage_metric(
        "disk_margin",
        "Disk margin",
        "disk_free",
        "disk_limit",
        "Free disk space as a multiple of the limit at which publishers are blocked",
    ),
)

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
    "collected_total": "Messages, including collected",
    "collected_growth": "Growth, including collected",
    "collected_age": "Oldest message, including collected",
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
        formula, source = _ACCUMULATED if kind in {_BROKER, _VHOST} else _AS_COUNTED, _COUNTS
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
        _COUNTS,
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
    """Return a metric's definition, or None if this kind of object has no such metric."""
    return _REGISTRY[kind].get(name)


def list_metric_names(kind: Kind) -> tuple[str, ...]:
    return tuple(_REGISTRY[kind])
