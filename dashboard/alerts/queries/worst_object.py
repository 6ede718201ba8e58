"""Chooses the object to show in a backtest's chart, and reads its history."""

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from brokers.alerts.backtest import Backtest, SimulatedAlert, read_aggregate_history
from brokers.alerts.evaluation.condition import Values
from brokers.alerts.evaluation.state_machine import Times
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.rules.selection import RULE_SLOT, find_matching_object_ids
from brokers.alerts.values.rule_values import compute_ratios_to_usual_range, pick_worst_values, read_downtime_samples
from brokers.alerts.values.samples import MetricSamples
from brokers.core.arrays import Slots
from brokers.core.text.formats import format_display_name
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import By
from brokers.metrics.usual_range.read import get_usual_range_for_objects
from brokers.registry.models import Broker

_POINTS = 400


class Place(NamedTuple):
    broker: Broker
    slot: int
    name: str


def choose_worst_object(backtest: Backtest, alerts: Sequence[SimulatedAlert]) -> Place | None:
    """Return the object that went furthest past the threshold, or else the one that came closest to it."""
    rule, kind = backtest.rule, backtest.rule.scope.kind
    below = rule.condition.below is not None
    if alerts:
        # An alert about a missing object can have no peak.
        measured = [alert for alert in alerts if not math.isnan(alert.peak)] or alerts
        worst = (min if below else max)(measured, key=lambda alert: alert.peak)
        return Place(worst.broker, worst.slot, format_display_name(worst.object))
    candidates = {broker: find_matching_object_ids(rule.scope, own) for broker, own in backtest.directories.items()}
    if not candidates:
        return None
    largest = max(candidates, key=lambda broker: len(candidates[broker]))
    if rule.condition.sum:
        return Place(largest, RULE_SLOT, rule.scope.names.describe(f"{kind}s"))
    if kind is Kind.BROKER:
        return Place(largest, 0, largest.name)
    if rule.condition.usual:
        known = {broker: _select_with_baseline(backtest, broker, slots) for broker, slots in candidates.items()}
        if any(map(len, known.values())):
            candidates = known
    # For the usual range, show the busiest object: the quietest one has no lower bound to fall under.
    lowest = below and not rule.condition.usual
    by: By = "min" if lowest else "max"
    near: list[tuple[float, Place]] = []
    for broker, slots in candidates.items():
        if not len(slots):
            continue
        # The ranking is highest first, so finding the lowest requires ranking all objects.
        most = len(slots) if lowest else 1
        ranked = rank_objects_by_metric(
            broker.pk, kind, rule.measure, most, backtest.start_ms, backtest.end_ms, by=by, slots=slots.tolist()
        )
        for last in ranked[-1:]:
            name = backtest.directories[broker].by_slot[kind][last.slot].name
            near.append((last.value, Place(broker, last.slot, format_display_name(name))))
    return (min if lowest else max)(near, key=lambda item: item[0])[1] if near else None


def _select_with_baseline(backtest: Backtest, broker: Broker, slots: Slots) -> Slots:
    if not len(slots):
        return slots
    rule, at_ms = backtest.rule, backtest.end_ms
    usual = get_usual_range_for_objects(broker.pk, rule.scope.kind, slots, rule.measure, at_ms, at_ms)
    return slots[usual.weeks.any(axis=1)]


def read_object_history(rule: CompiledRule, place: Place, start_ms: int, end_ms: int) -> tuple[Times, Values]:
    """Return the values that a rule compares, from the first one that is known."""
    times_ms, values = _read_points(rule, place, start_ms, end_ms)
    known = np.flatnonzero(np.isfinite(values))
    if not len(known):
        return times_ms[:0], values[:0]
    # A new object has little history, so reread it in finer steps.
    since_ms = int(times_ms[known[0]]) - 2 * (end_ms - start_ms) // _POINTS
    if since_ms > (start_ms + end_ms) // 2:
        times_ms, values = _read_points(rule, place, since_ms, end_ms)
    first = np.argmax(np.isfinite(values))
    return times_ms[first:], values[first:]


def _read_points(rule: CompiledRule, place: Place, start_ms: int, end_ms: int) -> tuple[Times, Values]:
    broker, slot, _ = place
    if rule.measure == STALENESS:
        return _read_longest_downtimes(broker, start_ms, end_ms)
    if slot == RULE_SLOT and not rule.condition.sum:
        return np.empty(0, np.int64), np.empty(0)
    if rule.condition.is_aggregated:
        return read_aggregate_history(rule, broker.pk, slot, start_ms, end_ms, _POINTS)
    many = read_metrics_with_collected(
        broker.pk, rule.scope.kind, [slot], [rule.measure], start_ms, end_ms, points=_POINTS
    )
    samples = MetricSamples(many.times_ms, many.slots, pick_worst_values(rule.condition, many, rule.measure))
    if rule.condition.usual and len(many.times_ms):
        return many.times_ms, compute_ratios_to_usual_range(broker.pk, rule, samples, start_ms, end_ms)[0]
    return many.times_ms, samples.values[0]


def _read_longest_downtimes(broker: Broker, start_ms: int, end_ms: int) -> tuple[Times, Values]:
    outages = read_downtime_samples(broker.pk, start_ms, end_ms)
    step_ms = max(1, (end_ms - start_ms) // _POINTS)
    times_ms = start_ms + np.arange(_POINTS + 1) * step_ms
    # At all other times since it was added, the broker was responding.
    longest = np.where(times_ms >= broker.created_at.timestamp() * 1000, 0.0, np.nan)
    np.fmax.at(longest, np.minimum((outages.times_ms - start_ms) // step_ms, _POINTS), outages.values[0])
    return times_ms, longest
