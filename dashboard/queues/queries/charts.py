"""The stacked charts on a queue's page."""

from collections.abc import Mapping, Sequence

import msgspec
from django.urls import reverse
from django.utils import timezone

from brokers.alerts.text.words import format_value_or_threshold
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import AlertReport
from dashboard.charts.plots.chart_url import ChartSeries, ChartUrl
from dashboard.charts.plots.figures import (
    WAITING,
    ChartDefinition,
    Threshold,
    Trace,
    get_queue_chart_definitions,
    list_metrics_in_charts,
)
from dashboard.charts.queries.cards import ChartCard, Charts, read_chart_points, read_chart_points_for_live_update
from dashboard.charts.queries.series import ChartTarget
from dashboard.charts.queries.usual import build_usual_range_legend
from dashboard.charts.queries.window_start import get_earliest_chart_time_ms
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import parse_window
from dashboard.queues.queries.page import QueuePage
from dashboard.queues.queries.status import QueueStatus

# Maps the values of the `chart` parameter to chart keys.
CHART_KEYS = {"depth": "waiting", "lag": "lag", "rates": "flow", "failures": "failures"}
_TITLES = {"waiting": "Depth", "flow": "Rates"}
_FIGURES = tuple(
    msgspec.structs.replace(figure, title=_TITLES.get(figure.key, figure.title))
    for figure in get_queue_chart_definitions()
)
_COLLECTED = Trace("collected", "collected", "--x-2")
_FIGURES_WITH_COLLECTED = tuple(
    msgspec.structs.replace(figure, traces=(*figure.traces, _COLLECTED)) if figure.key == "waiting" else figure
    for figure in _FIGURES
)


def build_queue_chart_target(queue: VisibleQueue, figures: tuple[ChartDefinition, ...]) -> ChartTarget:
    return ChartTarget(queue.facts.id, Kind.QUEUE, (queue.slot,), list_metrics_in_charts(figures))


def select_queue_charts(queue: VisibleQueue, params: Mapping[str, str]) -> tuple[ChartDefinition, ...]:
    """Return the chart named by the `chart` parameter, or all charts if the parameter is missing."""
    figures = _FIGURES_WITH_COLLECTED if queue.is_collected else _FIGURES
    if not params.get("chart"):
        return figures
    return tuple(figure for figure in figures if figure.key == CHART_KEYS.get(params["chart"], "waiting"))


def list_stacked_charts(queue: VisibleQueue) -> tuple[ChartDefinition, ...]:
    # A stream's consumers can't reject messages.
    return tuple(
        one for one in select_queue_charts(queue, {}) if one.key != "failures" or queue.detail.type != "stream"
    )


def build_queue_charts(
    page: QueuePage, figures: tuple[ChartDefinition, ...], params: Mapping[str, str], now_ms: int
) -> Charts:
    queue, broker_id = page.queue, page.facts.id
    target = build_queue_chart_target(queue, figures)
    window = parse_window(params, now_ms, get_earliest_chart_time_ms(broker_id))
    points_url = reverse("pages:queue_points", args=[broker_id], query={"vhost": queue.vhost, "name": queue.name})
    charts_url = reverse("pages:charts")
    cadence_ms = int(queue.facts.cadence_s * 1000)
    points, window, says = read_chart_points(target, figures, window, cadence_ms)
    alerts = list_firing_alerts(queue, page.status)
    cards = {}
    for figure in figures:
        series = tuple(ChartSeries(name, Kind.QUEUE, broker_id, queue.vhost, queue.name) for name in figure.metrics)
        usual = build_usual_range_legend(target, figure, window)
        cards[figure.key] = ChartCard(
            figure=add_threshold_lines(figure, alerts),
            label=f"{figure.title} for {queue.name}, {figure.says}",
            points=points.get(figure.key),
            window=window,
            points_url=points_url,
            zone=timezone.get_current_timezone_name(),
            cadence_ms=cadence_ms,
            says=says,
            explore_url=f"{charts_url}?{ChartUrl(series, usual=bool(figure.usual)).query(window.query)}",
            # One note about missing history is enough.
            usual=usual if usual and (usual.available or figure.key == "waiting") else None,
        )
    return Charts(cards=cards, window=window, points_url=points_url)


def read_live_queue_chart_points(queue: VisibleQueue, params: Mapping[str, str], now_ms: int) -> dict[str, ChartPoints]:
    figures = select_queue_charts(queue, params)
    return read_chart_points_for_live_update(build_queue_chart_target(queue, figures), figures, params, now_ms)


def list_firing_alerts(queue: VisibleQueue, status: QueueStatus) -> list[AlertReport]:
    """Return the alerts that compare the queue's own value with a fixed number."""
    problems = [problem for line in status.lines if line.row for problem in line.row.problems]
    return [
        alert
        for problem in problems
        if (problem.fault.kind, problem.fault.name) == ("queue", queue.name)
        for alert in problem.alerts
        if not (alert.is_pending or alert.missing or alert.rule.usual or alert.rule.sum)
    ]


def add_threshold_lines(figure: ChartDefinition, alerts: Sequence[AlertReport]) -> ChartDefinition:
    # A stacked line's height is the total, not its own value.
    metrics = ("ready", "total") if figure.key == WAITING.key else figure.metrics
    lines = {
        limit: Threshold(limit, f"Alert rule {side} {format_value_or_threshold(alert.rule, limit)}", alert.severity)
        for alert in alerts
        if alert.rule.measure in metrics
        for side, limit in (("above", alert.rule.above), ("below", alert.rule.below))
        if limit is not None
    }
    return msgspec.structs.replace(figure, thresholds=tuple(lines.values()))
