"""Reads and caches chart series, so that a live chart only has to read new data.

Without the cache, each update of a one-hour chart would open 720 snapshots, which takes about 0.3 s for a broker with
10,000 queues. With the cache, an update opens about a dozen.

The cache is shared by all users and doesn't check permissions, so callers must request only objects that the user may
see.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from brokers import clock
from brokers.metrics.read import Series, SeriesByObject, read_metrics, read_metrics_by_object
from brokers.series.metrics import Kind
from dashboard.charts.window import Window
from dashboard.queries.batch import is_large_batch, run_query_once_per_batch

# A series of 720 points and 7 metrics takes 45 kB. Series that open pages use are cached up to the higher limit.
_MOST_CACHED, _MOST_IN_USE = 128, 4_096
# A series is in use if it was requested within two of the longest default poll intervals.
_IN_USE_MS = 120_000
# Ranges with up to this many points are read during the page request. The browser fetches longer ones separately.
AT_ONCE = 200
# Read this far past the end of the window, because the clocks of two processes may differ slightly.
_CLOCKS_MS = 1_000


@dataclass(frozen=True, slots=True)
class ChartTarget:
    """The objects and metrics that a chart plots. The values of multiple objects are summed into one series."""

    broker_id: int
    kind: Kind
    slots: tuple[int, ...]
    metrics: tuple[str, ...]


@dataclass(slots=True)
class _CachedSeries:
    """The cached series of a live chart. `used_ms` is when it was last requested."""

    window: Window
    series: Series
    used_ms: int


# The subject, the step and the window's shift into the past.
_Key = tuple[ChartTarget, int, int]
_cache: OrderedDict[_Key, _CachedSeries] = OrderedDict()
_lock = threading.Lock()


def read_chart_series(subject: ChartTarget, window: Window) -> Series:
    """Return a chart's series for a time window, reading only the part that is not cached."""
    if window.is_rolling and len(subject.slots) == 1 and is_large_batch():
        group = subject.broker_id, subject.kind, subject.metrics, window
        run_query_once_per_batch(("series", group), lambda: _refresh_similar_cached_series(subject, window))
        entry = _get_cache_entry((subject, window.step_ms, window.shift_ms))
        if entry is not None and entry.window == window:
            entry.used_ms = clock.now_ms()
            return entry.series
    start_ms, cached = _get_read_start_and_cached_series(subject, window)
    end_ms = window.end_ms + _CLOCKS_MS
    series = read_metrics(
        subject.broker_id, subject.kind, subject.slots, subject.metrics, start_ms, end_ms, step_ms=window.step_ms
    )
    return _extend_cached_series(subject, window, cached, series)


def _refresh_similar_cached_series(subject: ChartTarget, window: Window) -> None:
    """Refresh the cached series of other objects that were recently charted with the same metrics and interval.

    Reading these series together is faster than reading each one when it is requested.
    """
    used_since_ms = clock.now_ms() - _IN_USE_MS
    with _lock:
        similar = {
            other: entry.used_ms
            for (other, step_ms, shift_ms), entry in _cache.items()
            if (step_ms, shift_ms, other.metrics) == (window.step_ms, window.shift_ms, subject.metrics)
            and (other.broker_id, other.kind, len(other.slots)) == (subject.broker_id, subject.kind, 1)
            and entry.used_ms >= used_since_ms
            and entry.window.end_ms < window.end_ms
            and _is_window_start_cached(entry, window)
        }
    read_many_series(list(similar), window)
    # Otherwise a series would stay in use for as long as any similar one does.
    for other, used_ms in similar.items():
        if entry := _get_cache_entry((other, window.step_ms, window.shift_ms)):
            entry.used_ms = used_ms


def read_series_with_rounded_timestamps(subject: ChartTarget, window: Window) -> Series:
    """Return a chart's series with its timestamps rounded down to multiples of the window's step.

    A larger step is used if the history for that window is only stored at a lower resolution.
    """
    series = read_chart_series(subject, window.rounded_window)
    if not window.is_rolling and series.resolution_ms > window.step_ms:
        return read_series_with_rounded_timestamps(subject, replace(window, step_ms=series.resolution_ms))
    drawn = round_timestamps_down(series, window.step_ms)
    # The read extends slightly past the end of the window.
    return (
        drawn
        if window.is_rolling
        else drawn.select_points(slice(int(np.searchsorted(drawn.times_ms, window.end_ms, "right"))))
    )


