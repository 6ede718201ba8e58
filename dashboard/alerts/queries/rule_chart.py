"""The chart next to the rule form, which shows one object's values and a draggable threshold."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.core.text import formats
from dashboard.alerts.queries.thresholds import format_axis_label, get_metric_label, round_threshold
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.figures import Axis, ChartDefinition, Threshold, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import ChartPoints

_TICKS = 5
# Peaks above this multiple of the threshold are clipped, so that the threshold stays visible.
_CUT = 5.0


@dataclass(frozen=True, slots=True)
class RuleChart:
    """A backtest's chart and the range of its y-axis. `cut` states the highest value if it is off the scale."""

    plot: StandaloneChart
    bottom: float
    top: float
    cut: str


def build_rule_chart(
    rule: CompiledRule,
    name: str,
    times_ms: NDArray[np.int64],
    values: NDArray[np.float64],
    spans: Sequence[tuple[int, int]],
    end_ms: int,
    threshold: float | None,
    *,
    explore_url: str,
) -> RuleChart:
    """Chart a metric of the object `name`, and mark the periods (`spans`) in which the rule would have fired."""
    finite = values[np.isfinite(values)]
    highest, lowest = (float(finite.max()), float(finite.min())) if len(finite) else (0.0, 0.0)
    median = float(np.median(finite)) if len(finite) else 0.0
    bottom, top = _compute_axis_range(lowest, median, highest, threshold, partial(round_threshold, rule))
    title = get_metric_label(rule.scope.kind, rule.measure)
    trace = Trace("value", title, get_series_color(0), area="plain")
    line = None if threshold is None else Threshold(threshold, format_axis_label(rule, threshold))
    plot = StandaloneChart(
        ChartDefinition("backtest", title, "", _choose_axis(rule), (trace,), floor=0),
        f"{title} for {name}" + (f", with the threshold at {line.text}" if line else ""),
        ChartPoints(times_ms, {"value": values}),
        int(times_ms[0]),
        end_ms,
        marks=[_build_marker(*span) for span in spans],
        threshold=line,
        bounds=(bottom, top),
        explore_url=explore_url,
    )
    return RuleChart(plot, bottom, top, format_axis_label(rule, highest) if highest > top else "")


def _choose_axis(rule: CompiledRule) -> Axis:
    if rule.condition.usual:
        return Axis.MULTIPLE if rule.condition.below is None else Axis.SHARE
    style = get_chartable_metrics(rule.scope.kind).get(rule.measure)
    return style.axis if style else Axis.SECONDS if rule.measure == STALENESS else Axis.STOCK


def _build_marker(start_ms: int, end_ms: int) -> dict[str, object]:
    length = formats.format_duration((end_ms - start_ms) / 1000)
    says = f"{formats.format_time_with_seconds(start_ms)} Would have fired for {length}"
    return {"at": start_ms, "end": end_ms, "kind": "incident", "icon": "alert", "label": "Firing", "says": says}


def _compute_axis_range(
    lowest: float, median: float, highest: float, threshold: float | None, rounded: Callable[[float], float]
) -> tuple[float, float]:
    level = abs(threshold or 0.0)
    top = max(highest, level * 1.5, 1e-9 if level else 1.0)
    if level and highest > _CUT * level:
        # Clip only the peaks. For a "below" rule, all normal values are far above the threshold.
        top = min(highest, max(_CUT * level, 2 * median))
    least = min(lowest, threshold or 0.0, 0.0)
    # Use equal, round steps.
    step = rounded((top - least) / _TICKS)
    bottom = math.floor(least / step) * step if least < 0 else 0.0
    return bottom, bottom + step * _TICKS if bottom + step * _TICKS >= top else bottom + step * (_TICKS + 1)
