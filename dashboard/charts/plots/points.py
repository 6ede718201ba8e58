"""Selects a chart's points from a series, and describes their resolution."""

from collections.abc import Iterable

import numpy as np
from numpy.typing import NDArray

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.core.text import formats
from brokers.metrics.series.read import Series
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.core.cells import ChartPoints


def build_chart_points(series: Series, figure: ChartDefinition) -> ChartPoints:
    """Return a chart's data points, with the lower and upper values of the lines that have a min-max band."""
    values: dict[str, NDArray[np.float64]] = {}
    for trace in figure.traces:
        if trace.metric in series.values:
            values[trace.metric] = series.values[trace.metric]
            if trace.band:
                values |= {f"{trace.metric}:{part}": column for part, column in get_min_max_band(series, trace.metric)}
    return ChartPoints(times=series.times_ms, values=values)


def get_min_max_band(series: Series, metric: str) -> list[tuple[str, NDArray[np.float64]]]:
    """Return a metric's minimum and maximum over time, or an empty list if they are equal at every point."""
    low, high = series.low.get(metric), series.high.get(metric)
    if (
        low is None
        or high is None
        or low is high
        or bool(np.all((low == high) | ~np.isfinite(low) | ~np.isfinite(high)))
    ):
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
