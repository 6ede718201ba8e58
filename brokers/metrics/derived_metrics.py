"""Defines the metrics that are computed from stored metrics and rates."""

from collections.abc import Callable
from functools import partial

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
_define_derived_metric = partial(MetricDefinition, form=Form.DERIVED, over=MetricAggregation.OF_SUMS)


def _compute_bounds_for_total_messages(low: Columns, high: Columns) -> tuple[Values, Values]:
    """The true range may be narrower, because the counts that make up the total can peak at different times."""
    return compute_total_messages(low), compute_total_messages(high)


def _build_drain_time_formula(span_s: int) -> Callable[[Columns], Values]:
    return lambda columns: compute_drain_time(compute_total_messages(columns), columns["pace"], span_s)


def _build_difference_formula(first: str, second: str) -> Callable[[Columns], Values]:
    return lambda columns: columns[first] - columns[second]


def _build_sum_formula(first: str, second: str) -> Callable[[Columns], Values]:
    return lambda columns: columns[first] + columns[second]


def _build_bounds_formula_for_sum(first: str, second: str) -> Callable[[Columns, Columns], tuple[Values, Values]]:
    """The true range may be narrower, because the two metrics can peak at different times."""
    return lambda low, high: (low[first] + low[second], high[first] + high[second])


_DEPTH = "queue depths reported by the broker"
_NODE = "metrics reported by the node"


def _build_ratio_formula(part: str, limit: str) -> Callable[[Columns], Values]:
    return lambda columns: compute_ratio(columns[part], columns[limit])


def _build_bounds_formula_for_ratio(part: str, limit: str) -> Callable[[Columns, Columns], tuple[Values, Values]]:
    return lambda low, high: (compute_ratio(low[part], high[limit]), compute_ratio(high[part], low[limit]))


def _define_node_usage_metric(name: str, label: str, part: str, limit: str, says: str) -> MetricDefinition:
    return _define_derived_metric(
        name=name,
        label=label,
        kinds=(Kind.NODE,),
        unit="ratio",
        says=says,
        formula=f"{part} / {limit}",
        needs=(part, limit),
        compute=_build_ratio_formula(part, limit),
        source=_NODE,
        bounds=_build_bounds_formula_for_ratio(part, limit),
    )


def _define_churn_metric(noun: str, says: str, started: str, ended: str) -> MetricDefinition:
    return _define_derived_metric(
        name=f"{noun}_churn",
        label=f"{noun.capitalize()} churn",
        kinds=(_BROKER,),
        unit="count/s",
        says=says,
        formula=f"{started} + {ended}",
        needs=(started, ended),
        compute=_build_sum_formula(started, ended),
        source=COUNTER_SOURCE,
        bounds=_build_bounds_formula_for_sum(started, ended),
    )


DERIVED: tuple[MetricDefinition, ...] = (
    _define_derived_metric(
        name="total",
        label="Messages",
        kinds=_STOCKED,
        unit="messages",
        says="Total messages in the queue",
        formula="ready + unacked + held_back",
        needs=STOCKS,
        compute=compute_total_messages,
        source=_DEPTH,
        bounds=_compute_bounds_for_total_messages,
    ),
    _define_derived_metric(
        name="growth",
        label="Growth",
        kinds=_STOCKED,
        unit="messages/min",
        says="How fast the backlog is growing; negative if it is shrinking",
        formula="60 × least-squares slope of total over the last minute; the current value starts at the queue’s "
        "last state change if that is more recent",
        needs=STOCKS,
        compute=lambda columns: convert_to_per_minute_rate(columns["pace"]),
        source=_DEPTH,
        span_s=NOW_SPAN_S,
    ),
    _define_derived_metric(
        name="drain_time",
        label="Drain time",
        kinds=_STOCKED,
        unit="s",
        says="Time until empty at the last minute's rate; never if the backlog is not shrinking",
        formula="total / −(growth / 60)",
        needs=STOCKS,
        compute=_build_drain_time_formula(NOW_SPAN_S),
        source=_DEPTH,
        span_s=NOW_SPAN_S,
    ),
    _define_derived_metric(
        name="drain_time_recent",
        label="Drain time (10 min trend)",
        kinds=_STOCKED,
        unit="s",
        says="Time until empty at the rate of the last 10 minutes; never if the backlog is not shrinking",
        formula="total / −(least-squares slope of total over the last 10 minutes)",
        needs=STOCKS,
        compute=_build_drain_time_formula(RECENT_SPAN_S),
        source=_DEPTH,
        span_s=RECENT_SPAN_S,
    ),
    _define_derived_metric(
        name="redeliver_ratio",
        label="Redelivery ratio",
        kinds=_STOCKED,
        unit="ratio",
        says="Fraction of deliveries that are redeliveries",
        formula="redeliver_rate / deliver_rate",
        needs=("redeliver_rate", "deliver_rate"),
        compute=_build_ratio_formula("redeliver_rate", "deliver_rate"),
        source=COUNTER_SOURCE,
    ),
    _define_derived_metric(
        name="prefetch_used",
        label="Prefetch used",
        kinds=(_QUEUE,),
        unit="ratio",
        says="Fraction of the total prefetch count in use; at 1, deliveries pause",
        formula="unacked / prefetch",
        needs=("unacked", "prefetch"),
        compute=_build_ratio_formula("unacked", "prefetch"),
        source="queue depths and channel prefetch counts",
        bounds=_build_bounds_formula_for_ratio("unacked", "prefetch"),
    ),
    _define_derived_metric(
        name="confirm_gap",
        label="Confirm gap",
        kinds=(_BROKER,),
        unit="messages/s",
        says="Publish rate minus confirm rate, for publishers that use confirms or transactions",
        formula="received_confirm_rate − confirm_rate",
        needs=("received_confirm_rate", "confirm_rate"),
        compute=_build_difference_formula("received_confirm_rate", "confirm_rate"),
        source=COUNTER_SOURCE,
    ),
    _define_derived_metric(
        name="confirm_gap",
        label="Not confirmed",
        kinds=(_VHOST, _EXCHANGE),
        unit="messages/s",
        says="Publish rate minus confirm rate, including publishers that don't use confirms",
        formula="publish_rate − confirm_rate",
        needs=("publish_rate", "confirm_rate"),
        compute=_build_difference_formula("publish_rate", "confirm_rate"),
        source=COUNTER_SOURCE,
    ),
    _define_derived_metric(
        name="no_confirm_rate",
        label="Without confirms",
        kinds=(_BROKER,),
        unit="messages/s",
        says="Messages published without confirms; their publishers can't detect a loss",
        formula="publish_rate − received_confirm_rate",
        needs=("publish_rate", "received_confirm_rate"),
        compute=lambda columns: np.maximum(columns["publish_rate"] - columns["received_confirm_rate"], 0.0),
        source=COUNTER_SOURCE,
    ),
    _define_derived_metric(
        name="unroutable_rate",
        label="Unroutable",
        kinds=(_VHOST, _EXCHANGE, _BROKER),
        unit="messages/s",
        says="Messages that matched no queue and were returned or dropped",
        formula="return_rate + drop_rate",
        needs=("return_rate", "drop_rate"),
        compute=_build_sum_formula("return_rate", "drop_rate"),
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
