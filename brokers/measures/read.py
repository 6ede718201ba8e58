"""Any measure over time, by its name in the registry: of one object, of several together, of each, the top ones.

Same signatures as brokers.series.read and top. Derived measures are computed from what a step holds of their parts, so
that a ratio over a day is a ratio of what was counted in it, and a sum of several objects is one of their parts.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.measures import registry
from brokers.measures.derive import Values, slope
from brokers.measures.registry import Columns, Form, Measure, Over
from brokers.measures.streams import streams_of
from brokers.series import read as series
from brokers.series.current import total
from brokers.series.metrics import Kind
from brokers.series.read import DEFAULT_POINTS, Series, SeriesByObject
from brokers.series.top import By, Ranked
from brokers.series.top import top as stored_top

__all__ = ["Ranked", "Series", "SeriesByObject", "UnknownMeasureError", "read", "read_each", "top"]

# Objects that are read at once where a great many are compared, and moments that each is compared by.
_CHUNK, _COMPARED = 1_000, 60
_EVERYTHING = 2**31


class UnknownMeasureError(ValueError):
    """A kind of objects has no measure of this name; the message says so for the person who asked."""


def read(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    names: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
    points: int = DEFAULT_POINTS,
) -> Series:
    """Return measures of one object, or of several together, between two moments; see Measure.over for the latter.

    `low` and `high` are the bounds of what a measure was inside each step, as far as that can be told of it; a derived
    one without such bounds has its value in all three. Raises UnknownMeasureError.
    """
    measures = _measures(kind, names)
    together = len(set(slots)) > 1
    each = [measure.name for measure in measures if together and measure.over in {Over.MAX, Over.MIN}]
    step = step_ms or max(1, (end_ms - start_ms) // points)
    lead = _lead_ms(measures, step)
    stored = _needs([measure for measure in measures if measure.name not in each])
    history = series.read(broker_id, kind, slots, stored, start_ms - lead, end_ms, step_ms=step)
    inside = history.times_ms >= start_ms
    values, low, high = _all(measures, history, each, inside)
    times = history.times_ms[inside]
    extremes = [measure for measure in measures if measure.name in each]
    streams = _streams(broker_id, kind, slots, measures)
    if streams:
        queues = [slot for slot in slots if slot not in streams]
        paces = [measure.name for measure in measures if measure.span_s]
        rest = read(broker_id, kind, queues, paces, start_ms, end_ms, step_ms=step) if queues else None
        for name in paces:
            for own, of_queues in (
                (values, rest and rest.values),
                (low, rest and rest.low),
                (high, rest and rest.high),
            ):
                own[name] = of_queues[name] if of_queues else np.full(len(times), np.nan)
    for name, columns in _extremes(broker_id, kind, slots, extremes, times, start_ms, end_ms, step):
        values[name], low[name], high[name] = columns
    return Series(times, values, history.step_ms, low, high, history.resolution_ms)


def read_each(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    names: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
    points: int = DEFAULT_POINTS,
    context_ms: int | None = None,
) -> SeriesByObject:
    """Return measures of several objects at once, each by itself: arrays of slots × times. Else like `read`.

    `context_ms` as in brokers.series.read.
    """
    measures = _measures(kind, names)
    step = step_ms or max(1, (end_ms - start_ms) // points)
    history = series.read_each(
        broker_id,
        kind,
        slots,
        _needs(measures),
        start_ms - _lead_ms(measures, step),
        end_ms,
        step_ms=step,
        context_ms=context_ms,
    )
    inside = history.times_ms >= start_ms
    values, low, high = _all(measures, history, (), inside)
    streams = _streams(broker_id, kind, slots, measures)
    if streams:
        rows = np.isin(history.slots, list(streams))[:, None]
        for columns in (values, low, high):
            columns |= {
                measure.name: np.where(rows, np.nan, columns[measure.name]) for measure in measures if measure.span_s
            }
    return SeriesByObject(
        history.slots, history.times_ms[inside], values, low, high, history.step_ms, history.resolution_ms
    )


def top(
    broker_id: int,
    kind: Kind,
    name: str,
    n: int,
    start_ms: int,
    end_ms: int,
    *,
    by: By = "mean",
    slots: Sequence[int] | None = None,
) -> list[Ranked]:
    """Return the `n` objects with the highest value of a measure between two moments, the highest first.

    The value is the mean, least, greatest or last one; the mean of a ratio is the ratio of the means. Objects of which
    nothing is known are left out. Raises UnknownMeasureError.
    """
    (measure,) = _measures(kind, [name])
    if measure.form is not Form.DERIVED:
        return stored_top(broker_id, kind, name, n, start_ms, end_ms, by=by, slots=slots)
    if by == "mean" and not measure.span_s:
        values = _of_means(broker_id, kind, measure, start_ms, end_ms, slots)
    else:
        values = _of_moments(broker_id, kind, measure, start_ms, end_ms, by, slots)
    ranked = [Ranked(slot, value) for slot, value in values if not math.isnan(value)]
    return sorted(ranked, key=lambda entry: (-entry.value, entry.slot))[: max(0, n)]


def _streams(broker_id: int, kind: Kind, slots: Sequence[int], measures: Sequence[Measure]) -> frozenset[int]:
    """Return which of these are streams, where a pace of the backlog is wanted: they have none."""
    if kind is not Kind.QUEUE or not any(measure.span_s for measure in measures):
        return frozenset()
    return streams_of(broker_id).intersection(slots)


def _measures(kind: Kind, names: Sequence[str]) -> list[Measure]:
    measures = []
    for name in names:
        measure = registry.measure(kind, name)
        if measure is None:
            raise UnknownMeasureError(f"There is no {kind} metric named {name!r}.")
        measures.append(measure)
    return measures


def _needs(measures: Sequence[Measure]) -> list[str]:
    """Return what is to be read from the log: stored names and rates."""
    return sorted(
        {name for measure in measures for name in (measure.needs if measure.form is Form.DERIVED else (measure.name,))}
    )


def _lead_ms(measures: Sequence[Measure], step_ms: int) -> int:
    """Return how much earlier to begin, in whole steps, so that the first step has a pace already."""
    span_ms = max((_span_ms(measure, step_ms) for measure in measures if measure.span_s), default=0)
    return math.ceil(span_ms / step_ms + 1) * step_ms if span_ms else 0


def _span_ms(measure: Measure, step_ms: int) -> int:
    """A pace is that of at least two steps."""
    return max(measure.span_s * 1000 + min(step_ms, 60_000), 2 * step_ms + step_ms // 2)


def _all(
    measures: Sequence[Measure], history: Series | SeriesByObject, elsewhere: Sequence[str], inside: NDArray[np.bool_]
) -> tuple[dict[str, Values], dict[str, Values], dict[str, Values]]:
    values: dict[str, Values] = {}
    low: dict[str, Values] = {}
    high: dict[str, Values] = {}
    for measure in measures:
        if measure.name in elsewhere:
            continue
        if measure.form is not Form.DERIVED:
            columns = history.values[measure.name], history.low[measure.name], history.high[measure.name]
        else:
            columns = _computed(measure, history)
        values[measure.name], low[measure.name], high[measure.name] = (column[..., inside] for column in columns)
    return values, low, high


def _computed(derived: Measure, history: Series | SeriesByObject) -> tuple[Values, Values, Values]:
    columns = {name: history.values[name] for name in derived.needs}
    if derived.span_s:
        columns["pace"] = slope(history.times_ms, total(columns), float(_span_ms(derived, history.step_ms)))
    values = _compute(derived)(columns)
    if derived.bounds is None:
        return values, values, values
    low, high = derived.bounds(history.low, history.high)
    return values, low, high


def _compute(derived: Measure) -> Callable[[Columns], Values]:
    if derived.compute is None:
        raise ValueError(f"{derived.name} is not a derived metric")
    return derived.compute


def _extremes(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    measures: Sequence[Measure],
    times_ms: NDArray[np.int64],
    start_ms: int,
    end_ms: int,
    step_ms: int,
) -> Iterator[tuple[str, tuple[Values, Values, Values]]]:
    """Yield of measures that are not added up the greatest or least of several objects at each time."""
    if not measures or not len(times_ms):
        yield from ((measure.name, (np.empty(0), np.empty(0), np.empty(0))) for measure in measures)
        return
    names = [measure.name for measure in measures]
    places = list(dict.fromkeys(slots))
    extremes: dict[str, tuple[Values, Values, Values]] = {}
    for begin in range(0, len(places), _CHUNK):
        part = series.read_each(
            broker_id, kind, places[begin : begin + _CHUNK], names, start_ms, end_ms, step_ms=step_ms
        )
        at = np.searchsorted(times_ms, part.times_ms)
        at = np.minimum(at, len(times_ms) - 1)
        same = times_ms[at] == part.times_ms
        for measure in measures:
            pick = np.fmax if measure.over is Over.MAX else np.fmin
            columns = []
            for source, so_far in zip(
                (part.values, part.low, part.high), extremes.get(measure.name, (None, None, None)), strict=True
            ):
                column = np.full(len(times_ms), np.nan)
                column[at[same]] = pick.reduce(source[measure.name], axis=0)[same]
                columns.append(column if so_far is None else pick(so_far, column))
            extremes[measure.name] = (columns[0], columns[1], columns[2])
    yield from extremes.items()


def _of_means(
    broker_id: int, kind: Kind, derived: Measure, start_ms: int, end_ms: int, slots: Sequence[int] | None
) -> list[tuple[int, float]]:
    means = {
        name: {
            entry.slot: entry.value
            for entry in stored_top(broker_id, kind, name, _EVERYTHING, start_ms, end_ms, by="mean", slots=slots)
        }
        for name in derived.needs
    }
    common = sorted(next(iter(means.values())))
    columns = {name: np.array([values.get(slot, math.nan) for slot in common]) for name, values in means.items()}
    computed = _compute(derived)(columns)
    return [(slot, float(value)) for slot, value in zip(common, computed.tolist(), strict=True)]


def _of_moments(
    broker_id: int, kind: Kind, derived: Measure, start_ms: int, end_ms: int, by: By, slots: Sequence[int] | None
) -> list[tuple[int, float]]:
    if slots is None:
        ranked = stored_top(broker_id, kind, derived.needs[0], _EVERYTHING, start_ms, end_ms, by="last")
        slots = sorted(entry.slot for entry in ranked)
    values: list[tuple[int, float]] = []
    for begin in range(0, len(slots), _CHUNK):
        part = read_each(
            broker_id, kind, slots[begin : begin + _CHUNK], [derived.name], start_ms, end_ms, points=_COMPARED
        )
        source = {"min": part.low, "max": part.high}.get(by, part.values)[derived.name]
        values += zip(part.slots.tolist(), _reduced(source, by).tolist(), strict=True)
    return values


def _reduced(values: Values, by: By) -> Values:
    if not values.shape[1]:
        return np.full(len(values), np.nan)
    if by == "max":
        return np.asarray(np.fmax.reduce(values, axis=1))
    if by == "min":
        return np.asarray(np.fmin.reduce(values, axis=1))
    is_known = ~np.isnan(values)
    if by == "last":
        place = np.where(is_known, np.arange(values.shape[1]), -1).max(axis=1)
        return np.where(place >= 0, values[np.arange(len(values)), np.maximum(place, 0)], np.nan)
    count = is_known.sum(axis=1)
    total = np.where(is_known, values, 0.0).sum(axis=1)
    means = np.full(len(values), np.nan)
    np.divide(total, count, out=means, where=count > 0)
    return means
