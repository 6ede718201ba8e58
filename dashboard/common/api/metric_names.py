"""The metrics that the API returns by default, and their units."""

from brokers.metrics.definition import Form
from brokers.metrics.registry import get_metric_definition, list_metrics
from brokers.metrics.series.collected import COLLECTED_METRICS
from brokers.metrics.series.metrics import Kind

# Clients may read columns by position, so metrics added after the first release come last.
_LATER = {
    "uncounted",
    "statistics_interval",
    "probe_time",
    "probe_failed",
    "tentative",
    "route_rate",
    "failure_state",
    "failure_ratio",
    "nack_rate",
    *COLLECTED_METRICS,
}


def list_default_metrics(kind: Kind) -> tuple[str, ...]:
    """Return the names of all metrics of an object kind, except cumulative counters."""
    standalone = [definition.name for definition in list_metrics(kind) if definition.form is not Form.COUNTER]
    return tuple(sorted(standalone, key=lambda name: name in _LATER))


def get_metric_unit(kind: Kind, name: str) -> str:
    """Return a metric's unit. Raises KeyError for an unknown metric."""
    definition = get_metric_definition(kind, name)
    if definition is None:
        raise KeyError(name)
    return definition.unit
