"""The metrics that can be charted for each kind of object, with their units and axes."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

from brokers.metrics import registry
from brokers.metrics.registry import Form, MetricDefinition
from brokers.series.metrics import Kind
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


@dataclass(frozen=True, slots=True)
class MetricStyle:
    """The display settings of a metric in a chart.

    - `word`: the metric's display name.
    - `unit`: the label of its axis.
    - `says`: its help text.
    """

    name: str
    word: str
    unit: str
    axis: Axis
    says: str
    # Draw as a step line, because each value holds until the next.
    steps: bool = False
    # The text shown for a missing value.
    missing: str = UNKNOWN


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
    """Return every metric that can be charted, keyed by name."""
    measures: dict[str, MetricStyle] = {}
    for kind in (Kind.QUEUE, *Kind):
        measures |= {name: measure for name, measure in get_chartable_metrics(kind).items() if name not in measures}
    return measures


@cache
def group_metrics_by_kind() -> list[tuple[str, list[MetricStyle]]]:
    """Return the metrics grouped by the object types that have them, with queue metrics first."""
    groups: dict[str, list[MetricStyle]] = {}
    for metric in get_all_chartable_metrics().values():
        kinds = ", ".join(f"{kind.value}s" for kind in list_object_kinds_with_metric(metric.name))
        groups.setdefault(kinds.capitalize(), []).append(metric)
    return list(groups.items())


def _build_metric_style(measure: MetricDefinition) -> MetricStyle:
    axis, words = _CODES.get(measure.name) or _AXES.get(measure.unit, (Axis.STOCK, measure.unit))
    steps = measure.form is Form.STATE or measure.unit in {"flag", "count"}
    word = measure.label or measure.name.replace("_", " ").capitalize()
    missing = NEVER if measure.name in _ENDLESS else UNKNOWN
    return MetricStyle(measure.name, word, words, axis, measure.says, steps, missing)
