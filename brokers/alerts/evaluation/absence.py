"""Finds the names and patterns of a rule that no longer match anything on a broker, for rules that fire on that.

The alert belongs to the matching object that was deleted last, so it continues if that object had one or comes back.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np
from django.db.models import Q

from brokers.alerts.models import OnMissing
from brokers.alerts.rules.compiled_rule import CompiledRule
from brokers.alerts.rules.selection import FOREVER_MS, RULE_SLOT, RemovedObjects, RuleScope, build_scope_matcher
from brokers.core.arrays import Slots
from brokers.core.units.patterns import unescape_glob
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from brokers.registry.selection import NameSelection
from brokers.registry.slots import KnownObject, ObjectIndex

# A broker can have a million deleted queues.
_MOST_DELETED: Final = 1000
# A pattern with more queues than this is unlikely to lose all of them for a while, and too costly to check.
_MOST_TRACED: Final = 20

Period = tuple[int, int, int]


@dataclass(slots=True)
class AbsenceFinder:
    """Finds what is gone from one broker now. It queries the database once for each name or pattern that is gone."""

    broker_id: int
    _directory: ObjectIndex | None = None
    _revision: int = -1
    _unmatched: dict[RuleScope, list[RuleScope]] = field(default_factory=dict)
    _last_deleted: dict[RuleScope, KnownObject | None] = field(default_factory=dict)

    def find_absences(
        self, rule: CompiledRule, slots: Slots, directory: ObjectIndex, last_matches: Mapping[str, int]
    ) -> tuple[RemovedObjects | None, dict[str, int]]:
        """Return the objects to fire for, and the next call's `last_matches`. `slots` has the existing matches."""
        if not rule.condition.fires_if_gone or rule.scope.kind is Kind.BROKER:
            return None, {}
        if directory is not self._directory:
            self._last_deleted.clear()
        if directory is not self._directory or directory.revision != self._revision:
            self._unmatched.clear()
            self._directory, self._revision = directory, directory.revision
        if rule.scope not in self._unmatched:
            self._unmatched[rule.scope] = list(self._iter_unmatched(rule.scope, slots, directory))
        deleted = {"".join(part.names.include): self._last_deleted[part] for part in self._unmatched[rule.scope]}
        # Warren purges its record of a deleted object after a while, which doesn't bring the object back.
        kept = {pattern: slot for pattern, slot in last_matches.items() if pattern in deleted}
        periods = _list_lasting_periods(rule, [one for pattern, one in deleted.items() if pattern not in kept])
        periods += [(slot, 0, FOREVER_MS) for slot in kept.values()]
        return _build_absences(rule, periods), {pattern: one.slot for pattern, one in deleted.items() if one} | kept

    def _iter_unmatched(self, scope: RuleScope, slots: Slots, directory: ObjectIndex) -> Iterator[RuleScope]:
        objects = directory.by_slot.get(scope.kind, {})
        parts = _split_scope(scope)
        names = {objects[slot].name for slot in slots.tolist()} if len(parts) > 1 else set()
        for part in parts:
            if _matches_any(part.names, names) if len(parts) > 1 else len(slots):
                self._last_deleted.pop(part, None)
                continue
            if part not in self._last_deleted:
                self._last_deleted[part] = _load_last_deleted(self.broker_id, part)
            # Another process may have evaluated the polls in which an object came and went.
            recent = (objects[slot] for slot in directory.gone.get(scope.kind, ()))
            candidates = [self._last_deleted[part], *filter(build_scope_matcher(part), recent)]
            self._last_deleted[part] = _pick_last_deleted(filter(None, candidates))
            yield part


