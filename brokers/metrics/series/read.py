"""Reads stored metrics as time series, either for each object or summed across objects."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import attrgetter

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.gaps import find_gap_indexes
from brokers.metrics.series.history import History, compute_lookback_ms, open_history, retry_read_if_history_compacted
from brokers.metrics.series.index import load_history_index
from brokers.metrics.series.metrics import RATES, Kind
from brokers.metrics.series.samples import (
    DisplayValues,
    MetricSamples,
    MetricSum,
    SampleTimes,
    aggregate_sample_times,
    aggregate_samples,
    compute_display_values,
    find_interval_start_indexes,
)
from brokers.metrics.series.spans import load_sample_times

# The default number of points in a series.
DEFAULT_POINTS = 600


@dataclass(frozen=True, slots=True)
class Series:
    """A time series of metric values, in which each point summarizes one time interval.

    - `times_ms`: the times of the points, in ascending Unix milliseconds.
    - `values`: the mean of each interval. Counters and states use the last value instead.
    - `low`, `high`: the minimum and maximum of each interval.
    - `resolution_ms`: the resolution of the coarsest rollup that was read, or 0 if only raw polls were read.

    Unknown values are NaN. A gap in the data appears as one NaN point, so that charts don't draw a line across it.
    """

    times_ms: NDArray[np.int64]
    values: dict[str, NDArray[np.float64]]
    step_ms: int
    low: dict[str, NDArray[np.float64]] = field(default_factory=dict)
    high: dict[str, NDArray[np.float64]] = field(default_factory=dict)
    resolution_ms: int = 0

    def select_points(self, where: slice) -> Series:
        return Series(
            self.times_ms[where],
            {name: column[where] for name, column in self.values.items()},
            self.step_ms,
            {name: column[where] for name, column in self.low.items()},
            {name: column[where] for name, column in self.high.items()},
            self.resolution_ms,
        )


@dataclass(frozen=True, slots=True)
class SeriesByObject:
    """A separate time series for each object. The value arrays have one row per object and one column per timestamp."""

    slots: NDArray[np.uint32]
    times_ms: NDArray[np.int64]
    values: dict[str, NDArray[np.float64]]
    low: dict[str, NDArray[np.float64]]
    high: dict[str, NDArray[np.float64]]
    step_ms: int
    resolution_ms: int = 0


def find_history_start_ms(broker_id: int) -> int | None:
    """Return the time of a broker's oldest stored sample, or None if it has no history."""

    def read() -> int | None:
        index = load_history_index(broker_id)
        times = [row.at_ms for row in index.snapshots]
        oldest = [(level, next(filter(attrgetter("samples"), rows), None)) for level, rows in index.spans.items()]
        first_ms = min((row.start_ms for _, row in oldest if row), default=None)
        if first_ms is not None:
            spans = load_sample_times([(level, row) for level, row in oldest if row and row.start_ms == first_ms])
            # If the sample times are unreadable, use the start of the window.
            times += [int(span.sample_times.times_ms[0]) for span in spans if len(span.sample_times)] or [first_ms]
        return min(times, default=None)

    return retry_read_if_history_compacted(read)


def read_series(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    metrics: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
) -> Series:
    """Return a time series of the given metrics, summed across the object IDs in `slots`.

    - Each point summarizes an interval and is timestamped with the last sample in that interval.
    - A point is NaN if any object's value is unknown at that time. The exception is an object under two minutes old
      that has no rate yet, which is left out of the sum.
    - When rollups are summed, `low` and `high` may overstate the true range, because the objects may have peaked at
      different times.
    """
    step = _choose_sample_interval_ms(start_ms, end_ms, step_ms)
    if not slots or end_ms <= start_ms:
        none = {name: np.empty(0) for name in metrics}
        return Series(np.empty(0, dtype=np.int64), none, step_ms or 0, dict(none), dict(none))

    def load_sums() -> tuple[History, dict[str, MetricSamples]]:
        history = open_history(broker_id, start_ms, end_ms, step, context_ms=compute_lookback_ms(broker_id, metrics))
        sums = {name: MetricSum.create_empty(history.ticks, kind, name) for name in metrics}
        history.add_metric_values_to_totals(kind, slots, _get_stored_metric_names(metrics), sums)
        return history, {name: total.to_samples() for name, total in sums.items()}

    history, summed = retry_read_if_history_compacted(load_sums)
    polls, stepped = _aggregate_into_intervals(history.ticks, summed, kind, start_ms, step)
    times, columns = _insert_gap_points(broker_id, polls, stepped, step)
    return Series(
        times,
        {name: column.values[0] for name, column in columns.items()},
        step,
        {name: column.low[0] for name, column in columns.items()},
        {name: column.high[0] for name, column in columns.items()},
        int(history.ticks.resolution_ms.max(initial=0)),
    )


