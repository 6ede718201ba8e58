"""Renders one or two lines as SVG sparkline paths in a 100 × 20 view box."""

from collections.abc import Sequence
from functools import lru_cache
from math import isfinite
from operator import itemgetter

import numpy as np
from numpy.typing import NDArray

from dashboard.core.cells import SparklinePaths

WIDTH = 100
HEIGHT = 20
# One point per minute, including both ends of the hour.
HOUR_POINTS = 61
# Space above the highest point, so that its stroke is not clipped.
HEADROOM = 1.5
# Values below this are drawn as zero.
_NOTHING = 1e-9
# Heights are rounded to a tenth of a unit, which is half a pixel at the largest size in use.
_STEPS = round((HEIGHT - HEADROOM) * 10)
# Marks an unknown value among scaled values.
_GAP = 255
_Y = tuple(f"{HEIGHT - step / 10:.1f}".removesuffix(".0") for step in range(_STEPS + 1))

Values = Sequence[float | None]


def render_sparkline(
    values: Values, second: Values | None = None, floor: float = 0, area: bool = True
) -> SparklinePaths:
    """Render a series of evenly spaced values, ordered from oldest to newest, as a sparkline.

    The line starts at the first known value, and has a gap for each unknown value after that. Negative values are drawn
    as zero.

    - `second`: the values of an optional second line.
    - `floor`: the value that the y-axis must at least reach, so that tiny values don't look large.
    """
    values, second = _trim_leading_missing_values(values, second)
    if len(values) == 1 and len(second or ()) <= 1:
        # Draw a single value as a flat line, because a lone dot at the edge looks like a bug.
        values, second = [*values] * 2, second and [*second] * 2
    finite = [value for value in values if value is not None and isfinite(value)]
    other = [value for value in second or () if value is not None and isfinite(value)]
    top = max(max(finite, default=0.0), max(other, default=0.0), floor)
    scale = _STEPS / top if top > _NOTHING else 0.0
    line, shape = _build_paths(values, scale, area=area) if finite else ("", "")
    line2 = _build_paths(second, scale, area=False)[0] if second is not None and other else ""
    last = values[-1] if finite else None
    dot = f"M{WIDTH} {_Y[_compute_y_position(last, scale)]}h.01" if last is not None and isfinite(last) else ""
    return SparklinePaths(line=line, area=shape, dot=dot, line2=line2)


def render_sparklines(
    values: NDArray[np.float64], floors: Sequence[float], areas: Sequence[bool]
) -> list[SparklinePaths]:
    """Render each row of a matrix as `render_sparkline` does, with its own `floor` and `area`, but much faster."""
    is_known = np.isfinite(values)
    heights = np.where(is_known & (values > 0), values, 0)
    top = np.maximum(heights.max(axis=1, initial=0), floors)[:, None]
    steps = (heights * (_STEPS / np.where(top > _NOTHING, top, np.inf)) + 0.5).astype(np.uint8)
    steps[~is_known] = _GAP
    data, length = steps.tobytes(), values.shape[1]
    return [_render_steps(data[row * length : (row + 1) * length], area) for row, area in enumerate(areas)]


@lru_cache(maxsize=512)
def _render_steps(steps: bytes, area: bool) -> SparklinePaths:
    """Render scaled values. Results are cached, because most queues are idle and have the same flat line."""
    steps = steps.lstrip(bytes([_GAP]))
    if len(steps) < 2 or _GAP in steps:
        return render_sparkline([None if step == _GAP else step for step in steps], floor=_STEPS, area=area)
    parts = list(_build_path_template(len(steps)))
    parts[1::2] = itemgetter(*steps)(_Y)
    line = "".join(parts)
    return SparklinePaths(line, f"{line}L{WIDTH} {HEIGHT}L0 {HEIGHT}Z" if area else "", f"M{WIDTH} {parts[-1]}h.01")


@lru_cache(maxsize=64)
def _build_path_template(number: int) -> tuple[str, ...]:
    """Return the parts of a line's path, with an empty string in the place of each y coordinate."""
    return ("M0 ", "", *(part for place in _compute_x_positions(number)[1:] for part in (f"L{place} ", "")))


def resample_to_minutes(times_ms: NDArray[np.int64], values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Resample the last hour of a series, or of each row of a matrix, to one value per minute.

    The last sample in each minute is used. A minute without samples is NaN. `times_ms` must be sorted.
    """
    hour = np.full((*values.shape[:-1], HOUR_POINTS), np.nan)
    if len(times_ms):
        minutes = times_ms // 60_000
        places = HOUR_POINTS - 1 - (minutes[-1] - minutes)
        inside = places >= 0
        hour[..., places[inside]] = values[..., inside]
    return hour


def _trim_leading_missing_values(values: Values, second: Values | None) -> tuple[Values, Values | None]:
    """Trim the start of two series up to the first point at which either has a known value."""
    unknown = min(_count_leading_missing_values(line) - len(line) for line in (values, second) if line is not None)
    keep = -unknown
    return values[max(0, len(values) - keep) :], second if second is None else second[max(0, len(second) - keep) :]


def _count_leading_missing_values(values: Values) -> int:
    return next((place for place, value in enumerate(values) if value is not None and isfinite(value)), len(values))


def _build_paths(values: Values, scale: float, *, area: bool) -> tuple[str, str]:
    """Return the SVG paths for a line and for the area below it. Unknown values leave gaps."""
    places = _compute_x_positions(len(values))
    line: list[str] = []
    filled: list[str] = []
    run: list[str] = []
    begin = ""
    for place, value in zip(places, values, strict=True):
        if value is None or not isfinite(value):
            if run:
                _append_subpath(line, filled, run, begin)
                run = []
            continue
        if not run:
            begin = place
        run.append(f"{place} {_Y[_compute_y_position(value, scale)]}")
    if run:
        _append_subpath(line, filled, run, begin)
    return "".join(line), "".join(filled) if area else ""


def _append_subpath(line: list[str], filled: list[str], run: list[str], begin: str) -> None:
    path = f"M{'L'.join(run)}"
    if len(run) == 1:
        line.append(f"{path}h.01")
        return
    line.append(path)
    last = run[-1].split(" ", 1)[0]
    filled.append(f"{path}L{last} {HEIGHT}L{begin} {HEIGHT}Z")


def _compute_y_position(value: float, scale: float) -> int:
    step = value * scale
    return 0 if step <= 0 else _STEPS if step >= _STEPS else int(step + 0.5)


@lru_cache(maxsize=256)
def _compute_x_positions(number: int) -> tuple[str, ...]:
    """Return the x coordinates of `number` evenly spaced points. The last point is at the right edge."""
    if number == 1:
        return (str(WIDTH),)
    return tuple(f"{index * WIDTH / (number - 1):.1f}".removesuffix(".0") for index in range(number))
