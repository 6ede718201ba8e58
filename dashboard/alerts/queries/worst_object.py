"""Chooses the object to show in a backtest's chart, and builds the chart."""

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.backtest import SimulatedAlert, read_aggregate_history
from brokers.alerts.evaluation.state_machine import Slots
from brokers.alerts.models import Rule
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.rules.selection import RULE_SLOT, find_matching_object_ids
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.alerts.values.rule_values import compute_ratios_to_usual_range, read_downtime_samples
from brokers.alerts.values.samples import MetricSamples
from brokers.core.text.formats import format_display_name
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import By
from brokers.metrics.usual_range.read import get_usual_range_for_objects
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.slots import ObjectIndex
from dashboard.alerts.queries.rule_chart import RuleChart, build_rule_chart
from dashboard.charts.plots.explore_url import build_explore_url

_POINTS = 400

Place = tuple[Broker, int, str]


def choose_object_for_backtest_chart(
    rule: CompiledRule,
    backtests: Sequence[tuple[Broker, Sequence[SimulatedAlert]]],
    directories: Sequence[tuple[Broker, ObjectIndex]],
    start_ms: int,
    end_ms: int,
) -> Place | None:
    """Choose the object to show in a backtest's chart.

    This is the object that went furthest past the rule's threshold. If the rule never fired, it is the object that came
    closest to the threshold.
    """
    below = rule.condition.below is not None
    fired = [(episode.peak, broker, episode) for broker, episodes in backtests for episode in episodes]
    if fired:
        # An alert about a missing object can have no peak.
        measured = [item for item in fired if not math.isnan(item[0])] or fired
        _, broker, episode = (min if below else max)(measured, key=lambda item: item[0])
        return broker, episode.slot, format_display_name(episode.object)
    if (rule.scope.kind, rule.measure) in PROBLEMS:
        return None
    candidates = {broker.pk: find_matching_object_ids(rule.scope, directory) for broker, directory in directories}
    if rule.condition.sum:
        largest = max(directories, key=lambda pair: len(candidates[pair[0].pk]), default=None)
        return largest and (largest[0], RULE_SLOT, rule.scope.names.describe(f"{rule.scope.kind}s"))
    if rule.condition.usual:
        known = {pk: _filter_objects_with_baseline(rule, pk, slots, end_ms) for pk, slots in candidates.items()}
        if any(len(slots) for slots in known.values()):
            candidates = known
    # For the usual range, show the busiest object: the quietest one has no lower bound to fall under.
    lowest = below and not rule.condition.usual
    near: list[tuple[float, Place]] = []
    for broker, directory in directories:
        if rule.scope.kind is Kind.BROKER:
            near.append((0.0, (broker, 0, broker.name)))
            continue
        slots = candidates[broker.pk].tolist()
        if not slots:
            continue
        by: By = "min" if lowest else "max"
        # The ranking is highest first, so finding the lowest requires ranking all objects.
        most = len(slots) if lowest else 1
        ranked = rank_objects_by_metric(
            broker.pk, rule.scope.kind, rule.measure, most, start_ms, end_ms, by=by, slots=slots
        )
        for last in ranked[-1:]:
            nearest = directory.get_object(rule.scope.kind, last.slot)
            near.append((last.value, (broker, last.slot, format_display_name(nearest.name) if nearest else "")))
    return (min if lowest else max)(near, key=lambda item: item[0])[1] if near else None


def _filter_objects_with_baseline(rule: CompiledRule, broker_id: int, slots: Slots, at_ms: int) -> Slots:
    if not len(slots):
        return slots
    usual = get_usual_range_for_objects(broker_id, rule.scope.kind, slots, rule.measure, at_ms, at_ms)
    return slots[usual.weeks.any(axis=1)]


