"""The chart of a replay's pace: messages a second over its whole run, as SVG. Pure."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Sequence
from dataclasses import dataclass

from dashboard import formats
from dashboard.charts.scale import ScaleLine

HEIGHT = 110
_WIDTH = 1000
_TICKS = 3


@dataclass(frozen=True, slots=True)
class PaceChart:
    """`path` is in a box of 1000 × 110. `limit` is the height of the rate that was asked for, None without one."""

    path: str
    ticks: tuple[ScaleLine, ...]
    times: tuple[str, ...]
    limit: ScaleLine | None
    last: ScaleLine


def pace_chart(
    values: Sequence[float], start_ms: int, end_ms: int, limit: float | None, zone: dt.tzinfo
) -> PaceChart | None:
    """Draw messages a second, oldest first and evenly spaced; None if there is too little to draw."""
    if len(values) < 2:
        return None
    top = _round_up(max(*values, limit or 0.0, 1.0))
    places = [index * _WIDTH / (len(values) - 1) for index in range(len(values))]
    path = "L".join(f"{place:.0f} {_y(value, top)}" for place, value in zip(places, values, strict=True))
    steps = [top * index / _TICKS for index in range(_TICKS + 1)]
    middle_ms = (start_ms + end_ms) // 2
    return PaceChart(
        path=f"M{path}",
        ticks=tuple(ScaleLine(_y(value, top), formats.count(value)) for value in steps),
        times=tuple(formats.clock(at_ms, zone, end_ms) for at_ms in (start_ms, middle_ms, end_ms)),
        limit=None if limit is None else ScaleLine(_y(limit, top), f"{limit:,.6g}"),
        last=ScaleLine(_y(values[-1], top), formats.rate(values[-1])),
    )


def _y(value: float, top: float) -> float:
    return round(HEIGHT - HEIGHT * min(value, top) / top, 1)


def _round_up(value: float) -> float:
    """Return the next number that divides by three and reads well: 3, 6, 15, 30, 60, 150…"""
    size = 10.0 ** math.floor(math.log10(value))
    return next(rounded for factor in (0.6, 1.5, 3, 6, 15) if (rounded := max(3.0, factor * size)) >= value)
