"""Builds an SVG histogram that shows when messages were dead-lettered."""

import datetime as dt
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np
from django.utils import dateformat, timezone
from numpy.typing import NDArray

from brokers.core.text import formats

_MINUTE, _HOUR, _DAY = 60, 3600, 86_400
_STEPS: Final = {
    _MINUTE: "minute",
    5 * _MINUTE: "5 minutes",
    15 * _MINUTE: "15 minutes",
    _HOUR: "hour",
    6 * _HOUR: "6 hours",
    _DAY: "day",
    7 * _DAY: "week",
    30 * _DAY: "30 days",
    365 * _DAY: "year",
}
_MIN_BUCKETS, _MAX_BUCKETS = 30, 96
_MAX_FLAGS: Final = 12
# The share of the width that a flag's icon, its label, and one character of its detail need.
_ICON_WIDTH, _LABEL_WIDTH, _CHARACTER_WIDTH = 2.5, 10.0, 0.95

Times = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Bucket:
    """Failures in one interval. `came_back` messages failed again after a replay, and `removed` ones left the queue."""

    start_s: int
    failed: int
    came_back: int
    removed: int

    @property
    def total(self) -> int:
        return self.failed + self.came_back + self.removed


@dataclass(frozen=True, slots=True)
class EventMarker:
    """A marker for an event on the time axis. Its `label` and `detail` are dropped if there is no space for them."""

    at_s: int
    icon: str
    label: str
    detail: str
    x: float = 0
    tip: str = ""


@dataclass(frozen=True, slots=True)
class BarSegment:
    css: str
    x: float
    y: float
    height: float
    tip: str


