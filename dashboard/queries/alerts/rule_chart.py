"""The chart next to the rule form, which shows one object's values and a draggable threshold."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import groupby

import numpy as np
from numpy.typing import NDArray

from brokers.clock import DAY_MS
from dashboard.charts.scale import ScaleLine

HEIGHT, WIDTH = 300, 1000
_TICKS = 5
# Peaks above this multiple of the threshold are clipped, so that the threshold stays visible.
_CUT = 5.0


@dataclass(frozen=True, slots=True)
class ShadedPeriod:
    """A shaded period in which the rule would have fired.

    Its position and width are percentages of the chart's width.
    """

    x: str
    width: str


@dataclass(frozen=True, slots=True)
class RuleChart:
    """The data for drawing an alert rule's chart as a 1000 × 300 SVG.

    `cut` is a label that states the highest value if it is off the scale, and is empty otherwise.
    """

    line: str
    area: str
    ticks: tuple[ScaleLine, ...]
    days: tuple[str, ...]
    bands: tuple[ShadedPeriod, ...]
    bottom: float
    top: float
    threshold: ScaleLine | None
    cut: str


def build_rule_chart(
    times_ms: NDArray[np.int64],
    values: NDArray[np.float64],
    spans: Sequence[tuple[int, int]],
    start_ms: int,
    end_ms: int,
    threshold: float | None,
    write: Callable[[float], str],
    rounded: Callable[[float], float],
    zone: dt.tzinfo,
) -> RuleChart:
    """Build a line chart of a metric, shading the periods in which the alert rule would have fired.

    `spans` holds the start and end time of each of these periods. NaN values leave a gap in the line.
    """
    finite = values[np.isfinite(values)]
    highest, lowest = (float(finite.max()), float(finite.min())) if len(finite) else (0.0, 0.0)
    median = float(np.median(finite)) if len(finite) else 0.0
    bottom, top = _compute_axis_range(lowest, median, highest, threshold, rounded)
    span = max(1, end_ms - start_ms)

    def compute_y(value: float) -> float:
        return round(HEIGHT - HEIGHT * (min(max(value, bottom), top) - bottom) / (top - bottom), 1)

    line, area = _build_line_and_area_paths(
        [(at - start_ms) / span * WIDTH for at in times_ms.tolist()], values.tolist(), compute_y
    )
    steps = [bottom + (top - bottom) * place / _TICKS for place in range(_TICKS + 1)]
    return RuleChart(
        line=line,
        area=area,
        ticks=tuple(ScaleLine(compute_y(value), write(value)) for value in steps),
        days=_format_time_labels(start_ms, end_ms, zone),
        bands=tuple(_build_shaded_period(first, last, start_ms, span) for first, last in spans),
        bottom=bottom,
        top=top,
        threshold=None if threshold is None else ScaleLine(compute_y(threshold), write(threshold)),
        cut=f"{write(highest)}, off the scale ↑" if highest > top else "",
    )


def _compute_axis_range(
    lowest: float, median: float, highest: float, threshold: float | None, rounded: Callable[[float], float]
) -> tuple[float, float]:
    level = abs(threshold or 0.0)
    top = max(highest, level * 1.5, 1e-9 if level else 1.0)
    if level and highest > _CUT * level:
        # Clip only the peaks. For a "below" rule, all normal values are far above the threshold.
        top = min(highest, max(_CUT * level, 2 * median))
    least = min(lowest, threshold or 0.0, 0.0)
    # Use equal, round steps.
    step = rounded((top - least) / _TICKS)
    bottom = math.floor(least / step) * step if least < 0 else 0.0
    return bottom, bottom + step * _TICKS if bottom + step * _TICKS >= top else bottom + step * (_TICKS + 1)


def _build_line_and_area_paths(
    places: Sequence[float], values: Sequence[float], y: Callable[[float], float]
) -> tuple[str, str]:
    line = area = ""
    for is_gap, points in groupby(zip(places, values, strict=True), key=lambda point: math.isnan(point[1])):
        if is_gap:
            continue
        run = list(points)
        path = "M" + "L".join(f"{place:.1f} {y(value)}" for place, value in run)
        line += path if len(run) > 1 else f"{path}h.01"
        if len(run) > 1:
            area += f"{path}L{run[-1][0]:.1f} {HEIGHT}L{run[0][0]:.1f} {HEIGHT}Z"
    return line, area


def _build_shaded_period(first_ms: int, last_ms: int, start_ms: int, span: int) -> ShadedPeriod:
    x = min(max(0.0, (first_ms - start_ms) / span * 100), 99.6)
    width = max(0.4, (last_ms - first_ms) / span * 100)
    return ShadedPeriod(f"{x:.2f}%", f"{min(width, 100 - x):.2f}%")


def _format_time_labels(start_ms: int, end_ms: int, zone: dt.tzinfo) -> tuple[str, ...]:
    """Return evenly spaced labels for the time axis, including both ends."""
    short = end_ms - start_ms <= 2 * DAY_MS
    count = 7 if not short else 6
    moments = [start_ms + (end_ms - start_ms) * place // count for place in range(count + 1)]
    at = [dt.datetime.fromtimestamp(at_ms / 1000, zone) for at_ms in moments]
    time_format = "%H:%M" if end_ms - start_ms >= count * 60_000 else "%H:%M:%S"
    return tuple(f"{moment:{time_format}}" if short else f"{moment:%a} {moment.day}" for moment in at)
