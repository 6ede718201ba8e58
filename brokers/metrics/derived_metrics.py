"""Defines the metrics that are computed from stored metrics and rates."""

from collections.abc import Callable

import numpy as np

from brokers.metrics.definition import COUNTER_SOURCE, Columns, Form, MetricAggregation, MetricDefinition
from brokers.metrics.derive import Values, compute_drain_time, compute_ratio, convert_to_per_minute_rate
from brokers.metrics.series.current import compute_total_messages
from brokers.metrics.series.metrics import STOCKS, Kind

# The windows of growth and drain time.
NOW_SPAN_S = 60
RECENT_SPAN_S = 600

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
        source=COUNTER_SOURCE,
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
        source=COUNTER_SOURCE,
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
        source=COUNTER_SOURCE,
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
        source=COUNTER_SOURCE,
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
        source=COUNTER_SOURCE,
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
        source=COUNTER_SOURCE,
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
