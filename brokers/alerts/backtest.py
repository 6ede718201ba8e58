"""Replays stored history through the live evaluation logic to show when a rule would have fired."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from operator import or_

import numpy as np
from django.db.models import Q

from brokers.alerts.evaluation.absence import find_past_absences
from brokers.alerts.evaluation.aggregation import Aggregator
from brokers.alerts.evaluation.condition import Values
from brokers.alerts.evaluation.evaluate import evaluate_samples
from brokers.alerts.evaluation.record import find_alert_object, iter_state_changes
from brokers.alerts.evaluation.state_machine import ActiveAlerts, AlertTransitions, Stage, Times, create_empty_state
from brokers.alerts.models import OnMissing
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.rules.selection import (
    FOREVER_MS,
    RULE_SLOT,
    RemovedObjects,
    RuleScope,
    build_scope_matcher,
    find_matching_object_ids,
    find_removed_objects,
)
from brokers.alerts.values.problem_flags import PROBLEMS
from brokers.alerts.values.rule_values import RuleSampleReader, compute_ratios_to_usual_range
from brokers.alerts.values.samples import MetricSamples
from brokers.core.arrays import Slots
from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.definition import Form
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex, build_deleted_filter, iter_objects

# Above this many objects, a coarse first pass finds the ones that could have fired.
FEW, COARSE_MS = 250, 600_000
# The number of objects and the time span read at once at full resolution.
AT_ONCE, SPAN_MS = 2_000, 6 * HOUR_MS
_MOST_PREFIXES = 100


@dataclass(frozen=True, slots=True)
class SimulatedAlert:
    """An alert that would have fired for one object. `ended_ms` is None if it never resolved."""

    broker: Broker
    slot: int
    vhost: str
    object: str
    began_ms: int
    fired_ms: int
    ended_ms: int | None
    peak: float


@dataclass(frozen=True, slots=True)
class Backtest:
    """A rule and a time range, with the objects that the rule selects on each of its brokers."""

    rule: CompiledRule
    start_ms: int
    end_ms: int
    directories: Mapping[Broker, ObjectIndex]

    @classmethod
    def load(cls, rule: CompiledRule, brokers: Iterable[Broker], start_ms: int, end_ms: int) -> Backtest:
        matching = (broker for broker in brokers if rule.scope.matches_broker(broker.name))
        directories = {broker: load_backtest_objects(rule.scope, broker.pk, start_ms, end_ms) for broker in matching}
        return cls(rule, start_ms, end_ms, directories)

    def run(self) -> list[SimulatedAlert]:
        """Return the alerts that the rule would have fired, by broker and then oldest first."""
        return [
            alert
            for broker, directory in self.directories.items()
            for alert in run_backtest(self.rule, broker, directory, self.start_ms, self.end_ms)
        ]


def load_backtest_objects(scope: RuleScope, broker_id: int, start_ms: int, end_ms: int) -> ObjectIndex:
    """Return the objects in a rule's scope that exist now or existed in the period, indexed only by ID."""
    # The database narrows the names by the patterns' literal starts, and the matcher decides.
    starts = {re.split(r"[*?[\0]", pattern)[0] for pattern in scope.names.include}
    named = reduce(or_, (Q(name__startswith=start) for start in starts), Q()) if len(starts) <= _MOST_PREFIXES else Q()
    is_in_scope = build_scope_matcher(scope)
    objects = {
        entry.slot: entry
        for lived in (Q(gone_ms=None), build_deleted_filter(start_ms, end_ms))
        for entry in iter_objects(broker_id, scope.kind, lived & named)
        if is_in_scope(entry)
    }
    return ObjectIndex(broker_id, by_slot={scope.kind: objects})