def find_past_absences(rule: CompiledRule, directory: ObjectIndex, start_ms: int, end_ms: int) -> RemovedObjects | None:
    """Return what was gone when, for a backtest. `directory` has the rule's objects that existed in the period."""
    if not rule.condition.fires_if_gone or rule.scope.kind is Kind.BROKER:
        return None
    periods: list[Period] = []
    for part in _split_scope(rule.scope):
        objects = list(filter(build_scope_matcher(part), directory.by_slot.get(part.kind, {}).values()))
        if all(one.gone_ms is not None for one in objects):
            last = _pick_last_deleted(objects) or _load_last_deleted(directory.broker_id, part)
            periods += _list_lasting_periods(rule, [last])
        if part.kind is Kind.QUEUE and 0 < len(objects) <= _MOST_TRACED:
            periods += _iter_interruptions(directory.broker_id, objects, start_ms, end_ms)
    return _build_absences(rule, periods)


def _iter_interruptions(broker_id: int, queues: Sequence[KnownObject], start_ms: int, end_ms: int) -> Iterator[Period]:
    """Yield the times in which none of the queues had a depth. Only the history shows that a queue came back."""
    slots = sorted(queue.slot for queue in queues)
    history = read_metrics_by_object(broker_id, Kind.QUEUE, slots, ["ready"], start_ms, end_ms, step_ms=1)
    is_present = ~np.isnan(history.values["ready"])
    seen = np.flatnonzero(is_present.any(axis=0))
    # A single unknown sample marks a time without polls.
    for place in np.flatnonzero(np.diff(seen) > 2).tolist():
        last, back = seen[place], seen[place + 1]
        yield slots[int(is_present[:, last].argmax())], int(history.times_ms[last + 1]), int(history.times_ms[back])


def _list_lasting_periods(rule: CompiledRule, deleted: Sequence[KnownObject | None]) -> list[Period]:
    """`deleted` has the last match of each unmatched pattern, or None if it never had one."""
    periods = [(one.slot, one.gone_ms or 0, FOREVER_MS) for one in deleted if one]
    if None in deleted and rule.condition.on_missing is OnMissing.FIRE and _applies_to_one_broker(rule.scope):
        periods.append((RULE_SLOT, 0, FOREVER_MS))
    return periods


def _applies_to_one_broker(scope: RuleScope) -> bool:
    """With several brokers, an object that one of them never had probably belongs on another."""
    return sum(map(scope.matches_broker, Broker.objects.values_list("name", flat=True))) == 1


def _build_absences(rule: CompiledRule, periods: Sequence[Period]) -> RemovedObjects | None:
    if not periods:
        return None
    if rule.condition.sum:
        periods = [(RULE_SLOT, since_ms, until_ms) for _, since_ms, until_ms in periods]
    return RemovedObjects.from_periods(periods)


def _split_scope(scope: RuleScope) -> list[RuleScope]:
    """Return a scope for each name or pattern."""
    if len(scope.names.include) < 2:
        return [scope]
    return [replace(scope, names=replace(scope.names, include=(pattern,))) for pattern in scope.names.include]


def _matches_any(selection: NameSelection, names: set[str]) -> bool:
    if name := selection.only_name:
        return name in names
    return any(map(selection.build_name_matcher(), names))


def _load_last_deleted(broker_id: int, scope: RuleScope) -> KnownObject | None:
    pattern = "".join(scope.names.include)
    name = unescape_glob(pattern)
    named = Q(name=name) if name else Q(name__startswith=re.split(r"[*?[\0]", pattern)[0])
    rows = BrokerObject.objects.filter(named, broker_id=broker_id, kind=scope.kind, gone_ms__isnull=False)
    columns = rows.order_by("-gone_ms").values_list("slot", "vhost", "name", "detail", "first_seen_ms", "gone_ms")
    objects = (KnownObject(*row[:3], bytes(row[3]), *row[4:]) for row in columns[:_MOST_DELETED])
    return _pick_last_deleted(filter(build_scope_matcher(scope), objects))


def _pick_last_deleted(objects: Iterable[KnownObject]) -> KnownObject | None:
    return max(objects, key=lambda one: (one.gone_ms or 0, one.slot), default=None)
