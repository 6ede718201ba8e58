"""The chart beside a rule's form: one object's values with the threshold as a line to drag. Pure."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import groupby

import numpy as np
from numpy.typing import NDArray

from dashboard.charts.scale import ScaleLine

HEIGHT, WIDTH = 300, 1000
_TICKS = 5
# A peak that is so many times the threshold is cut off, so that the threshold can be seen.
_CUT = 5.0


@dataclass(frozen=True, slots=True)
class Band:
    """A time in which it would have fired, in percent of the width."""

    x: str
    width: str


@dataclass(frozen=True, slots=True)
class RuleChart:
    """The drawing, in a box of 1000 × 300. `cut` is a peak beyond the scale. `threshold` is the height of its line."""

    line: str
    area: str
    ticks: tuple[ScaleLine, ...]
    days: tuple[str, ...]
    bands: tuple[Band, ...]
    bottom: float
    top: float
    threshold: ScaleLine | None
    cut: str


def rule_chart(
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
    """Draw values over a time, with what would have fired (`spans`) behind them. NaN is a gap.

    `write` writes a value, `rounded` returns the next one that reads well.
    """
    finite = values[np.isfinite(values)]
    highest, lowest = (float(finite.max()), float(finite.min())) if len(finite) else (0.0, 0.0)
    bottom, top = _scale(lowest, highest, threshold, rounded)
    span = max(1, end_ms - start_ms)

    def y(value: float) -> float:
        return round(HEIGHT - HEIGHT * (min(max(value, bottom), top) - bottom) / (top - bottom), 1)

    line, area = _paths([(at - start_ms) / span * WIDTH for at in times_ms.tolist()], values.tolist(), y)
    steps = [bottom + (top - bottom) * place / _TICKS for place in range(_TICKS + 1)]
    return RuleChart(
        line=line,
        area=area,
        ticks=tuple(ScaleLine(y(value), write(value)) for value in steps),
        days=_days(start_ms, end_ms, zone),
        bands=tuple(_band(first, last, start_ms, span) for first, last in spans),
        bottom=bottom,
        top=top,
        threshold=None if threshold is None else ScaleLine(y(threshold), write(threshold)),
        cut=f"{write(highest)}, off the scale ↑" if highest > top else "",
    )


def _scale(
    lowest: float, highest: float, threshold: float | None, rounded: Callable[[float], float]
) -> tuple[float, float]:
    level = abs(threshold or 0.0)
    top = max(highest, level * 1.5, 1e-9 if level else 1.0)
    if level and highest > _CUT * level:
        top = _CUT * level
    least = min(lowest, threshold or 0.0, 0.0)
    # Steps of an equal, round size.
    step = rounded((top - least) / _TICKS)
    bottom = math.floor(least / step) * step if least < 0 else 0.0
    return bottom, bottom + step * _TICKS if bottom + step * _TICKS >= top else bottom + step * (_TICKS + 1)


def _paths(places: Sequence[float], values: Sequence[float], y: Callable[[float], float]) -> tuple[str, str]:
    """Return the SVG paths of the line and of the area under it. Both break at NaN."""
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


def _band(first_ms: int, last_ms: int, start_ms: int, span: int) -> Band:
    x = min(max(0.0, (first_ms - start_ms) / span * 100), 99.6)
    width = max(0.4, (last_ms - first_ms) / span * 100)
    return Band(f"{x:.2f}%", f"{min(width, 100 - x):.2f}%")


def _days(start_ms: int, end_ms: int, zone: dt.tzinfo) -> tuple[str, ...]:
    """Name some moments at equal distances, the first and the last among them."""
    short = end_ms - start_ms <= 2 * 86_400_000
    count = 7 if not short else 6
    moments = [start_ms + (end_ms - start_ms) * place // count for place in range(count + 1)]
    at = [dt.datetime.fromtimestamp(at_ms / 1000, zone) for at_ms in moments]
    clock = "%H:%M" if end_ms - start_ms >= count * 60_000 else "%H:%M:%S"
    return tuple(f"{moment:{clock}}" if short else f"{moment:%a} {moment.day}" for moment in at)
