"""Formats the current values of open alerts for live page updates."""

import math
from collections.abc import Mapping, Sequence
from functools import lru_cache

from brokers.alerts.models import Alert
from brokers.alerts.rules.compiled_rule import STALENESS, is_alertable_metric
from brokers.alerts.rules.selection import RULE_SLOT
from brokers.alerts.text.rule_descriptions import format_current_metric_value
from brokers.alerts.values.current_values import (
    get_current_value,
    get_metric_name_to_display,
    load_aggregated_values,
)
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from dashboard.alerts.queries.open_alerts import OpenAlert, OpenAlertStatus
from dashboard.core.cells import Cell, Cells, SparklinePaths
from dashboard.core.sparkline import HOUR_POINTS, render_sparkline, resample_to_minutes

# The number of objects per group that have a cell, and the number of groups that have a sparkline.
_LISTED, _DRAWN = 100, 30
_SPARK_MS = 60_000
_LINES = {"time_lag": "lag", "consumer_state": "ready", "ready": "ready", "total": "ready"}


def format_current_alert_values(alerts: Sequence[OpenAlert]) -> Cells:
    """Format the current values of open alerts for live page updates.

    Alerts that are suppressed by a root-cause alert are skipped.
    """
    groups: dict[tuple[int, int, OpenAlertStatus], list[Alert]] = {}
    for entry in sorted(alerts, key=lambda entry: list(OpenAlertStatus).index(entry.standing)):
        if entry.standing is not OpenAlertStatus.HELD_BACK:
            groups.setdefault((entry.alert.rule_id, entry.alert.broker_id, entry.standing), []).append(entry.alert)
    snapshots = {broker_id: get_latest_snapshot(broker_id) for broker_id in {key[1] for key in groups}}
    # Loading these decodes the state of all rules on the broker.
    aggregated = {
        broker_id: load_aggregated_values(
            broker_id, (own[0].rule for key, own in groups.items() if key[1] == broker_id)
        )
        for broker_id in snapshots
    }
    cells: Cells = {}
    for place, ((rule_id, broker_id, standing), group) in enumerate(groups.items()):
        draws = place < _DRAWN and standing is not OpenAlertStatus.SILENCED
        cells |= _format_alert_group_values(
            f"a.{rule_id}.{broker_id}.{standing.value}", group, snapshots[broker_id], aggregated[broker_id], draws=draws
        )
    return cells


def _format_alert_group_values(
    key: str,
    alerts: Sequence[Alert],
    snapshot: LatestSnapshot | None,
    aggregated: Mapping[tuple[int, int], float],
    *,
    draws: bool,
) -> Cells:
    rule = alerts[0].rule
    kind, metric, sign = Kind(rule.kind), get_metric_name_to_display(rule.measure), 1 if rule.below is not None else -1
    if rule.is_aggregated:
        values = {alert.slot: aggregated.get((rule.pk, alert.slot), math.nan) for alert in alerts}
    else:
        values = {alert.slot: get_current_value(snapshot, kind, alert.slot, metric) for alert in alerts}
    slots = sorted(values, key=lambda slot: math.inf if math.isnan(values[slot]) else sign * values[slot])[:_LISTED]
    cells = {f"{key}.{slot}": Cell(text=format_current_metric_value(rule, values[slot])) for slot in slots}
    cells[f"{key}.value"] = cells[f"{key}.{slots[0]}"]
    cells[f"{key}.since"] = Cell(since_ms=min(alert.began_ms for alert in alerts))
    if draws and slots[0] != RULE_SLOT and (spark := _build_last_hour_sparkline(snapshot, kind, slots[0], metric)):
        cells[f"{key}.{'dead' if rule.dead_letters else _LINES.get(rule.measure, 'soft')}.spark"] = Cell(spark=spark)
    return cells


def _build_last_hour_sparkline(
    snapshot: LatestSnapshot | None, kind: Kind, slot: int, measure: str
) -> SparklinePaths | None:
    """Return a sparkline of an object's metric over the last hour, or None if there is no data."""
    if (
        snapshot is None
        or measure == STALENESS
        or (kind, measure) in PROBLEMS
        or not is_alertable_metric(kind, measure)
    ):
        return None
    return _build_cached_sparkline(snapshot.broker_id, kind, slot, measure, snapshot.at_ms // _SPARK_MS)


@lru_cache(maxsize=1024)
def _build_cached_sparkline(broker_id: int, kind: Kind, slot: int, measure: str, minute: int) -> SparklinePaths | None:
    end_ms = (minute + 1) * _SPARK_MS
    history = read_metrics_with_collected(
        broker_id, kind, [slot], [measure], end_ms - HOUR_POINTS * _SPARK_MS, end_ms, step_ms=_SPARK_MS
    )
    if not len(history.times_ms):
        return None
    drawn = render_sparkline(resample_to_minutes(history.times_ms, history.values[measure][0]).tolist())
    return drawn if drawn.line else None