def run_backtest(
    rule: CompiledRule, broker: Broker, directory: ObjectIndex, start_ms: int, end_ms: int
) -> list[SimulatedAlert]:
    """Return the alerts that a rule would have fired on a broker in a time range, oldest first."""
    slots = find_matching_object_ids(rule.scope, directory, existing=False)
    gone = _find_times_without_objects(rule, directory, start_ms)
    absent = find_past_absences(rule, directory, start_ms, end_ms)
    episodes: list[SimulatedAlert] = []
    for part in _iter_candidate_objects_in_batches(rule, broker.id, slots, absent, start_ms, end_ms):
        own = absent and (absent if rule.condition.sum else absent.select_objects(part))
        active, history = create_empty_state(), []
        read = part if rule.condition.sum else part[part != RULE_SLOT]
        for samples in iter_past_samples(rule, broker.id, read, start_ms, end_ms):
            active, changes = evaluate_samples(rule, samples, active, gone, own)
            history += changes
        episodes += _build_simulated_alerts(broker, directory, rule, history, active)
    return sorted(episodes, key=lambda episode: (episode.fired_ms, episode.slot))


def iter_past_samples(
    rule: CompiledRule, broker_id: int, slots: Slots, start_ms: int, end_ms: int, step_ms: int = 1
) -> Iterator[MetricSamples]:
    """Yield the values that a rule compares, in chunks of time.

    The chunks overlap by one sample, so that missing data between two of them is noticed.
    """
    aggregator = Aggregator()
    # A sum can't be read in batches of objects.
    if rule.condition.sum and len(slots) > FEW:
        step_ms = max(step_ms, MINUTE_MS)
    after_ms = until_ms = start_ms
    while until_ms < end_ms:
        until_ms = min(until_ms + SPAN_MS, end_ms)
        reader = RuleSampleReader(broker_id, after_ms, until_ms, aggregator=aggregator, step_ms=step_ms)
        if rule.condition.is_aggregated:
            reader.prefetch_metrics([(rule, slots)])
        samples = reader.read_samples(rule, slots)
        yield samples
        after_ms = int(samples.times_ms[-1]) if len(samples.times_ms) else after_ms


