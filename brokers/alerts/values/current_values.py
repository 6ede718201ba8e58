"""Reads current metric values for firing alerts and for rule previews."""

import math
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.condition import build_condition
from brokers.alerts.evaluation.record import load_evaluation_state, to_storable_float
from brokers.alerts.models import OPEN, Alert, Rule, Watch
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule, compile_rule, is_alertable_metric
from brokers.alerts.rules.selection import RULE_SLOT, RuleScope, build_scope_matcher
from brokers.alerts.values import broker_outages
from brokers.alerts.values.problem_flags import PROBLEMS, compute_problem_flags
from brokers.alerts.values.rule_values import LINE_STEP_MS, RuleSampleReader, compute_ratios_to_usual_range
from brokers.alerts.values.samples import MetricSamples
from brokers.metrics.collected import get_column_with_collected, get_value_with_collected
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.slots import KnownObject

# A value from the last two minutes counts as current.
_NOW_MS = 120_000
# For these metrics, the number of ready messages is more informative than the raw value.
_SHOWN_FOR = {"consumer_state": "ready", "losing_messages": "ready", "down": "ready"}

_Selection = tuple[NDArray[np.uint32], tuple[KnownObject | None, ...]]
# The objects in a scope, by snapshot ID and scope.
ScopeCache = dict[tuple[int, RuleScope], _Selection]


@dataclass(frozen=True, slots=True)
class RuleMatches:
    """The objects that an alert rule applies to on one broker, with their current values (NaN if unknown).

    A sum has one value for all objects.
    """

    broker: Broker
    objects: tuple[KnownObject | None, ...]
    values: NDArray[np.float64]
    met: NDArray[np.bool_]


def evaluate_rule_now(
    rule: CompiledRule, brokers: Iterable[Broker], now_ms: int, scopes: ScopeCache
) -> Iterator[RuleMatches]:
    """Evaluate a rule against the latest metrics, and yield one result per broker."""
    if not is_alertable_metric(rule.scope.kind, rule.measure):
        return
    for broker in brokers:
        snapshot = get_latest_snapshot(broker.pk) if rule.scope.matches_broker(broker.name) else None
        if snapshot is None:
            continue
        if (key := (snapshot.snapshot_id, rule.scope)) not in scopes:
            scopes[key] = _find_objects_in_rule_scope(rule, snapshot)
        slots, objects = scopes[key]
        values = _read_current_metric_values(rule, snapshot, slots, now_ms)
        yield RuleMatches(broker, objects, values, rule.condition.is_met(values))


def _find_objects_in_rule_scope(rule: CompiledRule, snapshot: LatestSnapshot) -> _Selection:
    if rule.scope.kind is Kind.BROKER:
        return np.zeros(1, np.uint32), (None,)
    table, test = snapshot.table(rule.scope.kind), build_scope_matcher(rule.scope)
    rows = [row for row, candidate in enumerate(table.objects) if candidate.gone_ms is None and test(candidate)]
    return table.slots[rows], tuple(table.objects[row] for row in rows)


def _read_current_metric_values(
    rule: CompiledRule, snapshot: LatestSnapshot, slots: NDArray[np.uint32], now_ms: int
) -> NDArray[np.float64]:
    kind = rule.scope.kind
    if rule.measure == STALENESS:
        return np.array([broker_outages.get_downtime_seconds(snapshot.broker_id, now_ms)])
    if (kind, rule.measure) in PROBLEMS:
        return compute_problem_flags(snapshot, kind, rule.measure, slots)
    if (rule.condition.predict_ms or rule.condition.peak_window_ms) and len(slots):
        # Forecasts and windows are recomputed every minute.
        moments = RuleSampleReader(snapshot.broker_id, now_ms - 2 * LINE_STEP_MS, now_ms).read_samples(rule, slots)
        return moments.values[:, -1] if len(moments.times_ms) else np.full(len(moments.slots), np.nan)
    if rule.condition.is_aggregated and len(slots):
        moments = RuleSampleReader(snapshot.broker_id, snapshot.at_ms - 1, snapshot.at_ms).read_samples(rule, slots)
        return moments.values[:, -1] if len(moments.times_ms) else np.full(len(moments.slots), np.nan)
    table, values = snapshot.table(kind), get_column_with_collected(snapshot, kind, rule.measure)
    if not len(table.slots):  # a depth-only poll has no broker-level metrics
        return np.full(len(slots), np.nan)
    values = values[np.searchsorted(table.slots, slots)]
    if rule.condition.usual:
        now = MetricSamples(np.array([snapshot.at_ms]), slots, values[:, None])
        return compute_ratios_to_usual_range(snapshot.broker_id, rule, now, snapshot.at_ms, snapshot.at_ms)[:, 0]
    return values


