"""Measures as charts take them: what each kind of object has, its unit in words, and the axis that it is drawn on."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache

from brokers.measures import registry
from brokers.measures.registry import Form, Measure
from brokers.series.metrics import Kind
from dashboard.charts.figures import UNKNOWN, Axis

_AXES = {
    "messages": (Axis.STOCK, "messages"),
    "count": (Axis.STOCK, "count"),
    "offsets": (Axis.STOCK, "offsets"),
    "messages/s": (Axis.FLOW, "messages per second"),
    "count/s": (Axis.FLOW, "per second"),
    "messages/min": (Axis.STOCK, "messages per minute"),
    "bytes": (Axis.BYTES, "bytes"),
    "s": (Axis.SECONDS, "seconds"),
    "ratio": (Axis.SHARE, "percent"),
    "flag": (Axis.STOCK, "1 = yes, 0 = no"),
}
# Codes have words of their own, and no axis with anything else.
_CODES = {
    "consumer_state": (Axis.CONSUMER_STATE, "consumer state"),
    "lag_source": (Axis.LAG_SOURCE, "consumer lag source"),
}
# A backlog that grows is never empty, and no line can show that.
_ENDLESS = frozenset({"drain_time", "drain_time_recent"})
NEVER = "never or unknown"


@dataclass(frozen=True, slots=True)
class MeasureStyle:
    """One measure. `word` is its name as people read it, `unit` in words what its axis counts, `says` what it is."""

    name: str
    word: str
    unit: str
    axis: Axis
    says: str
    # The value holds until the next: drawn as steps.
    steps: bool = False
    # What a place without a value says.
    missing: str = UNKNOWN


@cache
def measures_of(kind: Kind) -> dict[str, MeasureStyle]:
    """Return what can be charted of a kind, by name. Counters only grow: what they say is their rate."""
    return {
        measure.name: _charted(measure) for measure in registry.measures_of(kind) if measure.form is not Form.COUNTER
    }


@cache
def kinds_with(name: str) -> tuple[Kind, ...]:
    """Return the kinds of objects that have a measure."""
    return tuple(kind for kind in Kind if name in measures_of(kind))


@cache
def all_measures() -> dict[str, MeasureStyle]:
    """Return every measure of any kind once, by name."""
    measures: dict[str, MeasureStyle] = {}
    for kind in (Kind.QUEUE, *Kind):
        measures |= {name: measure for name, measure in measures_of(kind).items() if name not in measures}
    return measures


def _charted(measure: Measure) -> MeasureStyle:
    axis, words = _CODES.get(measure.name) or _AXES.get(measure.unit, (Axis.STOCK, measure.unit))
    steps = measure.form is Form.STATE or measure.unit in {"flag", "count"}
    word = measure.label or measure.name.replace("_", " ").capitalize()
    missing = NEVER if measure.name in _ENDLESS else UNKNOWN
    return MeasureStyle(measure.name, word, words, axis, measure.says, steps, missing)