def read_aggregate_history(
    rule: CompiledRule, broker_id: int, slot: int, start_ms: int, end_ms: int, points: int
) -> tuple[Times, Values]:
    """Return a rule's sum, or one object's average, for a chart. Each point is the worst value of its interval."""
    slots = np.array([slot], np.uint32)
    if rule.condition.sum:
        directory = load_backtest_objects(rule.scope, broker_id, start_ms, end_ms)
        slots = find_matching_object_ids(rule.scope, directory, existing=False)
    step_ms = max(1, (end_ms - start_ms) // points)
    read_step_ms = max(1, min(step_ms, rule.condition.window_ms // 10 or step_ms))
    current = replace(rule, condition=replace(rule.condition, predict_ms=0))
    chunks = list(iter_past_samples(current, broker_id, slots, start_ms, end_ms, read_step_ms)) if len(slots) else []
    times_ms = np.concatenate([np.empty(0, np.int64), *(chunk.times_ms for chunk in chunks)])
    if not len(times_ms):
        return times_ms, np.empty(0)
    values = np.concatenate([chunk.values[0] for chunk in chunks])
    starts = np.flatnonzero(np.diff(times_ms // step_ms, prepend=-1))
    pick = np.fmax if rule.condition.below is None else np.fmin
    return np.maximum.reduceat(times_ms, starts), pick.reduceat(values, starts)


def _find_times_without_objects(rule: CompiledRule, directory: ObjectIndex, start_ms: int) -> RemovedObjects:
    """Return when each object didn't exist. The time before its creation matters only if missing data does."""
    gone = find_removed_objects(rule.scope.kind, directory)
    if not (rule.condition.acts_on_no_data or rule.condition.sum):
        return gone
    objects = directory.by_slot.get(rule.scope.kind, {}).values()
    lives = [(one.slot, one.first_seen_ms, one.gone_ms or FOREVER_MS) for one in objects]
    if rule.condition.sum and lives:
        lives = [(RULE_SLOT, min(life[1] for life in lives), max(life[2] for life in lives))]
    periods = [(slot, 0, first_ms) for slot, first_ms, _ in lives if first_ms > start_ms]
    periods += [(slot, gone_ms, FOREVER_MS) for slot, _, gone_ms in lives if gone_ms < FOREVER_MS]
    return RemovedObjects.from_periods(periods)


def _iter_candidate_objects_in_batches(
    rule: CompiledRule, broker_id: int, slots: Slots, absent: RemovedObjects | None, start_ms: int, end_ms: int
) -> Iterator[Slots]:
    """Yield the objects that could have triggered the rule, in batches."""
    if rule.condition.sum:
        yield slots
        return
    is_stored = rule.measure != STALENESS and (rule.scope.kind, rule.measure) not in PROBLEMS
    if is_stored and not rule.condition.predict_ms and len(slots) > FEW:
        slots = _find_objects_that_may_trigger_rule(rule, broker_id, slots, start_ms, end_ms)
    if absent:
        slots = np.union1d(slots, absent.slots)
    for first in range(0, len(slots), AT_ONCE):
        yield slots[first : first + AT_ONCE]


def _find_objects_that_may_trigger_rule(
    rule: CompiledRule, broker_id: int, slots: Slots, start_ms: int, end_ms: int
) -> Slots:
    """Return the objects that might have triggered the rule, so that a backtest can skip the rest.

    For speed, only the minimum and maximum of each ten-minute period are checked. If the rule's metric is computed from
    other metrics, objects for which any of those changed are returned too.
    """
    name, kind = rule.measure, rule.scope.kind
    definition = get_metric_definition(kind, name)
    made_of = definition.needs if definition and definition.form is Form.DERIVED and definition.bounds is None else ()
    candidates = []
    for first in range(0, len(slots), 2_000):
        part = slots[first : first + 2_000]
        many = read_metrics_with_collected(
            broker_id, kind, part.tolist(), [name, *made_of], start_ms, end_ms, step_ms=COARSE_MS
        )
        low, high = many.low[name], many.high[name]
        if rule.condition.usual and len(many.times_ms):
            extremes = MetricSamples(many.times_ms, part, high if rule.condition.below is None else low)
            low = high = compute_ratios_to_usual_range(broker_id, rule, extremes, start_ms, end_ms)
        chosen = rule.condition.can_be_met_within_range(low, high).any(axis=1)
        if rule.condition.on_missing is OnMissing.FIRE:
            chosen |= np.isnan(low).any(axis=1)
        for need in made_of:
            least = np.fmin.reduce(many.low[need], axis=1, initial=np.inf)
            chosen |= least < np.fmax.reduce(many.high[need], axis=1, initial=-np.inf)
        candidates.append(part[chosen])
    return np.concatenate(candidates)


def _build_simulated_alerts(
    broker: Broker,
    directory: ObjectIndex,
    rule: CompiledRule,
    changes: Sequence[AlertTransitions],
    open_yet: ActiveAlerts,
) -> Iterator[SimulatedAlert]:
    began: dict[int, int] = {}
    fired: dict[int, int] = {}
    over: dict[int, int] = {}
    peaks: dict[int, float] = {}

    def build_simulated_alert(slot: int, ended_ms: int | None) -> SimulatedAlert:
        kind, vhost, name = find_alert_object(broker, directory, rule.scope, slot)
        if kind is not rule.scope.kind:
            vhost, name = name if kind is Kind.VHOST else "", rule.scope.names.describe(f"{rule.scope.kind}s")
        return SimulatedAlert(broker, slot, vhost, name, began[slot], fired.pop(slot), ended_ms, peaks[slot])

    for moment in changes:
        for slot, before, after, _, peak, is_gone, _ in iter_state_changes(moment):
            if before == Stage.INACTIVE:
                began[slot] = moment.at_ms - rule.condition.peak_window_ms
            peaks[slot] = peak
            if after == Stage.FIRING:
                fired.setdefault(slot, moment.at_ms)
            if after == Stage.RECOVERING and before != after:
                over[slot] = moment.at_ms
            if after == Stage.INACTIVE and slot in fired:
                has_recovered = before == Stage.RECOVERING and not is_gone
                yield build_simulated_alert(slot, over[slot] if has_recovered else moment.at_ms)
    # A change holds the peak so far. An alert that is still firing may have peaked since.
    peaks.update(zip(open_yet.slots.tolist(), open_yet.peak.tolist(), strict=True))
    for slot in list(fired):
        yield build_simulated_alert(slot, None)
