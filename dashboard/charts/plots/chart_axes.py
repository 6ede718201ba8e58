"""Assigns axes and colors to the series of a multi-series chart."""

from collections.abc import Sequence
from dataclasses import dataclass

from django.utils.text import get_text_list

from dashboard.charts.plots.chart_metrics import MetricStyle
from dashboard.charts.plots.figures import Axis, ChartDefinition, Trace, get_series_color

KEY = "explore"
_FLOORS = {Axis.STOCK: 4, Axis.BYTES: 1024, Axis.SHARE: 0.1}


@dataclass(frozen=True, slots=True)
class ChartLine:
    """One line in a chart, with its key (`s0`, `s1`, …), display name and metric."""

    key: str
    name: str
    measure: MetricStyle


def build_chart_definition(lines: Sequence[ChartLine], *, then: str = "") -> ChartDefinition:
    """Build a chart with one y-axis for each unit that its lines use.

    A chart has at most two y-axes, so lines that would need a third are omitted. If the chart is compared with an
    earlier period, `then` is that period's label, such as "yesterday".
    """
    units = list_units(lines)[:2]
    by_unit = {line.measure.unit: line.measure for line in reversed(lines)}
    left = by_unit[units[0]] if units else None
    right = by_unit[units[1]] if len(units) > 1 else None
    traces = tuple(
        Trace(
            line.key,
            line.name,
            get_series_color(number),
            steps=line.measure.steps,
            right=right is not None and line.measure.unit == right.unit,
            band=True,
            then=f"{line.name}, {then}" if then else "",
            missing=line.measure.missing,
        )
        for number, line in enumerate(lines)
        if line.measure.unit in units
    )
    return ChartDefinition(
        KEY,
        "Chart",
        " · ".join(units),
        left.axis if left else Axis.STOCK,
        traces,
        floor=get_axis_floor(left.axis) if left else 1,
        tall=True,
        right=right.axis if right else None,
        right_floor=get_axis_floor(right.axis) if right else 1,
    )


def list_units(lines: Sequence[ChartLine]) -> list[str]:
    """Return the distinct units of the lines, in order of appearance."""
    return list(dict.fromkeys(line.measure.unit for line in lines))


def describe_omitted_series(lines: Sequence[ChartLine]) -> str:
    """Return a warning if some lines are omitted because they would need a third y-axis, or else ""."""
    units = list_units(lines)
    if len(units) <= 2:
        return ""
    left_out = sum(line.measure.unit not in units[:2] for line in lines)
    others = get_text_list([*units[2:]], "and")
    are = "is" if left_out == 1 else "are"
    return (
        f"{left_out} series ({others}) {are} not shown, because both axes are in use ({units[0]} and {units[1]}). "
        "Remove a series or open a second chart."
    )


def get_axis_floor(axis: Axis) -> float:
    """Return the value that a y-axis must at least reach, so that tiny values don't look large."""
    return _FLOORS.get(axis, 1)
