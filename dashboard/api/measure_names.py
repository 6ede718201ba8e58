"""Which measures the API gives unless others are named, and their units."""

from __future__ import annotations

from brokers.measures.registry import Form, measure, measures_of
from brokers.series.metrics import Kind

# Programs may read the columns of a table by their place, so measures added after the first release come last.
_LATER = {"uncounted", "statistics_interval", "probe_time", "probe_failed"}


def default_measures(kind: Kind) -> tuple[str, ...]:
    """Return the measures of a kind that say something by themselves: all but cumulative counters."""
    standalone = [definition.name for definition in measures_of(kind) if definition.form is not Form.COUNTER]
    return tuple(sorted(standalone, key=lambda name: name in _LATER))


def unit_of(kind: Kind, name: str) -> str:
    """Return the unit of a measure. Raises KeyError where the kind has none of that name."""
    definition = measure(kind, name)
    if definition is None:
        raise KeyError(name)
    return definition.unit
