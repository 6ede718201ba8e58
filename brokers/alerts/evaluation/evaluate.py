"""Evaluates all alert rules for a broker after each poll, resuming from the last evaluation."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
from django.db import transaction
from django.db.models import F

from brokers.alerts.evaluation import memory, record
from brokers.alerts.evaluation.absence import AbsenceFinder
from brokers.alerts.evaluation.aggregation import Aggregator, drop_inconclusive_sums
from brokers.alerts.evaluation.state_machine import (
    ActiveAlerts,
    AlertTransitions,
    Missing,
    advance_alert_states,
    create_empty_state,
)
from brokers.alerts.models import Watch
from brokers.alerts.rules.compiled_rule import STALENESS, CompiledRule, EnabledRule, load_enabled_rules
from brokers.alerts.rules.selection import RemovedObjects, RuleMatchCache, add_out_of_scope_objects, merge_object_ids
from brokers.alerts.values.rule_values import RuleSampleReader, drop_stalls_of_own_reads
from brokers.alerts.values.samples import MetricSamples
from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.jobs.periodic.parts import run_part
from brokers.messages.follow.poll_metrics import has_collected_queues
from brokers.metrics.read import UnknownMetricError
from brokers.metrics.series.index import load_history_index
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex

# After downtime, older polls are skipped, because their alerts would be out of date.
CATCHES_UP_MS = 600_000
# A snapshot is usually stored within this time, so a broker isn't considered unresponsive any sooner.
SILENCE_GRACE_MS = 10_000
# If the last evaluation is this far ahead of the newest poll, the clock has been set back.
AHEAD_MS = 60_000

EVALUATION = "Alert evaluation"
# Followed by the ID of a rule.
RULE_PART = "Alert rule"
PREFETCH_PART = "Alert metric prefetch"
_UNEXPECTED_ERROR = "The evaluation failed unexpectedly. See Warren’s log for details."

_ACTIVE_BROKERS = Broker.objects.filter(paused=False).annotate(is_collecting=has_collected_queues())
# A per-broker cache of the objects that each rule matches.
_selections = BrokerCache(lambda _: RuleMatchCache())
_absences = BrokerCache(AbsenceFinder)
_aggregators: BrokerCache[Aggregator] = BrokerCache()


@dataclass(frozen=True, slots=True)
class _RuleResult:
    active: ActiveAlerts
    changes: Sequence[AlertTransitions] = ()
    known_ms: int | None = None
    error: str = ""


def evaluate_rules(broker_id: int, directory: ObjectIndex | None = None, *, silent: bool = False) -> int:
    """Evaluate the alert rules on a broker's new data, and return the number of alert state changes.

    With `silent`, for a broker that is not responding, only the rules that detect outages are evaluated. A rule that
    raises or hangs keeps its alerts, and doesn't affect the others. Of concurrent calls, only one saves its result.
    """
    began = time.perf_counter()
    enabled = load_enabled_rules()
    broker = _ACTIVE_BROKERS.filter(id=broker_id).first() if enabled else None
    if broker is None:
        return 0
    rules, errors = _compile_rules([one for one in enabled if one.row.measure == STALENESS or not silent], broker)
    # A broker that has never responded has no snapshot.
    newest_ms, previous_ms = _get_last_poll_times(broker_id)
    if not rules or not (newest_ms or silent):
        return 0
    watch = _load_evaluation_progress(broker, newest_ms)
    until_ms = _get_last_time_broker_was_unresponsive(broker_id) if silent else newest_ms
    # Snapshots from the future indicate a clock error and don't prove that the broker is responding.
    clock_is_behind = silent and newest_ms > clock.now_ms()
    if until_ms <= (newest_ms if silent else watch.at_ms) and not clock_is_behind:
        return 0
    remembered = record.load_evaluation_state(watch)
    # Nothing is evaluated while no rule applies, and an alert must not be older than its rule.
    has_only_new_rules = remembered and not silent and not any(rule.key in remembered for rule in rules)
    catch_up_ms = 1 if has_only_new_rules else CATCHES_UP_MS
    after_ms = max(0 if clock_is_behind else watch.at_ms or newest_ms - 1, until_ms - catch_up_ms)
    objects = directory or ObjectIndex(broker_id)
    if directory is None and not silent:
        objects.refresh()
    reader = RuleSampleReader(
        broker_id, after_ms, until_ms, one_poll=previous_ms == watch.at_ms, is_collecting=broker.is_collecting
    )
    # If this fails, each rule reads its own metric.
    objects_seen = run_part(PREFETCH_PART, broker_id, partial(_prefetch_metrics, rules, reader, objects), default=0)
    edited = _carry_over_edited_rules(broker_id, rules, remembered)
    ids = {str(one.row.pk) for one in enabled}
    known_ms = {key: at_ms for key, at_ms in watch.known_ms.items() if key in ids}
    after = {key: active for key, active in remembered.items() if silent or key[0] in errors}
    changes: list[tuple[CompiledRule, AlertTransitions]] = []
    for rule in rules:
        before = remembered.get(rule.key, create_empty_state())
        if before.at_ms > until_ms + AHEAD_MS:
            before = replace(before, at_ms=after_ms)
        evaluate = partial(_evaluate_rule, rule, reader, objects, before)
        unchanged = _RuleResult(before, error=_UNEXPECTED_ERROR)
        result = run_part(f"{RULE_PART} {rule.id}", broker_id, evaluate, default=unchanged)
        after[rule.key] = result.active
        changes += [(rule, change) for change in result.changes]
        if result.error:
            errors[rule.id] = result.error
        if result.known_ms is not None:
            known_ms[str(rule.id)] = result.known_ms
    endings = record.find_alert_endings(broker, changes)
    with transaction.atomic():
        claimed = Watch.objects.filter(broker=broker, version=watch.version).update(
            version=F("version") + 1,
            at_ms=watch.at_ms if silent else until_ms,
            memory=memory.encode_evaluation_state(after),
            known_ms=known_ms,
            took_ms=(time.perf_counter() - began) * 1000,
            objects_seen=objects_seen,
        )
        written = record.save_alert_changes(broker, objects, changes, endings, edited) if claimed else 0
    if not silent:
        record.save_rule_errors(rules, errors)
    return written


def _carry_over_edited_rules(
    broker_id: int, rules: Sequence[CompiledRule], states: dict[tuple[int, int], ActiveAlerts]
) -> set[int]:
    """Move the state of each edited rule to its new revision, and return the IDs of those rules."""
    earlier = {key[0]: key for key in states}
    edited = [rule for rule in rules if earlier.get(rule.id, rule.key) != rule.key]
    for rule in edited:
        states[rule.key] = record.carry_over_state(broker_id, rule.id, states.pop(earlier[rule.id]))
    return {rule.id for rule in edited}


def _compile_rules(enabled: Sequence[EnabledRule], broker: Broker) -> tuple[list[CompiledRule], dict[int, str]]:
    """Return the rules that apply to a broker, and an error for the ID of each rule that failed."""
    rules: list[CompiledRule] = []
    errors = {}
    for rule in enabled:
        select = partial(rule.compile_for_broker, broker.name)
        selected = run_part(f"{RULE_PART} {rule.row.pk}", broker.pk, select, default=None)
        if selected is None:
            errors[rule.row.pk] = _UNEXPECTED_ERROR
        else:
            rules += selected
    return rules, errors


def _prefetch_metrics(rules: Sequence[CompiledRule], reader: RuleSampleReader, objects: ObjectIndex) -> int:
    """Read the metrics of all rules together, and return the number of objects that the rules match."""
    selections = _selections[reader.broker_id]
    chosen = [(rule, selections.get_matching_object_ids(rule.scope, objects)) for rule in rules]
    if any(rule.measure != STALENESS for rule in rules):
        # It is out of the cache while in use, so that no other thread sees it, and a failure discards it.
        reader.aggregator = _aggregators.pop(reader.broker_id, Aggregator())
        reader.prefetch_metrics(chosen)
        _aggregators[reader.broker_id] = reader.aggregator
    return sum(len(merge_object_ids(slots for rule, slots in chosen if rule.scope.kind is kind)) for kind in Kind)


def _evaluate_rule(
    rule: CompiledRule, reader: RuleSampleReader, objects: ObjectIndex, before: ActiveAlerts
) -> _RuleResult:
    selections = _selections[reader.broker_id]
    slots = selections.get_matching_object_ids(rule.scope, objects)
    try:
        moments = reader.read_samples(rule, slots)
    except UnknownMetricError as error:
        return _RuleResult(before, error=str(error))
    if rule.condition.sum and rule.scope.kind is Kind.QUEUE and selections.has_down_queue(slots, objects):
        moments = drop_inconclusive_sums(rule, moments)
    if rule.measure == "consumer_state":
        moments = drop_stalls_of_own_reads(reader.broker_id, moments)
    removed = selections.get_removed_objects(rule.scope.kind, objects)
    # After a change of metric, an object that doesn't have the new one would never recover.
    unconfirmed = before.slots[np.isnan(before.peak) & (before.missing == Missing.NO)]
    watched = moments.slots
    if len(unconfirmed):
        watched = watched[~(np.isin(watched, unconfirmed) & np.isnan(moments.values).all(axis=1))]
    gone = add_out_of_scope_objects(removed, before.slots, watched)
    absent, last_matches = _absences[reader.broker_id].find_absences(rule, slots, objects, before.last_matches)
    active, changes = evaluate_samples(rule, moments, before, gone, absent)
    if last_matches != active.last_matches:
        active = replace(active, last_matches=last_matches)
    return _RuleResult(active, changes, moments.last_known_value_at_ms)


def evaluate_samples(
    rule: CompiledRule,
    moments: MetricSamples,
    active: ActiveAlerts,
    gone: RemovedObjects,
    absent: RemovedObjects | None,
) -> tuple[ActiveAlerts, list[AlertTransitions]]:
    """Evaluate a rule on each sample in turn. Return the active alerts and all state changes."""
    history = []
    for at_ms, values in moments:
        if at_ms > active.at_ms:
            deleted = [objects.get_ids_deleted_as_of(at_ms) for objects in (gone, absent) if objects]
            active, changes = advance_alert_states(rule.condition, active, at_ms, moments.slots, values, *deleted)
            if changes is not None:
                history.append(changes)
    return active, history


def _load_evaluation_progress(broker: Broker, newest_ms: int) -> Watch:
    """If the system clock was set back, the progress is reset to the time of the newest poll."""
    watch, _ = Watch.objects.get_or_create(broker=broker)
    if 0 < newest_ms < watch.at_ms - AHEAD_MS:
        watch.at_ms = newest_ms - 1
    return watch


def _get_last_time_broker_was_unresponsive(broker_id: int) -> int:
    asked_ms = PollState.objects.filter(broker_id=broker_id).values_list("last_tick_ms", flat=True).first()
    looked_ms = clock.now_ms() - SILENCE_GRACE_MS
    return looked_ms if asked_ms is None else min(looked_ms, asked_ms)


def _get_last_poll_times(broker_id: int) -> tuple[int, int]:
    """Return the times of the two most recently stored polls, newest first. A missing poll gives 0."""
    times = [row.at_ms for row in reversed(load_history_index(broker_id).snapshots[-2:])]
    newest_ms, previous_ms, *_ = (*times, 0, 0)
    return newest_ms, previous_ms
