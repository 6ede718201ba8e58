"""Shows a metric's usual range of values, as a shaded band on charts and as a caption on stat tiles."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import numpy as np

from brokers.core.clock import DAY_MS, HOUR_MS, WEEK_MS
from brokers.core.text import formats
from brokers.metrics.usual_range.method import UsualRange
from brokers.metrics.usual_range.read import get_usual_ranges_for_one_object
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.queries.series import ChartTarget
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window

# A longer chart shows the weekly pattern by itself.
_MAX_BAND_MS = WEEK_MS + DAY_MS
_METHOD = "The band shows typical values for this weekday and time of day, based on {weeks}."


@dataclass(frozen=True, slots=True)
class UsualRangeLegend:
    """The legend entry for a chart's usual range. `available` is False if there is too little history."""

    label: str
    explanation: str
    available: bool


def add_usual_range_bands(
    points: Mapping[str, ChartPoints], subject: ChartTarget, figures: tuple[ChartDefinition, ...], window: Window
) -> dict[str, ChartPoints]:
    """Add the columns `LINE:usual-low` and `LINE:usual-high` for the first line of each chart that has such a band."""
    result = dict(points)
    for figure in figures:
        usual = _get_usual_range(subject, figure, window)
        if usual is not None and np.count_nonzero(usual.weeks) and figure.key in points:
            times = points[figure.key].times_ms
            low, high = usual.get_bounds_at(times)
            line = figure.traces[0].metric
            band = {f"{line}:usual-low": low[0], f"{line}:usual-high": high[0]}
            result[figure.key] = ChartPoints(times=times, values={**points[figure.key].columns, **band})
    return result


def build_usual_range_legend(subject: ChartTarget, figure: ChartDefinition, window: Window) -> UsualRangeLegend | None:
    """Return the legend entry for a chart's usual-range band, or None if the chart doesn't show one."""
    usual = _get_usual_range(subject, figure, window)
    if usual is None:
        return None
    weeks = int(usual.weeks.max())
    if not weeks:
        return UsualRangeLegend("no usual range yet", "The usual range requires one week of history.", available=False)
    label = f"usual {figure.usual.replace('_', ' ')}" if figure.usual.endswith("_rate") else "usual range"
    history = "last week" if weeks == 1 else f"the last {weeks} weeks"
    return UsualRangeLegend(label, _METHOD.format(weeks=history), available=True)


def _get_usual_range(subject: ChartTarget, figure: ChartDefinition, window: Window) -> UsualRange | None:
    if not figure.usual or window.end_ms - window.start_ms > _MAX_BAND_MS:
        return None
    names = (figure.usual,)
    ranges = get_usual_ranges_for_one_object(
        subject.broker_id, subject.kind, subject.slots[0], names, window.start_ms, window.end_ms
    )
    return ranges[figure.usual]


def build_usual_range_captions(subject: ChartTarget, now_ms: int) -> dict[str, str]:
    """Return a caption such as `Usually 1,000–4,000` for each metric that has a usual range."""
    # The same period as a default chart, so that both share one read.
    ranges = get_usual_ranges_for_one_object(
        subject.broker_id, subject.kind, subject.slots[0], subject.metrics, now_ms - HOUR_MS, now_ms
    )
    bounds = {
        name: usual.get_bounds_at(np.array([now_ms])) for name, usual in ranges.items() if np.count_nonzero(usual.weeks)
    }
    return {
        name: format_usual_range(name, low.item(), high.item())
        for name, (low, high) in bounds.items()
        if not math.isnan(low.item())
    }


def format_usual_range(metric: str, low: float, high: float) -> str:
    """Format a range with two significant digits, rounding the low end down and the high end up."""
    if metric == "time_lag" and high >= 100:
        first, last = formats.format_duration(math.floor(low)), formats.format_duration(math.ceil(high))
        return f"Usually {last}" if first == last else f"Usually {first} to {last}"
    is_rate = metric.endswith("_rate")
    first, last = (
        _format_two_significant_digits(low, math.floor, whole=not is_rate),
        _format_two_significant_digits(high, math.ceil, whole=not is_rate),
    )
    unit = "/s" if is_rate else " s" if metric == "time_lag" else ""
    return f"Usually {last if first == last else f'{first}–{last}'}{unit}"


def _format_two_significant_digits(value: float, direction: Callable[[float], int], *, whole: bool) -> str:
    if value <= 0:
        return "0"
    unit = max(10.0 ** (math.floor(math.log10(value)) - 1), 1 if whole else 0.01)
    rounded = direction(round(value / unit, 6)) * unit
    return formats.format_count(rounded) if rounded >= 10 else f"{rounded:.2g}"
