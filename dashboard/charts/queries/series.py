"""Reads and caches chart series, so that a live chart only has to read new data.

Without the cache, each update of a one-hour chart would open 720 snapshots, which takes about 0.3 s for a broker with
10,000 queues. With the cache, an update opens about a dozen. An LRU cache of one size would either evict series that
are in use, or keep up to 500 MB of unused ones. See `test_cache_temporarily_grows_to_keep_recently_used_entries`.

The cache is shared by all users and doesn't check permissions, so callers must request only objects that the user may
see.
"""

import threading
from collections import OrderedDict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from brokers.core import clock
from brokers.metrics.read import read_metrics, read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import Series
from dashboard.charts.queries.packed_series import PackedSeries, pack_series
from dashboard.core.batch import get_batch_cache, is_large_batch, run_query_once_per_batch
from dashboard.core.time_range.window import Window

# A series of 720 points and 7 metrics takes 45 to 125 kB. Series in use are cached up to the higher limit.
_MOST_CACHED, _MOST_IN_USE = 128, 4_096
# A series is in use if it was requested within two of the longest default poll intervals.
_IN_USE_MS = 120_000
# Ranges with up to this many points are read during the page request. The browser fetches longer ones separately.
AT_ONCE = 200
# Read this far past the end of the window, because the clocks of two processes may differ slightly.
_CLOCKS_MS = 1_000
# One poll barely moves a point this long, and updating the point reads all of its polls again.
_LONG_STEP_MS, _LONG_STEP_REUSE_MS = 600_000, 60_000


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
    series: PackedSeries
    used_ms: int


# The subject, the step and the window's shift into the past.
_Key = tuple[ChartTarget, int, int]
_cache: OrderedDict[_Key, _CachedSeries] = OrderedDict()
_lock = threading.Lock()


def read_chart_series(subject: ChartTarget, window: Window) -> Series:
    """Return a chart's series for a time window, reading only the part that is not cached."""
    if not window.is_rolling:
        return _read_sum(subject, window.start_ms, window)
    return read_many_series([subject], window)[0]


def read_series_with_rounded_timestamps(subject: ChartTarget, window: Window) -> Series:
    """Return a chart's series with its timestamps rounded down to multiples of the window's step.

    A larger step is used if the history for that window is only stored at a lower resolution.
    """
    series = read_chart_series(subject, window.rounded_window)
    if window.is_rolling:
        return series
    if series.resolution_ms > window.step_ms:
        return read_series_with_rounded_timestamps(subject, replace(window, step_ms=series.resolution_ms))
    drawn = round_timestamps_down(series, window.step_ms)
    # The read extends slightly past the end of the window.
    return drawn.select_points(slice(int(np.searchsorted(drawn.times_ms, window.end_ms, "right"))))


def read_many_series(subjects: Sequence[ChartTarget], window: Window) -> list[Series]:
    """Return a series for each subject, in order. Objects of the same broker and kind are read together."""
    current: dict[Hashable, _CachedSeries] = get_batch_cache(("series", window))
    if missing := [subject for subject in subjects if subject not in current]:
        if window.is_rolling and is_large_batch():
            for broker_id in {subject.broker_id for subject in missing}:
                run_query_once_per_batch(
                    ("series in use", broker_id, window), partial(_extend_series_in_use, broker_id, window, current)
                )
        current.update(_read_new_points([subject for subject in missing if subject not in current], window))
    now_ms, result = clock.now_ms(), []
    for subject in subjects:
        entry = current[subject]
        if window.is_rolling:
            entry.used_ms = now_ms
            _store_cache_entry((subject, window.step_ms, window.shift_ms), entry)
        result.append(entry.series.unpack(subject.metrics))
    return result


def _extend_series_in_use(broker_id: int, window: Window, current: dict[Hashable, _CachedSeries]) -> None:
    """Add the series that were recently charted with the same range to `current`. Reading them together is faster."""
    used_since_ms = clock.now_ms() - _IN_USE_MS
    with _lock:
        subjects = [
            subject
            for (subject, step_ms, shift_ms), entry in _cache.items()
            if (step_ms, shift_ms, subject.broker_id, len(subject.slots))
            == (window.step_ms, window.shift_ms, broker_id, 1)
            and entry.used_ms >= used_since_ms
            and entry.window.range == window.range
            and _is_window_start_cached(entry, window)
        ]
    for subject, entry in _read_new_points(subjects, window):
        current[subject] = entry
        with _lock:
            # Keep the time of last use. Otherwise a series would stay in use for as long as any other does.
            if old := _cache.get(key := (subject, window.step_ms, window.shift_ms)):
                entry.used_ms, _cache[key] = old.used_ms, entry


