"""Supplies the latest poll's values for the legend of a live chart, whose lines may end with an average."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from functools import cache, partial

import numpy as np

from brokers.metrics.current_values import PACE, compute_backlog_growth_rate, get_metric_column
from brokers.metrics.registry import Form, MetricAggregation, get_metric_definition
from brokers.series.gaps import has_gap_since
from brokers.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from dashboard.cells import ChartPoints
from dashboard.charts.figures import ChartDefinition
from dashboard.charts.window import Window
from dashboard.queries.batch import run_query_once_per_batch
from dashboard.queries.charts.series import ChartTarget


def add_latest_values(
    points: Mapping[str, ChartPoints], subject: ChartTarget, figures: tuple[ChartDefinition, ...], window: Window
) -> dict[str, ChartPoints]:
    """Add the latest values to charts whose lines are the metrics of one subject."""
    return {
        figure.key: add_latest_line_values(
            points[figure.key], {name: replace(subject, metrics=(name,)) for name in figure.metrics}, window
        )
        for figure in figures
    }


def add_latest_line_values(
    points: ChartPoints, lines: Mapping[str, ChartTarget | tuple[ChartTarget, ...]], window: Window
) -> ChartPoints:
    """Add the column `LINE:latest`, which ends with the latest poll's value, or with NaN during an outage.

    A line's targets are summed.
    """
    if not window.is_rolling or not len(points.times_ms):
        return points
    padding = np.full(len(points.times_ms) - 1, np.nan)
    get_snapshot = cache(partial(_get_current_snapshot, now_ms=window.end_ms))
    latest = {}
    for key, line in lines.items():
        targets = line if isinstance(line, tuple) else (line,)
        if targets and key in points.columns:
            total = sum(_read_latest_value(get_snapshot(target.broker_id), target) for target in targets)
            latest[f"{key}:latest"] = np.append(padding, total)
    return ChartPoints(points.times_ms, points.columns | latest)


def _get_current_snapshot(broker_id: int, now_ms: int) -> LatestSnapshot | None:
    def read() -> LatestSnapshot | None:
        snapshot = run_query_once_per_batch(("snapshot", broker_id), lambda: get_latest_snapshot(broker_id))
        return (
            None if not snapshot or has_gap_since(broker_id, snapshot.at_ms, snapshot.cadence_ms, now_ms) else snapshot
        )

    return run_query_once_per_batch(("current snapshot", broker_id), read)


def _read_latest_value(snapshot: LatestSnapshot | None, target: ChartTarget) -> float:
    metric = get_metric_definition(target.kind, target.metrics[0])
    if snapshot is None or metric is None:
        return math.nan
    table = snapshot.table(target.kind)
    rows = [row for slot in target.slots if (row := table.find_row(slot)) is not None]
    if not rows:
        return math.nan
    if len(rows) > 1 and metric.form is Form.DERIVED and metric.compute:
        # The ratio of several objects is the ratio of their totals.
        inputs = {name: table.get_metric_values(name) for name in metric.needs}
        if metric.span_s:
            inputs[PACE] = compute_backlog_growth_rate(snapshot, target.kind, metric.span_s)
        return float(metric.compute({name: column[rows].sum(keepdims=True) for name, column in inputs.items()})[0])
    values = get_metric_column(snapshot, target.kind, metric.name)[rows]
    if metric.over is MetricAggregation.MAX:
        return float(np.fmax.reduce(values))
    return float(np.fmin.reduce(values) if metric.over is MetricAggregation.MIN else values.sum())
