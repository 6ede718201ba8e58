"""Chooses which resolution to read for each part of a time range."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from brokers.metrics.series.levels import Level


@dataclass(frozen=True, slots=True)
class TimeRangeWithResolution:
    """A time range [start_ms, end_ms) and the resolution at which its history is read."""

    level: Level
    start_ms: int
    end_ms: int


_Interval = tuple[int, int]


def choose_resolution_per_subrange(
    load_windows: Callable[[Level, int, int], Sequence[_Interval]], start_ms: int, end_ms: int, wish: Level
) -> list[TimeRangeWithResolution]:
    """Split a time range into subranges, and choose the resolution at which to read each one.

    Each subrange uses the preferred resolution, `wish`, if history is stored at that resolution. The fallbacks, in
    order, are finer resolutions, coarser resolutions and uncompacted snapshots.

    `load_windows(level, start, end)` must return the sorted time ranges for which history is stored at `level`.
    """
    rest: list[_Interval] = [(start_ms, end_ms)]
    stretches: list[TimeRangeWithResolution] = []
    finer = [level for level in reversed(Level) if level <= wish]
    coarser = [level for level in Level if level > wish]
    for level in (*finer, *coarser):
        # The first uncovered part is often the time before the history starts, far from the others.
        ranges = [(part[0][0], part[-1][1]) for part in (rest[:1], rest[1:]) if part]
        windows = sorted({window for from_ms, until_ms in ranges for window in load_windows(level, from_ms, until_ms)})
        for run in _merge_adjacent_ranges([TimeRangeWithResolution(level, *window) for window in windows]):
            taken, rest = _split_ranges_at_window_bounds(rest, (run.start_ms, run.end_ms))
            stretches.extend(TimeRangeWithResolution(level, *part) for part in taken)
    stretches.extend(TimeRangeWithResolution(Level.RAW, *part) for part in rest)
    return _merge_adjacent_ranges(sorted(stretches, key=lambda stretch: stretch.start_ms))


def _split_ranges_at_window_bounds(
    rest: Sequence[_Interval], window: _Interval
) -> tuple[list[_Interval], list[_Interval]]:
    """Split time ranges at the boundaries of `window`. Return the pieces inside it and those outside."""
    taken, left = [], []
    for start, end in rest:
        low, high = max(start, window[0]), min(end, window[1])
        if low >= high:
            left.append((start, end))
            continue
        taken.append((low, high))
        left += [(begin, finish) for begin, finish in ((start, low), (high, end)) if begin < finish]
    return taken, left


def _merge_adjacent_ranges(stretches: Sequence[TimeRangeWithResolution]) -> list[TimeRangeWithResolution]:
    joined: list[TimeRangeWithResolution] = []
    for stretch in stretches:
        if joined and joined[-1].level is stretch.level and joined[-1].end_ms == stretch.start_ms:
            stretch = TimeRangeWithResolution(stretch.level, joined.pop().start_ms, stretch.end_ms)  # noqa: PLW2901
        joined.append(stretch)
    return joined
