"""Converts series to JSON chart points, rounding values and replacing NaN with None."""

from __future__ import annotations

import math
from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from brokers.clock import DAY_MS, HOUR_MS
from brokers.series.read import Series
from dashboard import formats
from dashboard.cells import ChartPoints
from dashboard.charts.figures import ChartDefinition


def build_chart_points(series: Series, figure: ChartDefinition) -> ChartPoints:
    """Return a chart's data points.

    If a line has a min-max band around it, the band's lower and upper values are included.
    """
    values: dict[str, list[float | None]] = {}
    for trace in figure.traces:
        if trace.metric in series.values:
            values[trace.metric] = to_json_values(series.values[trace.metric])
            if trace.band:
                values |= {
                    f"{trace.metric}:{part}": to_json_values(column)
                    for part, column in get_min_max_band(series, trace.metric)
                }
    return ChartPoints(times=series.times_ms.tolist(), values=values)


def get_min_max_band(series: Series, metric: str) -> list[tuple[str, NDArray[np.float64]]]:
    """Return a metric's minimum and maximum values over time, for drawing a band around its line.

    Return an empty list if the minimum equals the maximum at every point.
    """
    low, high = series.low.get(metric), series.high.get(metric)
    if low is None or high is None or bool(np.all((low == high) | ~np.isfinite(low) | ~np.isfinite(high))):
        return []
    return [("low", low), ("high", high)]


def describe_resolution(step_ms: int, resolution_ms: int, cadence_ms: int) -> str:
    """Describe a chart's resolution, such as `one point per poll, every 5 s`."""
    span_ms = max(step_ms, resolution_ms)
    if not resolution_ms and step_ms <= cadence_ms:
        return f"one point per poll, every {formats.format_duration(cadence_ms / 1000)}"
    return f"{_format_interval(span_ms)} averages, with minimum and maximum"


def _format_interval(span_ms: int) -> str:
    for unit_ms, word in ((DAY_MS, "day"), (HOUR_MS, "hour"), (60_000, "minute"), (1_000, "second")):
        if span_ms >= unit_ms and span_ms % unit_ms == 0:
            return f"{span_ms // unit_ms}-{word}"
    return formats.format_duration(span_ms / 1000)


def build_points_by_chart(series: Series, figures: Iterable[ChartDefinition]) -> dict[str, ChartPoints]:
    """Return the data points of each chart, by chart key."""
    return {figure.key: build_chart_points(series, figure) for figure in figures}


def to_json_values(values: NDArray[np.float64]) -> list[float | None]:
    """Convert an array to a list of rounded numbers for JSON.

    NaN and infinity become None, and whole numbers become integers. Other values are rounded to three decimal places,
    or to three significant digits if they are below 0.1.
    """
    # Queue depths are whole numbers and need no rounding.
    is_whole = (values == np.rint(values)) & (np.abs(values) < 2**53)
    numbers: list[float | None] = np.where(is_whole, values, 0).astype(np.int64).tolist()
    for index, value in zip(np.flatnonzero(~is_whole).tolist(), values[~is_whole].tolist(), strict=True):
        numbers[index] = _round_value(value)
    return numbers


def _round_value(value: float) -> float | None:
    if not math.isfinite(value):
        return None
    if value == int(value):
        return int(value)
    # One message per hour is 0.0003/s, which must not round to zero.
    return round(value, 3) if abs(value) >= 0.1 else float(f"{value:.3g}")
