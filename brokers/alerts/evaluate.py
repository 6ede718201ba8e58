"""The live evaluation: after each poll, all rules on all objects of a broker, from where the last evaluation ended."""

from __future__ import annotations

import time
from dataclasses import replace

from django.db import transaction
from django.db.models import F

from brokers.alerts import memory, record
from brokers.alerts.compiled_rule import STALENESS, CompiledRule, rules_on
from brokers.alerts.machine import ActiveObjects, Changes, nothing, step
from brokers.alerts.models import Watch
from brokers.alerts.rule_values import Moments, RuleReader
from brokers.alerts.selection import RemovedObjects, Selections, union, with_missing
from brokers.by_broker import ByBroker
from brokers.collect.models import PollState
from brokers.leases import now_ms
from brokers.measures.read import UnknownMeasureError
from brokers.registry.models import Broker
from brokers.registry.slots import Directory
from brokers.series.metrics import Kind
from brokers.series.models import Snapshot

# What was missed for longer (no worker ran) is not made up for: it would tell of what is over.
CATCHES_UP_MS = 600_000
# A snapshot is in the log so long after its moment at most, mostly: a silence is looked at no sooner.
SILENCE_GRACE_MS = 10_000
# What was evaluated so long after the newest poll was evaluated by a clock that has been set back since.
AHEAD_MS = 60_000

# By broker: which objects each rule watches, while neither changes.
_selections = ByBroker(lambda _: Selections())


def evaluate(broker_id: int, directory: Directory | None = None, *, silent: bool = False) -> int:
    """Evaluate what happened on a broker since the last evaluation; return how many changes of alerts were written.

    `silent`: no snapshot came, and only rules on staleness have anything to look at. Any number of processes may
    evaluate at once: what is found at a moment is written once.
    """
    began = time.perf_counter()
    broker = Broker.objects.filter(id=broker_id, paused=False).first()
    if broker is None:
        return 0
    enabled = rules_on()
    rules = [
        rule for rule in enabled if rule.scope.takes_broker(broker.name) and (rule.measure == STALENESS or not silent)
    ]
    # A broker that never answered has no snapshot.
    newest_ms, previous_ms = _last_polls_ms(broker_id)
    if not rules or not (newest_ms or silent):
        return 0
    watch = _watch(broker, newest_ms)
    until_ms = _silent_until_ms(broker_id) if silent else newest_ms
    # Figures in the future are those of a wrong clock: they don't say that a broker answers.
    clock_is_behind = silent and newest_ms > now_ms()
    if until_ms <= (newest_ms if silent else watch.at_ms) and not clock_is_behind:
        return 0
    after_ms = max(0 if clock_is_behind else watch.at_ms or newest_ms - 1, until_ms - CATCHES_UP_MS)
    objects = directory or Directory(broker_id)
    if directory is None and not silent:
        objects.refresh()
    selections = _selections[broker_id]
    chosen = [(rule, selections.of(rule.scope, objects)) for rule in rules]
    reader = RuleReader(broker_id, after_ms, until_ms, one_poll=previous_ms == watch.at_ms)
    reader.prepare(chosen)
    remembered = record.remembered(watch)
    ids = {str(rule.id) for rule in enabled}
    known_ms = {key: at_ms for key, at_ms in watch.known_ms.items() if key in ids}
    after = {key: active for key, active in remembered.items() if silent}
    changes: list[tuple[CompiledRule, Changes]] = []
    errors: dict[int, str] = {}
    for rule, slots in chosen:
        before = remembered.get(rule.key, nothing())
        if before.at_ms > until_ms + AHEAD_MS:
            before = replace(before, at_ms=after_ms)
        try:
            moments = reader.moments(rule, slots)
            gone = with_missing(selections.gone(rule.scope.kind, objects), before.slots, slots)
            after[rule.key], new_changes = run(rule, moments, before, gone)
        except UnknownMeasureError as error:
            after[rule.key], errors[rule.id] = before, str(error)
            continue
        changes += [(rule, change) for change in new_changes]
        if moments.known_ms is not None:
            known_ms[str(rule.id)] = moments.known_ms
    with transaction.atomic():
        claimed = Watch.objects.filter(broker=broker, version=watch.version).update(
            version=F("version") + 1,
            at_ms=watch.at_ms if silent else until_ms,
            memory=memory.encode(after),
            known_ms=known_ms,
            took_ms=(time.perf_counter() - began) * 1000,
            objects_seen=sum(len(union(slots for rule, slots in chosen if rule.scope.kind is kind)) for kind in Kind),
        )
        written = record.write(broker, objects, changes) if claimed else 0
    if not silent:
        record.note_errors(rules, errors)
    return written


def run(
    rule: CompiledRule, moments: Moments, active: ActiveObjects, gone: RemovedObjects
) -> tuple[ActiveObjects, list[Changes]]:
    """Take a rule through some moments; return what it remembers then, and what changed at each."""
    history = []
    for at_ms, values in moments:
        if at_ms > active.at_ms:
            active, changes = step(rule.condition, active, at_ms, moments.slots, values, gone.at(at_ms))
            if changes is not None:
                history.append(changes)
    return active, history


def _watch(broker: Broker, newest_ms: int) -> Watch:
    """Return how far a broker was evaluated. Where our clock was set back since, that is up to the newest poll."""
    watch, _ = Watch.objects.get_or_create(broker=broker)
    if 0 < newest_ms < watch.at_ms - AHEAD_MS:
        watch.at_ms = newest_ms - 1
    return watch


def _silent_until_ms(broker_id: int) -> int:
    """Return up to when a broker is known to be silent: it was asked then."""
    asked_ms = PollState.objects.filter(broker_id=broker_id).values_list("last_tick_ms", flat=True).first()
    looked_ms = now_ms() - SILENCE_GRACE_MS
    return looked_ms if asked_ms is None else min(looked_ms, asked_ms)


def _last_polls_ms(broker_id: int) -> tuple[int, int]:
    """Return when the newest poll was and the one before it, 0 for none. The newest is the one written last."""
    times = Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("at_ms", flat=True)[:2]
    newest_ms, previous_ms, *_ = (*times, 0, 0)
    return newest_ms, previous_ms
