"""Builds the chart in a problem's details."""

import math
from collections.abc import Sequence
from functools import partial

import numpy as np

from brokers.alerts.backtest import read_aggregate_history
from brokers.alerts.models import Alert, Rule
from brokers.alerts.rules.compiled_rule import compile_rule
from brokers.alerts.text import words
from brokers.alerts.text.rule_descriptions import has_boolean_metric
from brokers.alerts.values.current_values import get_metric_name_to_display
from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, DELIVERY_LIMIT_LOSS, REJECTS_LOST
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.collected import COLLECTED, SUBSTITUTES
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.registry.models import BrokerObject
from dashboard.charts.plots.chart_axes import get_axis_floor
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.explore_url import build_explore_url
from dashboard.charts.plots.figures import Axis, ChartDefinition, Threshold, Trace, get_series_color
from dashboard.charts.plots.standalone import StandaloneChart
from dashboard.charts.queries.latest_values import add_latest_line_values
from dashboard.charts.queries.series import ChartTarget
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window
from dashboard.timeline.queries import Event

_POINTS = 360
# The metric to plot for each fault code, if the problem has no alert rule with a plottable metric.
_METRICS = {
    BACKLOG: "ready",
    "losing_messages": "ready",
    "stuck_consumer": "unacked",
    **dict.fromkeys(("failing", "redelivery_loop", "expiring", REJECTS_LOST, DELIVERY_LIMIT_LOSS), "failure_ratio"),
    "memory": "memory_used",
    "disk": "disk_free",
    "file_descriptors": "fd_used",
    "processes": "processes_used",
}
_TITLES = {"total": "Messages", "ready": "Ready messages", "unacked": "Unacked messages"}
_SHORT_MINUTES = (10, 30)


def compute_chart_window(since_ms: int, ended_ms: int | None, now_ms: int) -> tuple[int, int]:
    """Return a chart's start and end. It spans 1 to 24 hours, and includes the problem's start if possible."""
    end_ms = now_ms if ended_ms is None else min(now_ms, ended_ms + 15 * MINUTE_MS)
    hours = math.ceil((end_ms - since_ms + 15 * MINUTE_MS) / HOUR_MS)
    return end_ms - min(24, max(1, hours)) * HOUR_MS, end_ms