def _read_new_points(subjects: Sequence[ChartTarget], window: Window) -> Iterator[tuple[ChartTarget, _CachedSeries]]:
    """Yield each subject's whole series, reading only the part that is not cached."""
    round_ms = window.step_ms if window.is_rolling else 1

    def extend(cached: PackedSeries | None, new: PackedSeries) -> _CachedSeries:
        return _CachedSeries(window, cached.join(new, window.start_ms) if cached else new, 0)

    groups: dict[tuple[int, Kind, int], dict[ChartTarget, PackedSeries | None]] = {}
    for subject in subjects:
        entry = (
            _get_cache_entry((subject, window.step_ms, window.shift_ms)) if window.step_ms >= _LONG_STEP_MS else None
        )
        if entry is not None and _is_recent_enough(entry.window, window):
            yield subject, entry
            continue
        start_ms, cached = _get_read_start_and_cached_series(subject, window)
        if len(subject.slots) == 1:
            groups.setdefault((subject.broker_id, subject.kind, start_ms), {})[subject] = cached
        else:
            yield (
                subject,
                extend(cached, pack_series(_read_sum(subject, start_ms, window), subject.metrics, round_ms)[0]),
            )
    for (broker_id, kind, start_ms), group in groups.items():
        slots = sorted({subject.slots[0] for subject in group})
        selections = {subject.metrics for subject in group}
        names = sorted({name for metrics in selections for name in metrics})
        end_ms = window.end_ms + _CLOCKS_MS
        many = read_metrics_by_object(broker_id, kind, slots, names, start_ms, end_ms, step_ms=window.step_ms)
        packed = {
            metrics: dict(zip(slots, pack_series(many, metrics, round_ms), strict=True)) for metrics in selections
        }
        for subject, cached in group.items():
            yield subject, extend(cached, packed[subject.metrics][subject.slots[0]])


def _is_recent_enough(cached: Window, window: Window) -> bool:
    same_points = (cached.range, cached.start_ms) == (window.range, window.start_ms)
    return same_points and 0 <= window.end_ms - cached.end_ms < _LONG_STEP_REUSE_MS


def _read_sum(subject: ChartTarget, start_ms: int, window: Window) -> Series:
    end_ms = window.end_ms + _CLOCKS_MS
    return read_metrics(
        subject.broker_id, subject.kind, subject.slots, subject.metrics, start_ms, end_ms, step_ms=window.step_ms
    )


def _get_read_start_and_cached_series(subject: ChartTarget, window: Window) -> tuple[int, PackedSeries | None]:
    """Return the time from which to read new data, and the cached series if there is one."""
    cached = _get_cache_entry((subject, window.step_ms, window.shift_ms)) if window.is_rolling else None
    if cached is None or not _is_window_start_cached(cached, window):
        return window.start_ms, None
    # Read the last step again, because it may have been incomplete.
    again = int(cached.series.times_ms[-1]) // window.step_ms * window.step_ms
    return max(again, window.start_ms), cached.series


def is_series_cheap_to_read(subject: ChartTarget, window: Window) -> bool:
    """Return whether a chart's data can be read without slowing down the page request."""
    if (window.end_ms - window.start_ms) <= AT_ONCE * max(window.step_ms, 5_000):
        return True
    _, cached = _get_read_start_and_cached_series(subject, window)
    return cached is not None


def clear_series_cache() -> None:
    with _lock:
        _cache.clear()


def _is_window_start_cached(cached: _CachedSeries, window: Window) -> bool:
    times = cached.series.times_ms
    return bool(cached.window.start_ms <= window.start_ms and len(times) and times[-1] >= window.start_ms)


def round_timestamps_down(series: Series, step_ms: int) -> Series:
    """Rounding keeps the newest point from moving sideways as new data arrives."""
    return replace(series, times_ms=series.times_ms // step_ms * step_ms)


def _get_cache_entry(key: _Key) -> _CachedSeries | None:
    with _lock:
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