@dataclass(frozen=True, slots=True)
class Histogram:
    step_s: int
    buckets: list[Bucket]

    @property
    def unit(self) -> str:
        return _STEPS[self.step_s]

    @property
    def start_s(self) -> int:
        return self.buckets[0].start_s

    @property
    def end_s(self) -> int:
        return self.buckets[-1].start_s + self.step_s

    @property
    def description(self) -> str:
        """The histogram's text alternative for screen readers."""
        peak = max(self.buckets, key=lambda bucket: bucket.total)
        return (
            f"Failures per {self.unit}. "
            f"The peak is {peak.total:,} at {formats.format_time_of_day(peak.start_s * 1000)}."
        )

    @property
    def bar_width(self) -> float:
        return round(76 / len(self.buckets), 2)

    @property
    def bars(self) -> list[BarSegment]:
        bars, top = [], self._compute_axis_max()
        for bucket in filter(lambda bucket: bucket.total, self.buckets):
            parts = (
                ("col--gone", bucket.removed, "removed"),
                ("", bucket.failed, "failed once"),
                ("col--back", bucket.came_back, "came back"),
            )
            counts = ", ".join(f"{count:,} {label}" for _, count, label in parts if count)
            tip, y = f"{formats.format_time_of_day(bucket.start_s * 1000)}: {counts}", 100.0
            for css, count, _ in parts:
                if count:
                    # A single failure stays visible next to thousands.
                    height = max(1.5, 100 * count / top)
                    y -= height
                    bars.append(
                        BarSegment(
                            css,
                            self._compute_x(bucket.start_s + 0.12 * self.step_s),
                            round(y, 1),
                            round(height, 1),
                            tip,
                        )
                    )
        return bars

    @property
    def y_ticks(self) -> list[tuple[int, str]]:
        return [(100 - 50 * half, formats.format_count(self._compute_axis_max() * half // 2)) for half in range(3)]

    @property
    def x_ticks(self) -> list[tuple[float, str]]:
        choices = (5, 10, 15, 20) if self.step_s == _MINUTE else (4, 6, 12, 24) if self.step_s <= _HOUR else (4, 8, 16)
        every = next((count for count in choices if len(self.buckets) / count <= 7), len(self.buckets) // 6)
        span = every * self.step_s
        pattern = "H:i" if self.end_s - self.start_s <= _DAY else "j M H:i" if span < _DAY else "j M"
        ticks = []
        for bucket in self.buckets[1:-1]:
            local = _to_local_time(bucket.start_s)
            if (bucket.start_s + _get_utc_offset_s(self.end_s)) // self.step_s % every == 0:
                ticks.append(
                    (self._compute_x(bucket.start_s), dateformat.format(local, "M Y" if span > 90 * _DAY else pattern))
                )
        return ticks

    def place_markers_on_time_axis(self, flags: Sequence[EventMarker]) -> list[EventMarker]:
        """Shorten the labels that would overlap. If there are too many markers, keep only the most recent ones."""
        inside = sorted((flag for flag in flags if self.start_s <= flag.at_s <= self.end_s), key=lambda one: -one.at_s)
        placed, limit = [], 102.0
        for flag in inside[:_MAX_FLAGS]:
            x = self._compute_x(flag.at_s)
            space = limit - x
            tip = f"{formats.format_time_of_day(flag.at_s * 1000)} {flag.label}: {flag.detail}"
            characters = int((space - _LABEL_WIDTH) / _CHARACTER_WIDTH)
            detail = flag.detail if len(flag.detail) <= characters else f"{flag.detail[: characters - 1]}…"
            label = flag.label if space >= _LABEL_WIDTH else ""
            placed.append(replace(flag, x=x, tip=tip, label=label, detail=detail if characters > 8 else ""))
            limit = x - _ICON_WIDTH / 2
        return placed[::-1]

    def _compute_axis_max(self) -> int:
        peak = max(2, *(bucket.total for bucket in self.buckets))
        magnitude = 10 ** int(math.log10(peak))
        return int(next(magnitude * factor for factor in (1, 2, 4, 6, 8, 10) if magnitude * factor >= peak))

    def _compute_x(self, at_s: float) -> float:
        return round(100 * (at_s - self.start_s) / (self.end_s - self.start_s), 2)


def build_histogram(failed: Times, came_back: Times, removed: Sequence[Sequence[int]], now_s: int) -> Histogram | None:
    """Build a histogram of when messages were dead-lettered, or return None if there are no messages.

    `came_back` has the times at which replayed messages failed again. `removed` has (time, count) pairs for messages
    that have left the queue.
    """
    pairs = np.array(removed, np.int64).reshape(-1, 2)
    # Headers can claim any time. Those in the future count as now.
    series = [np.minimum(times, now_s) for times in (failed, came_back, pairs[:, 0])]
    every = np.concatenate(series)
    if not len(every):
        return None
    first_s, last_s = int(every.min()), int(every.max())
    span = max(last_s - first_s, 20 * _MINUTE)
    # Include some time before the first failure and after the last, but not so much that it dwarfs the failures.
    start_s, end_s = first_s - span // 5, min(now_s, last_s + 2 * span)
    step = next((step for step in _STEPS if (end_s - start_s) / step < _MAX_BUCKETS - 2), max(_STEPS))
    end_s += 2 * step - (end_s + _get_utc_offset_s(end_s)) % step
    count = max(_MIN_BUCKETS, math.ceil((end_s - start_s) / step))
    start_s = end_s - count * step
    counts = [
        np.bincount((times - start_s) // step, weights, count).astype(int).tolist()
        for times, weights in zip(series, (None, None, pairs[:, 1]), strict=True)
    ]
    return Histogram(
        step, [Bucket(start_s + number * step, *row) for number, row in enumerate(zip(*counts, strict=True))]
    )


def _to_local_time(at_s: int) -> dt.datetime:
    return timezone.localtime(dt.datetime.fromtimestamp(at_s, dt.UTC))


def _get_utc_offset_s(at_s: int) -> int:
    return int((_to_local_time(at_s).utcoffset() or dt.timedelta()).total_seconds())
