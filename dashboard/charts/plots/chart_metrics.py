"""The metrics that can be charted for each kind of object, with their units and axes."""

from dataclasses import dataclass
from functools import cache

from brokers.metrics import registry
from brokers.metrics.definition import Form, MetricAggregation, MetricDefinition
from brokers.metrics.series.metrics import Kind
from dashboard.charts.plots.figures import UNKNOWN, Axis

_AXES = {
    "messages": (Axis.STOCK, "messages"),
    "count": (Axis.STOCK, "count"),
    "offsets": (Axis.STOCK, "offsets"),
    "messages/s": (Axis.FLOW, "messages/s"),
    "count/s": (Axis.FLOW, "per second"),
    "messages/min": (Axis.STOCK, "messages/min"),
    "bytes": (Axis.BYTES, "bytes"),
    "s": (Axis.SECONDS, "duration"),
    "ratio": (Axis.SHARE, "percent"),
    "flag": (Axis.STOCK, "1 = yes, 0 = no"),
}
# Coded values have their own labels and never share an axis.
_CODES = {
    "consumer_state": (Axis.CONSUMER_STATE, "consumer state"),
    "failure_state": (Axis.FAILURE_STATE, "failure state"),
    "lag_source": (Axis.LAG_SOURCE, "consumer lag source"),
}
# These are infinite while a backlog is growing, which a line can't show.
_ENDLESS = frozenset({"drain_time", "drain_time_recent"})
NEVER = "never or unknown"
_NOT_ADDITIVE_UNITS = frozenset({"s", "ratio", "flag", "code"})
# The registry's labels are written for sentences, where the value's unit tells these metrics apart.
_LABELS = {"total": "Depth", "memory_used": "Resident memory", "processes_used": "Erlang processes"}
# These describe Warren's own calculations. Menus omit them, but URLs, files and the API accept them.
INTERNAL_METRICS = frozenset({"lag_source", "uncounted", "tentative", "statistics_interval"})
_COMMON = ("total", "ready", "unacked", "time_lag", "publish_rate", "ack_rate", "consumers", "failure_ratio")


@dataclass(frozen=True, slots=True)
class MetricStyle:
    """How a chart displays a metric: its display name (`word`), axis label (`unit`) and help text (`says`)."""

    name: str
    word: str
    unit: str
    axis: Axis
    says: str
    # Draw as a step line, because each value holds until the next.
    steps: bool = False
    # The text shown for a missing value.
    missing: str = UNKNOWN
    # The registry's unit, in which thresholds are parsed.
    base_unit: str = ""
    can_sum: bool = False


@cache
def get_chartable_metrics(kind: Kind) -> dict[str, MetricStyle]:
    """Return the metrics that can be charted for an object type, such as queues. Cumulative counters are excluded."""
    return {
        measure.name: _build_metric_style(measure)
        for measure in registry.list_metrics(kind)
        if measure.form is not Form.COUNTER
    }


@cache
def list_object_kinds_with_metric(name: str) -> tuple[Kind, ...]:
    return tuple(kind for kind in Kind if name in get_chartable_metrics(kind))


@cache
def get_all_chartable_metrics() -> dict[str, MetricStyle]:
    measures: dict[str, MetricStyle] = {}
    for kind in (Kind.QUEUE, *Kind):
        measures |= {name: measure for name, measure in get_chartable_metrics(kind).items() if name not in measures}
    return measures


def list_metric_choices(chosen: str) -> list[tuple[str, str]]:
    """Return the name and label of each menu entry, with the common metrics first."""
    metrics = get_all_chartable_metrics()
    others = metrics.keys() - _COMMON - (INTERNAL_METRICS - {chosen})
    return [(name, metrics[name].word) for name in (*_COMMON, *sorted(others, key=lambda name: metrics[name].word))]


def _build_metric_style(measure: MetricDefinition) -> MetricStyle:
    axis, words = _CODES.get(measure.name) or _AXES.get(measure.unit, (Axis.STOCK, measure.unit))
    steps = measure.form is Form.STATE or measure.unit in {"flag", "count"}
    word = _LABELS.get(measure.name, measure.label)
    missing = NEVER if measure.name in _ENDLESS else UNKNOWN
    is_summed = measure.over in {MetricAggregation.SUM, MetricAggregation.OF_SUMS}
    can_sum = is_summed and measure.unit not in _NOT_ADDITIVE_UNITS
    return MetricStyle(measure.name, word, words, axis, measure.says, steps, missing, measure.unit, can_sum)
