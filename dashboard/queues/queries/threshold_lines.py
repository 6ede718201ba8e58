"""Draws the thresholds of a queue's firing alerts on its charts, from the problems that the page has loaded."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from brokers.alerts.text.words import format_value_or_threshold
from brokers.problems.problem import AlertReport
from dashboard.charts.plots.figures import WAITING, ChartDefinition, Threshold
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.queues.queries.status import QueueStatus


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
