"""Sparklines: an hour of one or two lines as SVG path data in a view box of 100 × 20. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from math import isfinite

import numpy as np
from numpy.typing import NDArray

from dashboard.cells import Spark

WIDTH = 100
HEIGHT = 20
# A point a minute, both ends of the hour.
HOUR_POINTS = 61
# The highest point stays below the upper edge by this much, so that its stroke is not cut.
HEADROOM = 1.5
# Lower than any rate that can be counted: drawn as zero.
_NOTHING = 1e-9
# Heights are drawn to a tenth of a unit: half a pixel at the largest size that pages use.
_STEPS = round((HEIGHT - HEADROOM) * 10)
_Y = tuple(f"{HEIGHT - step / 10:.1f}".removesuffix(".0") for step in range(_STEPS + 1))

Values = Sequence[float | None]


def sparkline(values: Values, second: Values | None = None, floor: float = 0, area: bool = True) -> Spark:
    """Draw values, oldest first, evenly spaced, None (or what is not finite) for *unknown*: the line breaks there.

    It begins with the first known one, so that ten minutes of history take the whole width.
    Zero is the lower edge; the highest value of both lines, but at least `floor`, is the upper one, so that a few
    jittering messages do not look like an incident. `second` shares the scale; its newest value stands at the same
    place, however many it has. The dot marks the last point, where that is known. Negative values are drawn as zero.
    """
    values, second = _trimmed(values, second)
    if len(values) == 1 and len(second or ()) <= 1:
        # The first reading is a level line: a dot at the edge would look like a fault.
        values, second = [*values] * 2, second and [*second] * 2
    finite = [value for value in values if value is not None and isfinite(value)]
    other = [value for value in second or () if value is not None and isfinite(value)]
    top = max(max(finite, default=0.0), max(other, default=0.0), floor)
    scale = _STEPS / top if top > _NOTHING else 0.0
    line, shape = _paths(values, scale, area=area) if finite else ("", "")
    line2 = _paths(second, scale, area=False)[0] if second is not None and other else ""
    last = values[-1] if finite else None
    dot = f"M{WIDTH} {_Y[_step(last, scale)]}h.01" if last is not None and isfinite(last) else ""
    return Spark(line=line, area=shape, dot=dot, line2=line2)


def over_an_hour(times_ms: NDArray[np.int64], values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Put values at ascending times (Unix ms) into an hour of minutes that ends with the last of them.

    The last value of a minute stands for it; a minute that has none is NaN, so that a history of four minutes takes
    four sixtieths of the width, as the label *1 h* says.
    """
    hour = np.full(HOUR_POINTS, np.nan)
    if len(times_ms):
        minutes = times_ms // 60_000
        places = HOUR_POINTS - 1 - (minutes[-1] - minutes)
        inside = places >= 0
        hour[places[inside]] = values[inside]
    return hour


def _trimmed(values: Values, second: Values | None) -> tuple[Values, Values | None]:
    """Leave out what is before the first known value of two lines that end together."""
    unknown = min(_leading_unknown(line) - len(line) for line in (values, second) if line is not None)
    keep = -unknown
    return values[max(0, len(values) - keep) :], second if second is None else second[max(0, len(second) - keep) :]


def _leading_unknown(values: Values) -> int:
    """Count the unknown values before the first known one."""
    return next((place for place, value in enumerate(values) if value is not None and isfinite(value)), len(values))


def _paths(values: Values, scale: float, *, area: bool) -> tuple[str, str]:
    """Return the line's and the area's path data: a sub-path for each run of known values."""
    places = _places(len(values))
    line: list[str] = []
    filled: list[str] = []
    run: list[str] = []
    begin = ""
    for place, value in zip(places, values, strict=True):
        if value is None or not isfinite(value):
            if run:
                _end(line, filled, run, begin)
                run = []
            continue
        if not run:
            begin = place
        run.append(f"{place} {_Y[_step(value, scale)]}")
    if run:
        _end(line, filled, run, begin)
    return "".join(line), "".join(filled) if area else ""


def _end(line: list[str], filled: list[str], run: list[str], begin: str) -> None:
    """Close a run. One value alone becomes a point: a line that goes nowhere is drawn by its round end."""
    path = f"M{'L'.join(run)}"
    if len(run) == 1:
        line.append(f"{path}h.01")
        return
    line.append(path)
    last = run[-1].split(" ", 1)[0]
    filled.append(f"{path}L{last} {HEIGHT}L{begin} {HEIGHT}Z")


def _step(value: float, scale: float) -> int:
    step = value * scale
    return 0 if step <= 0 else _STEPS if step >= _STEPS else int(step + 0.5)


@lru_cache(maxsize=256)
def _places(number: int) -> tuple[str, ...]:
    """Return where `number` evenly spaced points stand; the newest is at the right edge."""
    if number == 1:
        return (str(WIDTH),)
    return tuple(f"{index * WIDTH / (number - 1):.1f}".removesuffix(".0") for index in range(number))
