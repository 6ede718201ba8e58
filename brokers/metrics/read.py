"""Reads the history of any registered metric, including derived metrics.

Derived metrics are computed after their inputs are aggregated. For example, a ratio for one day is computed from that
day's totals.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.metrics import registry
from brokers.metrics.definition import Columns, Form, MetricAggregation, MetricDefinition
from brokers.metrics.derive import LATE_SLOPE_MS, Values, compute_rolling_slope
from brokers.metrics.series import read as series
from brokers.metrics.series.current import compute_total_messages
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import DEFAULT_POINTS, Series, SeriesByObject
from brokers.metrics.series.top import (
    By,
    RankedObject,
    RankingValues,
    read_stored_ranking_values,
    select_highest,
    select_values,
)
from brokers.metrics.streams import select_stream_ids

# Number of objects read at a time, and number of points per object used for ranking.
_CHUNK, _COMPARED = 1_000, 60


class UnknownMetricError(ValueError):
    """The object kind has no metric with the given name. The error message can be shown to users."""


def read_metrics(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    names: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
) -> Series:
    """Return the history of the named metrics for one object, or aggregated over several objects.

    Each data point has a value, a minimum (`low`) and a maximum (`high`). For derived metrics whose range can't be
    computed, all three are equal. Raises `UnknownMetricError`.
    """
    measures = _resolve_metrics(kind, names)
    together = len(set(slots)) > 1
    extremes = [one for one in measures if together and one.over in {MetricAggregation.MAX, MetricAggregation.MIN}]
    summed = [one for one in measures if one not in extremes]
    step = step_ms or max(1, (end_ms - start_ms) // DEFAULT_POINTS)
    lead = _compute_slope_lookback_ms(measures, step)
    stored = _list_required_series(summed)
    history = series.read_series(broker_id, kind, slots, stored, start_ms - lead, end_ms, step_ms=step)
    inside = history.times_ms >= start_ms
    values, low, high = _build_metric_columns(summed, history, inside)
    times = history.times_ms[inside]
    streams = _find_streams_to_exclude(broker_id, kind, slots, measures)
    if streams:
        queues = [slot for slot in slots if slot not in streams]
        paces = [measure.name for measure in measures if measure.span_s]
        rest = read_metrics(broker_id, kind, queues, paces, start_ms, end_ms, step_ms=step) if queues else None
        for name in paces:
            for own, of_queues in (
                (values, rest and rest.values),
                (low, rest and rest.low),
                (high, rest and rest.high),
            ):
                own[name] = of_queues[name] if of_queues else np.full(len(times), np.nan)
    for name, columns in _iter_min_or_max_across_objects(
        broker_id, kind, slots, extremes, times, start_ms, end_ms, step
    ):
        values[name], low[name], high[name] = columns
    return Series(times, values, history.step_ms, low, high, history.resolution_ms)


def read_metrics_by_object(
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
    """Return each object's history. `context_ms` limits how far before `start_ms` to read for the first rate."""
    measures = _resolve_metrics(kind, names)
    step = step_ms or max(1, (end_ms - start_ms) // points)
    stored, lead = _list_required_series(measures), _compute_slope_lookback_ms(measures, step)
    read = partial(series.read_series_by_object, broker_id, kind, slots, stored, step_ms=step, context_ms=context_ms)
    history = read(start_ms - lead, end_ms)
    if 0 < lead < LATE_SLOPE_MS and not (history.times_ms <= start_ms - lead // 2).any():
        # Polls were late, so the first slopes need an earlier sample.
        history = read(start_ms - LATE_SLOPE_MS, end_ms)
    inside = history.times_ms >= start_ms
    values, low, high = _build_metric_columns(measures, history, inside)
    streams = _find_streams_to_exclude(broker_id, kind, slots, measures)
    if streams:
        rows = np.isin(history.slots, list(streams))[:, None]
        for columns in (values, low, high):
            columns |= {
                measure.name: np.where(rows, np.nan, columns[measure.name]) for measure in measures if measure.span_s
            }
    return SeriesByObject(
        history.slots, history.times_ms[inside], values, low, high, history.step_ms, history.resolution_ms
    )


def rank_objects_by_metric(
    broker_id: int,
    kind: Kind,
    name: str,
    n: int,
    start_ms: int,
    end_ms: int,
    *,
    by: By = "mean",
    slots: Sequence[int] | None = None,
) -> list[RankedObject]:
    """Return the `n` objects with the highest value of a metric over a time range, highest first.

    `by` selects whether objects are ranked by their mean, minimum, maximum or last value. For a ratio metric, the mean
    is computed as the mean numerator divided by the mean denominator. Ties are ordered by ID, and objects without data
    are omitted. Raises `UnknownMetricError`.
    """
    return select_highest(read_ranking_values(broker_id, kind, name, start_ms, end_ms, by=by, slots=slots), n)


def read_ranking_values(
    broker_id: int, kind: Kind, name: str, start_ms: int, end_ms: int, *, by: By, slots: Sequence[int] | None = None
) -> RankingValues:
    """Return the values that `rank_objects_by_metric` compares."""
    (measure,) = _resolve_metrics(kind, [name])
    if measure.form is not Form.DERIVED:
        return read_stored_ranking_values(broker_id, kind, name, start_ms, end_ms, by, slots)
    if by == "mean" and not measure.span_s:
        return _derive_metric_from_averages(broker_id, kind, measure, start_ms, end_ms, slots)
    return _derive_metric_from_time_series(broker_id, kind, measure, start_ms, end_ms, by, slots)


def _find_streams_to_exclude(
    broker_id: int, kind: Kind, slots: Sequence[int], measures: Sequence[MetricDefinition]
) -> frozenset[int]:
    """Return the IDs of the streams to exclude from growth metrics, because streams have no backlog."""
    if kind is not Kind.QUEUE or not any(measure.span_s for measure in measures):
        return frozenset()
    return select_stream_ids(broker_id, slots)


def _resolve_metrics(kind: Kind, names: Sequence[str]) -> list[MetricDefinition]:
    measures = []
    for name in names:
        measure = registry.get_metric_definition(kind, name)
        if measure is None:
            raise UnknownMetricError(f"There is no {kind} metric named {name!r}.")
        measures.append(measure)
    return measures


def _list_required_series(measures: Sequence[MetricDefinition]) -> list[str]:
    """Return the names of the stored metrics and rates needed to compute the given metrics."""
    return sorted(
        {name for measure in measures for name in (measure.needs if measure.form is Form.DERIVED else (measure.name,))}
    )


def _compute_slope_lookback_ms(measures: Sequence[MetricDefinition], step_ms: int) -> int:
    """Return how far before the requested time range to read, so that its first point has a slope."""
    span_ms = max((_compute_slope_window_ms(measure, step_ms) for measure in measures if measure.span_s), default=0)
    return math.ceil(span_ms / step_ms + 1) * step_ms if span_ms else 0


def _compute_slope_window_ms(measure: MetricDefinition, step_ms: int) -> int:
    """The window is always long enough for two data points."""
    return max(measure.span_s * 1000 + min(step_ms, 60_000), 2 * step_ms + step_ms // 2)


def _build_metric_columns(
    measures: Sequence[MetricDefinition],
    history: Series | SeriesByObject,
    inside: NDArray[np.bool_],
) -> tuple[dict[str, Values], dict[str, Values], dict[str, Values]]:
    values: dict[str, Values] = {}
    low: dict[str, Values] = {}
    high: dict[str, Values] = {}
    for measure in measures:
        if measure.form is not Form.DERIVED:
            columns = history.values[measure.name], history.low[measure.name], history.high[measure.name]
        else:
            columns = _compute_derived_series(measure, history)
        values[measure.name], low[measure.name], high[measure.name] = (column[..., inside] for column in columns)
    return values, low, high


def _compute_derived_series(
    derived: MetricDefinition, history: Series | SeriesByObject
) -> tuple[Values, Values, Values]:
    columns = {name: history.values[name] for name in derived.needs}
    if derived.span_s:
        columns["pace"] = compute_rolling_slope(
            history.times_ms, compute_total_messages(columns), float(_compute_slope_window_ms(derived, history.step_ms))
        )
    values = _get_compute_function(derived)(columns)
    if derived.bounds is None:
        return values, values, values
    low, high = derived.bounds(history.low, history.high)
    return values, low, high


def _get_compute_function(derived: MetricDefinition) -> Callable[[Columns], Values]:
    if derived.compute is None:
        raise ValueError(f"{derived.name} is not a derived metric")
    return derived.compute


def _iter_min_or_max_across_objects(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    measures: Sequence[MetricDefinition],
    times_ms: NDArray[np.int64],
    start_ms: int,
    end_ms: int,
    step_ms: int,
) -> Iterator[tuple[str, tuple[Values, Values, Values]]]:
    """Yield each metric's history as the lowest or highest value among the objects, depending on its definition."""
    if not measures or not len(times_ms):
        yield from ((measure.name, (np.empty(0), np.empty(0), np.empty(0))) for measure in measures)
        return
    names = [measure.name for measure in measures]
    places = list(dict.fromkeys(slots))
    extremes: dict[str, tuple[Values, Values, Values]] = {}
    for begin in range(0, len(places), _CHUNK):
        part = series.read_series_by_object(
            broker_id, kind, places[begin : begin + _CHUNK], names, start_ms, end_ms, step_ms=step_ms
        )
        at = np.searchsorted(times_ms, part.times_ms)
        at = np.minimum(at, len(times_ms) - 1)
        same = times_ms[at] == part.times_ms
        for measure in measures:
            pick = np.fmax if measure.over is MetricAggregation.MAX else np.fmin
            columns = []
            for source, so_far in zip(
                (part.values, part.low, part.high), extremes.get(measure.name, (None, None, None)), strict=True
            ):
                column = np.full(len(times_ms), np.nan)
                column[at[same]] = pick.reduce(source[measure.name], axis=0)[same]
                columns.append(column if so_far is None else pick(so_far, column))
            extremes[measure.name] = (columns[0], columns[1], columns[2])
    yield from extremes.items()


def _derive_metric_from_averages(
    broker_id: int, kind: Kind, derived: MetricDefinition, start_ms: int, end_ms: int, slots: Sequence[int] | None
) -> RankingValues:
    means = {
        name: read_stored_ranking_values(broker_id, kind, name, start_ms, end_ms, "mean", slots)
        for name in derived.needs
    }
    found, first = means[derived.needs[0]]
    found = found[~np.isnan(first)]
    return found, _get_compute_function(derived)({name: select_values(mean, found) for name, mean in means.items()})


def _derive_metric_from_time_series(
    broker_id: int,
    kind: Kind,
    derived: MetricDefinition,
    start_ms: int,
    end_ms: int,
    by: By,
    slots: Sequence[int] | None,
) -> RankingValues:
    if slots is None:
        found, last = read_stored_ranking_values(broker_id, kind, derived.needs[0], start_ms, end_ms, "last", None)
        slots = found[~np.isnan(last)].tolist()
    slots = sorted(slots)
    values: list[Values] = [np.empty(0)]
    for begin in range(0, len(slots), _CHUNK):
        part = read_metrics_by_object(
            broker_id, kind, slots[begin : begin + _CHUNK], [derived.name], start_ms, end_ms, points=_COMPARED
        )
        source = {"min": part.low, "max": part.high}.get(by, part.values)[derived.name]
        values.append(_aggregate_over_time(source, by))
    return np.array(slots, np.uint32), np.concatenate(values)


def _aggregate_over_time(values: Values, by: By) -> Values:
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