def read_series_by_object(
    broker_id: int,
    kind: Kind,
    slots: Sequence[int],
    metrics: Sequence[str],
    start_ms: int,
    end_ms: int,
    *,
    step_ms: int | None = None,
    context_ms: int | None = None,
) -> SeriesByObject:
    """Return a separate time series for each object ID in `slots`, in the same order.

    Some history from before `start_ms` is also read, to compute the rates at the start of the range. Pass `context_ms`
    to limit how much.
    """
    step = _choose_sample_interval_ms(start_ms, end_ms, step_ms)
    rows = np.asarray(slots, dtype=np.uint32)
    if not len(rows) or end_ms <= start_ms:
        none = {name: np.empty((len(rows), 0)) for name in metrics}
        return SeriesByObject(rows, np.empty(0, dtype=np.int64), none, dict(none), dict(none), step_ms or 0)

    context = compute_lookback_ms(broker_id, metrics)
    context = context if context_ms is None else min(context, context_ms)

    def load_aggregated_history() -> tuple[History, list[tuple[SampleTimes, dict[str, DisplayValues]]]]:
        history = open_history(broker_id, start_ms, end_ms, step, context_ms=context)
        parts = []
        for part in history.iter_chunks(kind, slots, _get_stored_metric_names(metrics)):
            cells = {name: part.cells[RATES.get(name, name)] for name in metrics}
            parts.append(_aggregate_into_intervals(history.ticks, cells, kind, start_ms, step))
        return history, parts

    history, parts = retry_read_if_history_compacted(load_aggregated_history)
    place = np.searchsorted(np.unique(rows), rows)
    joined = {
        name: DisplayValues(
            np.concatenate([stepped[name].values for _, stepped in parts])[place],
            np.concatenate([stepped[name].low for _, stepped in parts])[place],
            np.concatenate([stepped[name].high for _, stepped in parts])[place],
        )
        for name in metrics
    }
    times, columns = _insert_gap_points(broker_id, parts[0][0], joined, step)
    return SeriesByObject(
        rows,
        times,
        {name: column.values for name, column in columns.items()},
        {name: column.low for name, column in columns.items()},
        {name: column.high for name, column in columns.items()},
        step,
        int(history.ticks.resolution_ms.max(initial=0)),
    )


def _choose_sample_interval_ms(start_ms: int, end_ms: int, step_ms: int | None) -> int:
    return int(step_ms or max(1, (end_ms - start_ms) // DEFAULT_POINTS))


def _get_stored_metric_names(metrics: Sequence[str]) -> list[str]:
    return sorted({RATES.get(name, name) for name in metrics})


def _aggregate_into_intervals(
    polls: SampleTimes, cells: dict[str, MetricSamples], kind: Kind, start_ms: int, step_ms: int
) -> tuple[SampleTimes, dict[str, DisplayValues]]:
    begins = find_interval_start_indexes(polls, start_ms, step_ms)
    return aggregate_sample_times(polls, begins), {
        name: compute_display_values(aggregate_samples(samples, begins), kind, name) for name, samples in cells.items()
    }


def _insert_gap_points(
    broker_id: int, polls: SampleTimes, columns: dict[str, DisplayValues], step_ms: int
) -> tuple[NDArray[np.int64], dict[str, DisplayValues]]:
    gaps = find_gap_indexes(broker_id, polls, step_ms)
    if len(gaps) == 0:
        return polls.times_ms, columns
    middles = polls.times_ms[gaps] + np.diff(polls.times_ms)[gaps] // 2
    return np.insert(polls.times_ms, gaps + 1, middles), {
        name: DisplayValues(
            np.insert(column.values, gaps + 1, np.nan, axis=1),
            np.insert(column.low, gaps + 1, np.nan, axis=1),
            np.insert(column.high, gaps + 1, np.nan, axis=1),
        )
        for name, column in columns.items()
    }