def build_problem_chart(
    problem: Problem, alerts: Sequence[Alert], window: tuple[int, int], events: Sequence[Event], now_ms: int
) -> StandaloneChart | None:
    """Return the chart, or None if the problem has no metric or the metric has no history."""
    rule, slot = _choose_metric_and_threshold(problem, alerts), _find_affected_object_id(problem)
    if rule is None or slot is None:
        return None
    (start_ms, end_ms), metric = window, rule.measure
    if rule.is_aggregated:
        times_ms, values = read_aggregate_history(compile_rule(rule), problem.broker.pk, slot, *window, _POINTS)
    else:
        history = read_metrics_with_collected(
            problem.broker.pk, Kind(rule.kind), [slot], [metric], start_ms, end_ms + 1, points=_POINTS
        )
        times_ms, values = history.times_ms, history.values[metric][0] if len(history.times_ms) else np.empty(0)
    known = values[np.isfinite(values)]
    if not len(known):
        return None
    # A new object has less history than the time range.
    first_ms = int(times_ms[np.isfinite(values)][0])
    if (minutes := next((span for span in _SHORT_MINUTES if end_ms - first_ms <= span * MINUTE_MS), None)) is not None:
        start_ms = end_ms - minutes * MINUTE_MS
    limit = rule.above if rule.above is not None else rule.below
    label, hours = words.describe_compared_metric(rule, _TITLES.get(metric, "")), (end_ms - start_ms) // HOUR_MS
    title = f"{label[:1].upper()}{label[1:]}"
    snapshot = get_latest_snapshot(problem.broker.pk) if metric in SUBSTITUTES and not rule.is_aggregated else None
    if snapshot and snapshot.table(Kind(rule.kind)).get_value(slot, COLLECTED) >= 0:
        metric = SUBSTITUTES[metric]
        title = get_chartable_metrics(Kind.QUEUE)[metric].word
    period = f"Last {minutes} minutes" if minutes else "Last hour" if hours == 1 else f"Last {hours} hours"
    if end_ms != now_ms:
        period = f"{formats.format_time_of_day(start_ms)} to {formats.format_time_of_day(end_ms)}"
    style = get_chartable_metrics(Kind(rule.kind)).get(metric)
    axis = style.axis if style else Axis.STOCK
    trace = Trace(metric, title, get_series_color(0), area="plain", steps=bool(style and style.steps))
    write = partial(words.format_value_or_threshold, rule)
    points = ChartPoints(times_ms, {metric: values})
    if end_ms == now_ms and not rule.is_aggregated:
        target = ChartTarget(problem.broker.pk, Kind(rule.kind), (slot,), (metric,))
        points = add_latest_line_values(
            points, {metric: target}, Window(start_ms, end_ms, history.step_ms, f"{hours}h")
        )
    return StandaloneChart(
        ChartDefinition("problem", title, period, axis, (trace,), floor=get_axis_floor(axis)),
        f"{title}: minimum {write(known.min())}, maximum {write(known.max())}, latest {write(known[-1])}",
        points,
        start_ms,
        end_ms,
        marks=[event.chart_marker for event in events],
        threshold=None if limit is None else Threshold(limit, f"Threshold {write(limit)}"),
        explore_url=_build_explore_url(problem, metric, start_ms, end_ms) if style and not rule.sum else "",
    )


def _build_explore_url(problem: Problem, metric: str, start_ms: int, end_ms: int) -> str:
    broker_id, kind, vhost, name, _ = problem.fault
    return build_explore_url(metric, Kind(kind), broker_id, vhost, name, {"from": str(start_ms), "to": str(end_ms)})


def _choose_metric_and_threshold(problem: Problem, alerts: Sequence[Alert]) -> Rule | None:
    """Choose the metric and threshold to plot for a problem, or return None if there is no metric.

    Unless the problem is about a sum or an average, the result is an unsaved rule that only holds these values.
    """
    # A resolved problem has no `alert`, and is titled after one of its past alerts.
    titled = min(alerts, key=lambda one: one.rule.name != problem.title, default=None)
    kind, alert = problem.fault.kind, problem.alert or titled
    rule = alert.rule if alert and not has_boolean_metric(alert.rule) else None
    if rule and rule.is_aggregated and not rule.usual and (rule.sum or kind == rule.kind):
        return rule
    if rule and kind != rule.kind:
        return None
    metric = get_metric_name_to_display(rule.measure) if rule else _METRICS.get(problem.fault.code, "")
    if rule is None and problem.failed_health_check is Code.DEAD_LETTERS_GROW:
        # A peek holds the messages unacked, which would look like a dip in the ready ones.
        metric = "total"
    if not metric and problem.fault.code.startswith(f"{kind}."):
        metric = problem.fault.code.split(".")[1]
    if kind not in list(Kind) or get_metric_definition(Kind(kind), metric) is None:
        return None
    if rule is None or metric != rule.measure or rule.usual or rule.is_only_for_missing:
        return Rule(kind=kind, measure=metric)
    return Rule(kind=kind, measure=metric, above=rule.above, below=rule.below)


def _find_affected_object_id(problem: Problem) -> int | None:
    broker_id, kind, vhost, name, _ = problem.fault
    if kind == Kind.BROKER:
        return 0
    objects = BrokerObject.objects.filter(broker_id=broker_id, kind=kind, vhost="" if kind == "vhost" else vhost)
    return objects.filter(name=name).order_by("-first_seen_ms").values_list("slot", flat=True).first()
