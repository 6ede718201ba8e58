"""The chart next to the rule form, which shows one object's values and a draggable threshold."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.backtest import Backtest, SimulatedAlert
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from dashboard.alerts.queries.thresholds import format_axis_label, get_metric_label, round_threshold
from dashboard.alerts.queries.worst_object import Place, choose_worst_object, read_object_history
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.explore_url import build_explore_url
from dashboard.charts.plots.figures import Axis, ChartDefinition, Threshold, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.core.cells import ChartPoints

_TICKS = 5
# Peaks above this multiple of the threshold are clipped, so that the threshold stays visible.
_CUT = 5.0


@dataclass(frozen=True, slots=True)
class RuleChart:
    """The chart of the object `subject`, which has data for `known_ms`. `plot` is None if it has no data.

    `bottom` and `top` are the range of the y-axis. `cut` states the highest value if it is off the scale.
    """

    subject: str = ""
    plot: StandaloneChart | None = None
    known_ms: float = 0
    bottom: float = 0
    top: float = 0
    cut: str = ""


def build_rule_chart(
    backtest: Backtest, alerts: Sequence[SimulatedAlert], spans: Sequence[tuple[int, int]]
) -> RuleChart:
    """Chart the worst object, and mark the periods (`spans`) in which the rule would have fired."""
    if (place := choose_worst_object(backtest, alerts)) is None:
        return RuleChart()
    rule, end_ms, threshold = backtest.rule, backtest.end_ms, backtest.rule.condition.threshold
    times_ms, values = read_object_history(rule, place, backtest.start_ms, end_ms)
    finite = values[np.isfinite(values)]
    if not len(finite):
        return RuleChart(place.name)
    bottom, top = _compute_axis_range(rule, finite)
    title = get_metric_label(rule.scope.kind, rule.measure)
    trace = Trace("value", title, get_series_color(0), area="plain")
    line = None if threshold is None else Threshold(threshold, format_axis_label(rule, threshold))
    plot = StandaloneChart(
        ChartDefinition("backtest", title, "", _choose_axis(rule), (trace,), floor=0),
        f"{title} for {place.name}" + (f", with the threshold at {line.text}" if line else ""),
        ChartPoints(times_ms, {"value": values}),
        int(times_ms[0]),
        end_ms,
        marks=[_build_marker(*span) for span in spans],
        threshold=line,
        bounds=(bottom, top),
        explore_url=_build_explore_url(backtest, place, int(times_ms[0])),
    )
    cut = format_axis_label(rule, float(finite.max())) if finite.max() > top else ""
    return RuleChart(place.name, plot, _measure_known_time_ms(times_ms, values, end_ms), bottom, top, cut)


def _build_explore_url(backtest: Backtest, place: Place, start_ms: int) -> str:
    measure, kind = backtest.rule.measure, backtest.rule.scope.kind
    window = {"from": str(start_ms), "to": str(backtest.end_ms)}
    if kind is Kind.BROKER:
        return build_explore_url(measure, kind, place.broker.pk, "", "", window)
    one = backtest.directories[place.broker].get_object(kind, place.slot)
    return build_explore_url(measure, kind, place.broker.pk, one.vhost, one.name, window) if one else ""


def _measure_known_time_ms(times_ms: NDArray[np.int64], values: NDArray[np.float64], end_ms: int) -> float:
    spans = np.diff(times_ms, append=end_ms)
    known = np.isfinite(values)
    # The time until a late poll counts in full, like on the chart.
    typical = np.median(spans)
    is_next_known = np.append(known[1:], False)
    until_next = np.maximum(spans, typical)
    lasts = np.where(is_next_known, until_next, typical)
    return float(min(lasts[known].sum(), spans.sum()))


def _choose_axis(rule: CompiledRule) -> Axis:
    if rule.condition.usual:
        return Axis.MULTIPLE if rule.condition.below is None else Axis.SHARE
    style = get_chartable_metrics(rule.scope.kind).get(rule.measure)
    return style.axis if style else Axis.SECONDS if rule.measure == STALENESS else Axis.STOCK


def _build_marker(start_ms: int, end_ms: int) -> dict[str, object]:
    length = formats.format_duration((end_ms - start_ms) / 1000)
    says = f"{formats.format_time_with_seconds(start_ms)} Would have fired for {length}"
    return {"at": start_ms, "end": end_ms, "kind": "incident", "icon": "alert", "label": "Firing", "says": says}


def _compute_axis_range(rule: CompiledRule, values: NDArray[np.float64]) -> tuple[float, float]:
    threshold, highest = rule.condition.threshold or 0.0, float(values.max())
    level = abs(threshold)
    top = max(highest, level * 1.5, 1e-9 if level else 1.0)
    if level and highest > _CUT * level:
        # Clip only the peaks. For a "below" rule, all normal values are far above the threshold.
        top = min(highest, max(_CUT * level, 2 * float(np.median(values))))
    least = min(float(values.min()), threshold, 0.0)
    # Use equal, round steps.
    step = round_threshold(rule, (top - least) / _TICKS)
    bottom = math.floor(least / step) * step if least < 0 else 0.0
    return bottom, bottom + step * _TICKS if bottom + step * _TICKS >= top else bottom + step * (_TICKS + 1)
