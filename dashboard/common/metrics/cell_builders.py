"""Formats metrics for display on live-updating pages. Each displayed value is a `Cell`."""

import math

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.text import formats
from brokers.polling.state import Condition
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip, get_metric_last_read_time_ms
from dashboard.core.cells import Cell
from dashboard.core.sparkline import render_sparkline, render_sparklines, resample_to_minutes


def build_count_cell(value: float, why: str) -> Cell:
    """Format a whole number for live display. `why` is the explanation to show if the value is unknown."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.format_count(value), exact=formats.format_exact_count(value), zero=value == 0)


def build_rate_cell(value: float, why: str, *, unit: bool = True) -> Cell:
    """Format a per-second rate for live display. Pass `unit=False` if the column header already shows the unit."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(
        text=formats.format_rate(value),
        exact=formats.format_exact_rate(value),
        unit="/s" if unit else "",
        zero=value == 0,
    )


def build_unroutable_rate_cell(value: float, why: str, *, is_problem: bool) -> Cell:
    """Format a rate of unroutable messages for live display. It is a warning only if Problems lists it."""
    cell = build_rate_cell(value, why, unit=False)
    return msgspec.structs.replace(cell, state="warning") if is_problem and value > 0 else cell


def build_usage_cell(value: float | None, why: str, *, tone: str = "") -> Cell:
    """Format how much of a limit is used, as a bar with a percentage. `tone` is "warning", "critical" or empty."""
    if value is None:
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.format_percent(value), share=min(1.0, value), state=tone)


def build_percent_cell(value: float, why: str) -> Cell:
    """Format a fraction as a percentage for live display."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.format_percent(value), zero=value == 0)


def build_size_cell(value: float, why: str) -> Cell:
    """Format a size in bytes for live display."""
    if math.isnan(value):
        return Cell(text=formats.UNKNOWN, unknown=why)
    return Cell(text=formats.format_size(value), exact=formats.format_exact_size(value), zero=value == 0)


def build_total_rate_cell(facts: VisibleBrokerState, name: str, *, unit: bool = True) -> Cell:
    """Format a broker's total rate for live display. The rate is shown as unknown if the data is stale."""
    cell = build_rate_cell(
        facts.get_metric_total(name) if facts.has_fresh_data else math.nan,
        explain_why_total_is_unknown(facts, name),
        unit=unit,
    )
    return add_read_time_to_tooltip(cell, get_metric_last_read_time_ms(facts.snapshot, facts.kind, name))


def build_duration_cell(seconds: float, why: str) -> Cell:
    return (
        Cell(text=formats.UNKNOWN, unknown=why) if math.isnan(seconds) else Cell(text=formats.format_duration(seconds))
    )


def build_sparkline_cell(
    values: NDArray[np.float64],
    times_ms: NDArray[np.int64] | None = None,
    *,
    second: NDArray[np.float64] | None = None,
    floor: float = 0,
    area: bool = True,
) -> Cell:
    """Return a live-updating sparkline of the last hour.

    If `times_ms` is omitted, the values are assumed to be one minute apart. `floor` is the minimum value for the top of
    the y-axis.
    """
    if times_ms is not None:
        values = resample_to_minutes(times_ms, values)
        second = None if second is None else resample_to_minutes(times_ms, second)
    if second is None:
        return Cell(spark=render_sparklines(values[None], [floor], [area])[0])
    return Cell(spark=render_sparkline(values.tolist(), second=second.tolist(), floor=floor, area=area))


def explain_why_total_is_unknown(facts: VisibleBrokerState, name: str) -> str:
    """Return the reason why a broker-wide total is unknown, such as a node that did not respond."""
    reasons = facts.unknown if facts.has_fresh_data else {}
    return explain_why_metric_is_unknown(facts.kind, name, reasons) or explain_missing_data(facts)


def explain_missing_data(facts: VisibleBrokerState) -> str:
    if facts.condition is Condition.PAUSED:
        return f"Polling is paused for {facts.name}."
    if facts.condition is Condition.NEW:
        return f"Waiting for the first poll of {facts.name}."
    if facts.condition is Condition.UNREACHABLE:
        return f"{facts.name} has been unreachable since {formats.format_time_with_seconds(facts.failing_since_ms)}."
    if facts.outdated:
        return f"No new data from {facts.name} since {formats.format_time_with_seconds(facts.at_ms)}."
    return f"Waiting for data from {facts.name}."
