"""Supplies the values for the labels at the end of a live chart's lines."""

from __future__ import annotations

from brokers.metrics.current_values import get_metric_column
from brokers.series.latest_snapshot import get_latest_snapshot
from dashboard.cells import ChartPoints
from dashboard.charts.figures import ChartDefinition
from dashboard.charts.points import to_json_values
from dashboard.charts.window import Window
from dashboard.queries.batch import run_query_once_per_batch
from dashboard.queries.charts.series import ChartTarget

# Up to this step, a point is a single poll.
_POLL_MS = 5_000


def add_latest_values(
    points: dict[str, ChartPoints], subject: ChartTarget, figures: tuple[ChartDefinition, ...], window: Window
) -> dict[str, ChartPoints]:
    """Add the series `METRIC:latest`, which ends with the latest poll's value. A line itself ends with an average."""
    if not window.is_rolling or window.step_ms <= _POLL_MS:
        return points
    snapshot = run_query_once_per_batch(("snapshot", subject.broker_id), lambda: get_latest_snapshot(subject.broker_id))
    if (
        snapshot is None
        or len(subject.slots) != 1
        or (row := snapshot.table(subject.kind).find_row(subject.slots[0])) is None
    ):
        return points
    result = dict(points)
    for figure in figures:
        chart = points[figure.key]
        if figure.ends and chart.times:
            padding = [None] * (len(chart.times) - 1)
            latest = {
                f"{name}:latest": [*padding, *to_json_values(get_metric_column(snapshot, subject.kind, name)[[row]])]
                for name in subject.metrics
                if name in chart.values
            }
            result[figure.key] = ChartPoints(chart.times, chart.values | latest)
    return result
