"""Measures over time: any name that a kind of object has, be it stored, read from counters or derived."""

from __future__ import annotations

from brokers.measures.read import Many, Ranked, Series, read, read_each, top
from brokers.measures.registry import Form, measure, measures_of, names_of
from brokers.series.metrics import Kind
from brokers.series.read import DEFAULT_POINTS

__all__ = ["DEFAULT_POINTS", "Many", "Ranked", "Series", "names", "read", "read_each", "shown", "top", "unit"]


# Programs may read the columns of a table by their place, so that these stand behind those of the first release.
_LATER = {"uncounted", "statistics_interval", "probe_time", "probe_failed"}


def names(kind: Kind) -> tuple[str, ...]:
    """Return every measure of a kind that can be read over time."""
    return names_of(kind)


def shown(kind: Kind) -> tuple[str, ...]:
    """Return the measures of a kind that say something by themselves: all but cumulative counters."""
    standalone = [definition.name for definition in measures_of(kind) if definition.form is not Form.COUNTER]
    return tuple(sorted(standalone, key=lambda name: name in _LATER))


def unit(kind: Kind, name: str) -> str:
    """Return the unit of a measure. Raises KeyError where the kind has none of that name."""
    definition = measure(kind, name)
    if definition is None:
        raise KeyError(name)
    return definition.unit