def build_object_chart(
    rule: Rule,
    compiled: CompiledRule,
    worst: Place | None,
    fired: Sequence[tuple[int, int]],
    start_ms: int,
    end_ms: int,
) -> tuple[str, RuleChart | None, float]:
    """Return an object's name, its backtest chart, and for how many milliseconds it has data."""
    if worst is None:
        return "", None, 0
    broker, slot, name = worst
    times_ms, values = _read_rule_metric_history(compiled, broker, slot, start_ms, end_ms)
    if not np.isfinite(values).any():
        return name, None, 0
    # A new object has little history, so start its chart at the first value and reread it in finer steps.
    first = int(np.flatnonzero(np.isfinite(values))[0])
    since_ms = int(times_ms[first]) - 2 * (end_ms - start_ms) // _POINTS
    if since_ms > (start_ms + end_ms) // 2:
        times_ms, values = _read_rule_metric_history(compiled, broker, slot, since_ms, end_ms)
        first = int(np.argmax(np.isfinite(values)))
    times_ms, values = times_ms[first:], values[first:]
    threshold = rule.above if rule.above is not None else rule.below
    kind, window = compiled.scope.kind, {"from": str(times_ms[0]), "to": str(end_ms)}
    objects = BrokerObject.objects.filter(broker=broker, kind=kind.value, slot=slot)
    place = ("", "") if kind is Kind.BROKER else objects.values_list("vhost", "name").first()
    url = build_explore_url(compiled.measure, kind, broker.pk, *place, window) if place else ""
    chart = build_rule_chart(compiled, name, times_ms, values, fired, end_ms, threshold, explore_url=url)
    return name, chart, _measure_known_time_ms(times_ms, values, end_ms)


def _measure_known_time_ms(times_ms: NDArray[np.int64], values: NDArray[np.float64], end_ms: int) -> float:
    spans = np.diff(times_ms, append=end_ms)
    known = np.isfinite(values)
    # The time until a late poll counts in full, like on the chart.
    typical = np.median(spans)
    is_next_known = np.append(known[1:], False)
    until_next = np.maximum(spans, typical)
    lasts = np.where(is_next_known, until_next, typical)
    return float(min(lasts[known].sum(), spans.sum()))


def _read_rule_metric_history(
    rule: CompiledRule, broker: Broker, slot: int, start_ms: int, end_ms: int
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    if rule.measure == STALENESS:
        outages = read_downtime_samples(broker.pk, start_ms, end_ms)
        times_ms, values = _downsample_series_by_maximum(outages.times_ms, outages.values[0], start_ms, end_ms)
        # At all other times since it was added, the broker was responding.
        return times_ms, np.where(np.isnan(values) & (times_ms >= broker.created_at.timestamp() * 1000), 0.0, values)
    if (rule.scope.kind, rule.measure) in PROBLEMS or (slot == RULE_SLOT and not rule.condition.sum):
        return np.empty(0, np.int64), np.empty(0)
    if rule.condition.is_aggregated:
        return read_aggregate_history(rule, broker.pk, slot, start_ms, end_ms, _POINTS)
    many = read_metrics_with_collected(
        broker.pk, rule.scope.kind, [slot], [rule.measure], start_ms, end_ms, points=_POINTS
    )
    side = many.low if rule.condition.below is not None else many.high
    if rule.condition.usual and len(many.times_ms):
        averages = MetricSamples(many.times_ms, many.slots, many.values[rule.measure])
        return many.times_ms, compute_ratios_to_usual_range(broker.pk, rule, averages, start_ms, end_ms)[0]
    return many.times_ms, side[rule.measure][0]


def _downsample_series_by_maximum(
    times_ms: NDArray[np.int64], values: NDArray[np.float64], start_ms: int, end_ms: int
) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
    """Downsample a series by keeping the highest value in each interval. Empty intervals become NaN."""
    step = max(1, (end_ms - start_ms) // _POINTS)
    highest = np.full(_POINTS + 1, np.nan)
    intervals = (times_ms - start_ms) // step
    np.fmax.at(highest, np.minimum(intervals, _POINTS), values)
    return start_ms + np.arange(_POINTS + 1) * step, highest