def refresh_alert_values(alerts: Iterable[Alert], now_ms: int) -> None:
    """Update the current and peak values of open alerts, without saving the alerts.

    Each gets the latest value of the last two minutes that met its condition, if there is one.
    """
    groups: dict[int, dict[int, list[Alert]]] = {}
    for alert in sorted(alerts, key=lambda alert: alert.slot):
        if alert.state in OPEN and is_alertable_metric(Kind(alert.rule.kind), alert.rule.measure):
            groups.setdefault(alert.broker_id, {}).setdefault(alert.rule_id, []).append(alert)
    for watch in Watch.objects.filter(broker_id__in=groups):
        _copy_evaluated_values(watch, groups[watch.broker_id])
    for broker_id, by_rule in groups.items():
        reader = RuleSampleReader(broker_id, now_ms - _NOW_MS, now_ms)
        rules = [
            (compile_rule(group[0].rule), np.array([alert.slot for alert in group], np.uint32), group)
            for group in by_rule.values()
            if group[0].rule.measure != STALENESS and not group[0].rule.is_aggregated and group[-1].slot != RULE_SLOT
        ]
        reader.prefetch_metrics([(rule, slots) for rule, slots, _ in rules])
        for rule, slots, group in rules:
            moments = reader.read_samples(rule, slots)
            for alert, values, met in zip(group, moments.values, rule.condition.is_met(moments.values), strict=True):
                if met.any():
                    alert.value = to_storable_float(float(values[met][-1]))
                    candidates = [*values[met].tolist(), *([] if alert.peak is None else [alert.peak])]
                    alert.peak = to_storable_float(max(candidates) if rule.condition.below is None else min(candidates))


def _copy_evaluated_values(watch: Watch, by_rule: dict[int, list[Alert]]) -> None:
    """Copy peaks, sums and averages from the evaluation state. An alert's row has those of its last state change."""
    state = load_evaluation_state(watch)
    for rule_id, alerts in by_rule.items():
        rule = alerts[0].rule
        if active := state.get((rule_id, rule.revision)):
            peaks = dict(zip(active.slots.tolist(), map(to_storable_float, active.peak.tolist()), strict=True))
            met = build_condition(rule).is_met(active.value) & rule.is_aggregated
            values = dict(zip(active.slots[met].tolist(), active.value[met].tolist(), strict=True))
            for alert in alerts:
                alert.peak = peaks.get(alert.slot, alert.peak)
                alert.value = values.get(alert.slot, alert.value)


def load_aggregated_values(broker_id: int, rules: Iterable[Rule]) -> dict[tuple[int, int], float]:
    """Return the latest sum or average of each open alert of these rules, by rule ID and object ID."""
    keys = [(rule.pk, rule.revision) for rule in rules if rule.is_aggregated]
    watch = Watch.objects.filter(broker_id=broker_id).first() if keys else None
    state = load_evaluation_state(watch) if watch else {}
    return {
        (key[0], slot): value
        for key in keys
        if key in state
        for slot, value in zip(state[key].slots.tolist(), state[key].value.tolist(), strict=True)
    }


def get_metric_name_to_display(measure: str) -> str:
    return _SHOWN_FOR.get(measure, measure)


def get_current_value(snapshot: LatestSnapshot | None, kind: Kind, slot: int, measure: str) -> float:
    """Return the current value of an object's metric, or NaN if it is unknown."""
    if snapshot is None or not is_alertable_metric(kind, measure) or measure == STALENESS:
        return math.nan
    if (kind, measure) in PROBLEMS:
        return float(compute_problem_flags(snapshot, kind, measure, np.array([slot], np.uint32))[0])
    return get_value_with_collected(snapshot, kind, slot, measure)
