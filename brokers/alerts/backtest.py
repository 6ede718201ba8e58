"""What a rule would have found: the stored history taken through the same steps as each new poll."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from brokers.alerts.compiled_rule import STALENESS, CompiledRule
from brokers.alerts.evaluate import run
from brokers.alerts.machine import ActiveObjects, Changes, Slots, Stage, nothing
from brokers.alerts.problems import PROBLEMS
from brokers.alerts.rule_values import RuleReader
from brokers.alerts.selection import RemovedObjects, gone_of, slots_of
from brokers.measures.read import read_each
from brokers.measures.registry import Form, measure
from brokers.registry.models import Broker
from brokers.registry.slots import Directory

# Of more objects than a few, those that can have fired are found first, in coarse steps.
FEW, COARSE_MS = 250, 600_000
# Objects and time that are read at once, poll by poll.
AT_ONCE, SPAN_MS = 2_000, 6 * 3_600_000


@dataclass(frozen=True, slots=True)
class Episode:
    """One object's alert as it would have been. `ended_ms` is empty where it still fired at the end."""

    broker_id: int
    slot: int
    vhost: str
    object: str
    began_ms: int
    fired_ms: int
    ended_ms: int | None
    peak: float


def backtest(rule: CompiledRule, broker: Broker, directory: Directory, start_ms: int, end_ms: int) -> list[Episode]:
    """Return when a rule would have fired on a broker between two moments, by the time at which it did."""
    slots = slots_of(rule.scope, directory, existing=False)
    gone = gone_of(rule.scope.kind, directory)
    episodes: list[Episode] = []
    for part in _parts(rule, broker.id, slots, start_ms, end_ms):
        changes, open_yet = _changes(rule, broker.id, part, gone, start_ms, end_ms)
        episodes += _episodes(broker, directory, rule, changes, open_yet)
    return sorted(episodes, key=lambda episode: (episode.fired_ms, episode.slot))


def _changes(
    rule: CompiledRule, broker_id: int, slots: Slots, gone: RemovedObjects, start_ms: int, end_ms: int
) -> tuple[list[Changes], ActiveObjects]:
    """Take a rule through the history as the live evaluation does: each time from the last moment on, to see gaps.

    Return what changed, and the objects that are not inactive at the end.
    """
    active, history = nothing(), []
    after_ms = until_ms = start_ms
    while until_ms < end_ms:
        until_ms = min(until_ms + SPAN_MS, end_ms)
        moments = RuleReader(broker_id, after_ms, until_ms).moments(rule, slots)
        active, changes = run(rule, moments, active, gone)
        history += changes
        after_ms = int(moments.times_ms[-1]) if len(moments.times_ms) else after_ms
    return history, active


def _parts(rule: CompiledRule, broker_id: int, slots: Slots, start_ms: int, end_ms: int) -> Iterator[Slots]:
    """Yield the objects that can have fired at all, some at a time."""
    is_stored = rule.measure != STALENESS and (rule.scope.kind, rule.measure) not in PROBLEMS
    if is_stored and not rule.condition.predict_ms and len(slots) > FEW:
        slots = _candidates(rule, broker_id, slots, start_ms, end_ms)
    for first in range(0, len(slots), AT_ONCE):
        yield slots[first : first + AT_ONCE]


def _candidates(rule: CompiledRule, broker_id: int, slots: Slots, start_ms: int, end_ms: int) -> Slots:
    """Return the objects whose extreme of any ten minutes meets the condition.

    Of a measure without extremes, such as growth, only what it is made of tells: an object of which none of that ever
    changed has had one value all the time.
    """
    name, kind = rule.measure, rule.scope.kind
    definition = measure(kind, name)
    made_of = definition.needs if definition and definition.form is Form.DERIVED and definition.bounds is None else ()
    candidates = []
    for first in range(0, len(slots), 2_000):
        part = slots[first : first + 2_000]
        many = read_each(broker_id, kind, part.tolist(), [name, *made_of], start_ms, end_ms, step_ms=COARSE_MS)
        chosen = rule.condition.may_meet(many.low[name], many.high[name]).any(axis=1)
        for need in made_of:
            least = np.fmin.reduce(many.low[need], axis=1, initial=np.inf)
            chosen |= least < np.fmax.reduce(many.high[need], axis=1, initial=-np.inf)
        candidates.append(part[chosen])
    return np.concatenate(candidates)


def _episodes(
    broker: Broker, directory: Directory, rule: CompiledRule, changes: Sequence[Changes], open_yet: ActiveObjects
) -> Iterator[Episode]:
    kind = rule.scope.kind
    began: dict[int, int] = {}
    fired: dict[int, int] = {}
    over: dict[int, int] = {}
    peaks: dict[int, float] = {}

    def episode(slot: int, ended_ms: int | None) -> Episode:
        subject = directory.known(kind, slot)
        vhost, name = (subject.vhost, subject.name) if subject else ("", broker.name)
        return Episode(broker.id, slot, vhost, name, began[slot], fired.pop(slot), ended_ms, peaks[slot])

    for moment in changes:
        gone = set(moment.slots[moment.gone].tolist())
        for slot, before, after, peak in zip(
            *(column.tolist() for column in (moment.slots, moment.before, moment.after, moment.peak)), strict=True
        ):
            if before == Stage.INACTIVE:
                began[slot] = moment.at_ms
            peaks[slot] = peak
            if after == Stage.FIRING:
                fired.setdefault(slot, moment.at_ms)
            if after == Stage.RECOVERING:
                over[slot] = moment.at_ms
            if after == Stage.INACTIVE and slot in fired:
                yield episode(slot, over[slot] if before == Stage.RECOVERING and slot not in gone else moment.at_ms)
    # A change has the peak up to then; what still fires may have gone further since.
    peaks.update(zip(open_yet.slots.tolist(), open_yet.peak.tolist(), strict=True))
    for slot in list(fired):
        yield episode(slot, None)