def read_many_series(subjects: Sequence[ChartTarget], window: Window) -> list[Series]:
    """Return a time series for each of the charted objects, in order.

    Objects of the same broker and type are read together.
    """
    starts = {subject: _get_read_start_and_cached_series(subject, window) for subject in subjects}
    groups: dict[tuple[int, Kind, int], list[ChartTarget]] = {}
    by_subject: dict[ChartTarget, Series] = {}
    for subject, (start_ms, _) in starts.items():
        if len(subject.slots) == 1:
            groups.setdefault((subject.broker_id, subject.kind, start_ms), []).append(subject)
        else:
            by_subject[subject] = read_chart_series(subject, window)
    for (broker_id, kind, start_ms), group in groups.items():
        slots = sorted({subject.slots[0] for subject in group})
        names = list(dict.fromkeys(name for subject in group for name in subject.metrics))
        end_ms = window.end_ms + _CLOCKS_MS
        many = read_metrics_by_object(broker_id, kind, slots, names, start_ms, end_ms, step_ms=window.step_ms)
        rows = {slot: row for row, slot in enumerate(slots)}
        for subject in group:
            series = _extract_series_for_object(many, rows[subject.slots[0]], subject.metrics)
            by_subject[subject] = _extend_cached_series(subject, window, starts[subject][1], series)
    return [by_subject[subject] for subject in subjects]


def _get_read_start_and_cached_series(subject: ChartTarget, window: Window) -> tuple[int, Series | None]:
    """Return the time from which to read new data, and the cached series if there is one."""
    cached = _get_cache_entry((subject, window.step_ms, window.shift_ms)) if window.is_rolling else None
    if cached is None or not _is_window_start_cached(cached, window):
        return window.start_ms, None
    # Read the last step again, because it may have been incomplete.
    again = int(cached.series.times_ms[-1]) // window.step_ms * window.step_ms
    return max(again, window.start_ms), cached.series


def _extend_cached_series(subject: ChartTarget, window: Window, cached: Series | None, new: Series) -> Series:
    """Append new data to a cached series, store the result in the cache and return it.

    If the chart shows a fixed time window, return the new data without caching it.
    """
    if not window.is_rolling:
        return new
    series = round_timestamps_down(new, window.step_ms)
    if cached is not None:
        series = concatenate_series(drop_points_before_time(cached, window.start_ms), series)
    _store_cache_entry((subject, window.step_ms, window.shift_ms), _CachedSeries(window, series, clock.now_ms()))
    return series


def _extract_series_for_object(many: SeriesByObject, row: int, names: Sequence[str]) -> Series:
    return Series(
        many.times_ms,
        {name: many.values[name][row] for name in names},
        many.step_ms,
        {name: many.low[name][row] for name in names},
        {name: many.high[name][row] for name in names},
        many.resolution_ms,
    )


def is_series_cheap_to_read(subject: ChartTarget, window: Window) -> bool:
    """Return whether a chart's data can be read without slowing down the page request."""
    if (window.end_ms - window.start_ms) <= AT_ONCE * max(window.step_ms, 5_000):
        return True
    _, cached = _get_read_start_and_cached_series(subject, window)
    return cached is not None


def drop_points_before_time(series: Series, start_ms: int) -> Series:
    """Return the series without the points before `start_ms`."""
    first = int(np.searchsorted(series.times_ms, start_ms))
    if first == 0:
        return series
    return series.select_points(slice(first, None))


def concatenate_series(older: Series, newer: Series) -> Series:
    """Join two series that have the same metrics. If they overlap in time, the points from `newer` are used."""
    if not len(newer.times_ms):
        return older
    keep = int(np.searchsorted(older.times_ms, newer.times_ms[0]))
    return Series(
        np.concatenate((older.times_ms[:keep], newer.times_ms)),
        {name: np.concatenate((values[:keep], newer.values[name])) for name, values in older.values.items()},
        newer.step_ms,
        {name: np.concatenate((values[:keep], newer.low[name])) for name, values in older.low.items()},
        {name: np.concatenate((values[:keep], newer.high[name])) for name, values in older.high.items()},
        max(older.resolution_ms, newer.resolution_ms),
    )


def clear_series_cache() -> None:
    with _lock:
        _cache.clear()


def _is_window_start_cached(cached: _CachedSeries, window: Window) -> bool:
    times = cached.series.times_ms
    return bool(cached.window.start_ms <= window.start_ms and len(times) and times[-1] >= window.start_ms)


def round_timestamps_down(series: Series, step_ms: int) -> Series:
    """Return the series with each timestamp rounded down to a multiple of `step_ms`.

    This keeps the newest point from moving sideways as new data arrives.
    """
    return replace(series, times_ms=series.times_ms // step_ms * step_ms)


def _get_cache_entry(key: _Key) -> _CachedSeries | None:
    with _lock:
        if key in _cache:
            _cache.move_to_end(key)
        return _cache.get(key)


def _store_cache_entry(key: _Key, cached: _CachedSeries) -> None:
    with _lock:
        _cache[key] = cached
        _cache.move_to_end(key)
        while len(_cache) > _MOST_CACHED:
            oldest = next(iter(_cache.values()))
            if len(_cache) <= _MOST_IN_USE and oldest.used_ms >= cached.used_ms - _IN_USE_MS:
                break
            _cache.popitem(last=False)
