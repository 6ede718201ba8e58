"""Supplies the latest poll's values for the legend of a live chart, whose lines may end with an average."""

import math
from collections.abc import Mapping
from dataclasses import replace
from functools import cache, partial

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.current_values import PACE, compute_backlog_growth_rate, get_metric_column
from brokers.metrics.definition import Form, MetricAggregation
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.gaps import has_gap_since
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from dashboard.charts.plots.figures import ChartDefinition
from dashboard.charts.queries.series import ChartTarget
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import ChartPoints
from dashboard.core.time_range.window import Window


def add_latest_values(
    points: Mapping[str, ChartPoints], subject: ChartTarget, figures: tuple[ChartDefinition, ...], window: Window
) -> dict[str, ChartPoints]:
    """Add the latest values to charts whose lines are the metrics of one subject."""
    result = {figure.key: points[figure.key] for figure in figures}
    if not window.is_rolling:
        return result
    snapshot = _get_current_snapshot(subject.broker_id, window.end_ms)
    latest = dict(zip(subject.metrics, _read_latest_values(snapshot, subject), strict=True))
    return {key: _add_columns(chart, latest) for key, chart in result.items()}


def add_latest_line_values(
    points: ChartPoints, lines: Mapping[str, ChartTarget | tuple[ChartTarget, ...]], window: Window
) -> ChartPoints:
    """Add the column `LINE:latest`, which ends with the latest poll's value, or with NaN during an outage.

    A line's targets are summed. A line of consumer lag also gets `LINE:source`, which ends with its `lag_source`.
    """
    if not window.is_rolling or not len(points.times_ms):
        return points
    get_snapshot = cache(partial(_get_current_snapshot, now_ms=window.end_ms))
    latest, sources = {}, {}
    for key, line in lines.items():
        targets = line if isinstance(line, tuple) else (line,)
        if targets and key in points.columns:
            values = [read_latest_value(get_snapshot(target.broker_id), target) for target in targets]
            latest[key] = float(sum_over_brokers(targets[0].metrics[0], np.array(values)))
            if targets[0].metrics[0] == "time_lag" and len(targets) == 1 and len(targets[0].slots) == 1:
                source = replace(targets[0], metrics=("lag_source",))
                sources[key] = read_latest_value(get_snapshot(source.broker_id), source)
    return _add_columns(_add_columns(points, latest), sources, "source")


def sum_over_brokers(metric: str, values: NDArray[np.float64]) -> NDArray[np.float64]:
    """Sum one row per broker. An unknown value makes the sum unknown, unless that would hide known nacks."""
    total: NDArray[np.float64] = values.sum(axis=0)
    if metric != "nack_rate":
        return total
    known = np.nansum(values, axis=0)
    return np.where(known > 0, known, total)


def _add_columns(points: ChartPoints, latest: Mapping[str, float], part: str = "latest") -> ChartPoints:
    if not len(points.times_ms):
        return points
    own = {f"{key}:{part}": latest[key] for key in points.columns if key in latest}
    columns = np.full((len(own), len(points.times_ms)), np.nan)
    columns[:, -1] = list(own.values())
    return ChartPoints(points.times_ms, points.columns | dict(zip(own, columns, strict=True)))


def _get_current_snapshot(broker_id: int, now_ms: int) -> LatestSnapshot | None:
    def read() -> LatestSnapshot | None:
        snapshot = get_latest_snapshot(broker_id)
        return (
            None if not snapshot or has_gap_since(broker_id, snapshot.at_ms, snapshot.cadence_ms, now_ms) else snapshot
        )

    return run_query_once_per_batch(("current snapshot", broker_id), read)


def _read_latest_values(snapshot: LatestSnapshot | None, target: ChartTarget) -> list[float]:
    """Return the value of each of the target's metrics."""
    found = map(snapshot.table(target.kind).find_row, target.slots) if snapshot else ()
    rows = [row for row in found if row is not None]
    if snapshot is None or not rows:
        return [math.nan] * len(target.metrics)
    if len(rows) == 1:
        return [get_metric_column(snapshot, target.kind, name).item(rows[0]) for name in target.metrics]
    return [_aggregate_rows(snapshot, target, name, rows) for name in target.metrics]


def read_latest_value(snapshot: LatestSnapshot | None, target: ChartTarget) -> float:
    """Return the current value of the target's first metric, or NaN if it is unknown."""
    return _read_latest_values(snapshot, target)[0]


def _aggregate_rows(snapshot: LatestSnapshot, target: ChartTarget, metric_name: str, rows: list[int]) -> float:
    metric, table = get_metric_definition(target.kind, metric_name), snapshot.table(target.kind)
    if metric is None:
        return math.nan
    if metric.form is Form.DERIVED and metric.compute:
        # The ratio of several objects is the ratio of their totals.
        inputs = {name: table.get_metric_values(name) for name in metric.needs}
        if metric.span_s:
            inputs[PACE] = compute_backlog_growth_rate(snapshot, target.kind, metric.span_s)
        return float(metric.compute({name: column[rows].sum(keepdims=True) for name, column in inputs.items()})[0])
    values = get_metric_column(snapshot, target.kind, metric.name)[rows]
    if metric.over is MetricAggregation.MAX:
        return float(np.fmax.reduce(values))
    return float(np.fmin.reduce(values) if metric.over is MetricAggregation.MIN else values.sum())
