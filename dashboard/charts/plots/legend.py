"""Builds a chart's legend as it is first shown. static/js/charts/legend.js keeps the values current."""

import math
from collections.abc import Callable
from functools import partial

from brokers.core.text import formats
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace
from dashboard.core.cells import ChartPoints
from dashboard.core.lag_accuracy import format_lag_with_accuracy

_FORMATS: dict[Axis | None, Callable[[float], str]] = {
    Axis.STOCK: formats.format_count,
    Axis.FLOW: formats.format_per_second,
    Axis.BYTES: formats.format_size,
    Axis.SECONDS: formats.format_lag,
    Axis.SHARE: formats.format_percent,
}


def format_axis_value(axis: Axis, value: float) -> str:
    """Format a quantity as the legend does."""
    return _FORMATS.get(axis, formats.format_count)(value)


def build_legend_rows(figure: ChartDefinition, points: ChartPoints | None) -> list[tuple[Trace, str]]:
    """Return each line with its latest value. The value is "" if it is left to the browser."""
    values, rows = points.columns if points else {}, []
    for trace in figure.traces:
        column = values.get(f"{trace.metric}:latest", values.get(trace.metric))
        latest = float(column[-1]) if column is not None and len(column) else math.nan
        write = _FORMATS.get(figure.right if trace.right else figure.axis)
        if (source := values.get(f"{trace.metric}:source")) is not None:
            write = partial(format_lag_with_accuracy, source=float(source[-1]))
        rows.append((trace, write(latest) if write and math.isfinite(latest) else ""))
    return rows


def choose_legend_width(figure: ChartDefinition) -> str:
    """Return the size of the legend's columns. They depend only on the names, so changing values move nothing."""
    longest = max((len(trace.name) + 4 * bool(trace.url) for trace in figure.traces), default=0)
    return "s" if longest <= 11 else "m" if longest <= 26 else "l"
