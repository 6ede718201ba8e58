"""Selects the objects that a rule applies to, using glob patterns on vhost and name."""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase, translate

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.models import Rule
from brokers.core.arrays import Slots
from brokers.metrics.series.metrics import Kind
from brokers.metrics.streams import is_stream
from brokers.registry.selection import EVERYTHING, NameSelection, is_dead_letter_detail, is_meant_to_wait, is_work_queue
from brokers.registry.slots import KnownObject, ObjectIndex
from brokers.status.details import get_queue_traits

# The broker itself has no slot in the registry.
_THE_BROKER: Slots = np.zeros(1, np.uint32)
# Stands for the selection as a whole: its sum, or a name that never existed. No object has an ID this high.
RULE_SLOT = 2**31 - 1
THE_RULE: Slots = np.array([RULE_SLOT], np.uint32)
FOREVER_MS = 2**63 - 1


@dataclass(frozen=True, slots=True)
class RuleScope:
    """Selects a rule's objects. `broker` and `vhost` are glob patterns that match everything if empty.

    `dead_letters` matches only dead-letter queues, `consumed` skips those, and `backlogs` skips streams.
    """

    kind: Kind
    broker: str = ""
    vhost: str = ""
    names: NameSelection = EVERYTHING
    dead_letters: bool = False
    consumed: bool = False
    backlogs: bool = False

    def matches_broker(self, name: str) -> bool:
        return not self.broker or fnmatchcase(name, self.broker)


def build_scope(rule: Rule) -> RuleScope:
    """Return a rule's scope.

    Without a name pattern, consumer lag rules skip dead-letter queues, where messages are expected to wait. Queue depth
    rules then skip streams, which keep messages after they are consumed.
    """
    names = rule.selection
    backlogs = rule.kind == Kind.QUEUE and rule.measure in {"ready", "total"} and not names.include
    consumed = rule.measure == "time_lag" and not (rule.dead_letters or names.include or names.work_queues_only)
    return RuleScope(Kind(rule.kind), rule.broker, rule.vhost, names, rule.dead_letters, consumed, backlogs)


def find_matching_object_ids(scope: RuleScope, directory: ObjectIndex, *, existing: bool = True) -> Slots:
    """Return the sorted IDs of the objects in a scope. `existing=False` includes deleted objects."""
    if scope.kind is Kind.BROKER:
        return _THE_BROKER
    test = build_scope_matcher(scope)
    objects = directory.by_slot.get(scope.kind, {}).values()
    slots = [entry.slot for entry in objects if (entry.gone_ms is None or not existing) and test(entry)]
    return np.array(sorted(slots), dtype=np.uint32)


def build_scope_matcher(scope: RuleScope) -> Callable[[KnownObject], bool]:
    # For a vhost, the vhost pattern is matched against its name.
    vhosts = re.compile(translate(scope.vhost)).match if scope.vhost else None
    matches_name = scope.names.build_name_matcher()

    def is_in_scope(entry: KnownObject) -> bool:
        vhost = entry.name if scope.kind is Kind.VHOST else entry.vhost
        return (
            matches_name(entry.name)
            and (vhosts is None or vhosts(vhost) is not None)
            and (not scope.dead_letters or is_dead_letter_detail(entry.detail))
            and not (scope.consumed and is_meant_to_wait(entry.detail))
            and not (scope.backlogs and is_stream(entry.detail))
            and (not scope.names.work_queues_only or is_work_queue(entry.name, entry.detail))
        )

    return is_in_scope


@dataclass(frozen=True, slots=True)
class RemovedObjects:
    """Objects that don't exist from `since_ms` until `until_ms`. An object can be listed several times."""

    slots: Slots
    since_ms: NDArray[np.int64]
    until_ms: NDArray[np.int64]

    @classmethod
    def from_periods(cls, periods: Sequence[tuple[int, int, int]]) -> RemovedObjects:
        """Take each period as an object ID, a start and an end."""
        slots, since_ms, until_ms = np.array(periods, np.int64).reshape(-1, 3).T
        return cls(slots.astype(np.uint32), since_ms, until_ms)

    def get_ids_deleted_as_of(self, moment_ms: int) -> Slots:
        return self.slots[(self.since_ms <= moment_ms) & (moment_ms < self.until_ms)]

    def select_objects(self, slots: Slots) -> RemovedObjects:
        kept = np.isin(self.slots, slots)
        return RemovedObjects(self.slots[kept], self.since_ms[kept], self.until_ms[kept])


def add_out_of_scope_objects(gone: RemovedObjects, active: Slots, watched: Slots) -> RemovedObjects:
    """Return the deleted objects (`gone`), plus those that still have an alert but no longer match the rule.

    For example, a queue no longer matches a rule for dead-letter queues once it becomes an ordinary queue.
    """
    missing = active[~np.isin(active, watched) & ~np.isin(active, gone.slots)].tolist() if len(active) else []
    if not missing:
        return gone
    periods = list(zip(gone.slots.tolist(), gone.since_ms.tolist(), gone.until_ms.tolist(), strict=True))
    return RemovedObjects.from_periods(periods + [(slot, 0, FOREVER_MS) for slot in missing])


def find_removed_objects(kind: Kind, directory: ObjectIndex) -> RemovedObjects:
    objects = directory.by_slot.get(kind, {}).values()
    periods = sorted((entry.slot, entry.gone_ms, FOREVER_MS) for entry in objects if entry.gone_ms is not None)
    return RemovedObjects.from_periods(periods)


@dataclass(slots=True)
class RuleMatchCache:
    """Caches which of a broker's objects each rule applies to. An object is rechecked only when it changes."""

    directory: ObjectIndex | None = None
    revision: int = -1
    objects: dict[str, dict[int, KnownObject]] = field(default_factory=dict)
    slots: dict[RuleScope, Slots] = field(default_factory=dict)
    removed: dict[Kind, RemovedObjects] = field(default_factory=dict)
    down: Slots | None = None

    def get_matching_object_ids(self, scope: RuleScope, directory: ObjectIndex) -> Slots:
        self._refresh(directory)
        if scope not in self.slots:
            self.slots[scope] = find_matching_object_ids(scope, directory)
        return self.slots[scope]

    def get_removed_objects(self, kind: Kind, directory: ObjectIndex) -> RemovedObjects:
        self._refresh(directory)
        if kind not in self.removed:
            self.removed[kind] = find_removed_objects(kind, directory)
        return self.removed[kind]

    def has_down_queue(self, slots: Slots, directory: ObjectIndex) -> bool:
        """Return whether one of these queues is down or has lost its quorum."""
        self._refresh(directory)
        if self.down is None:
            queues = directory.by_slot.get(Kind.QUEUE, {}).values()
            self.down = np.array([queue.slot for queue in queues if get_queue_traits(queue).broken], np.uint32)
        return bool(len(self.down) and np.isin(self.down, slots).any())

    def _refresh(self, directory: ObjectIndex) -> None:
        if directory is self.directory and directory.revision == self.revision:
            return
        self.removed.clear()
        self.down = None
        if directory is not self.directory:
            self.slots.clear()
        for kind, by_slot in directory.by_slot.items():
            before = self.objects.get(kind, {})
            fresh = [entry for slot, entry in by_slot.items() if before.get(slot) is not entry]
            touched = np.array([*(entry.slot for entry in fresh), *(before.keys() - by_slot.keys())], np.uint32)
            if len(touched):
                self.objects[kind] = dict(by_slot)
                existing = [entry for entry in fresh if entry.gone_ms is None]
                self._update_matches_for_changed_objects(kind, touched, existing)
        self.directory, self.revision = directory, directory.revision

    def _update_matches_for_changed_objects(self, kind: str, touched: Slots, fresh: Sequence[KnownObject]) -> None:
        for scope, slots in self.slots.items():
            if scope.kind == kind:
                test = build_scope_matcher(scope)
                matching = np.array([entry.slot for entry in fresh if test(entry)], np.uint32)
                self.slots[scope] = np.union1d(slots[~np.isin(slots, touched)], matching)


def merge_object_ids(many: Iterable[Slots]) -> Slots:
    """Merge sorted arrays of object IDs into one sorted array without duplicates."""
    # Rules with the same scope share one array.
    some = list({id(slots): slots for slots in many if len(slots)}.values())
    merged = np.sort(np.concatenate([np.empty(0, np.uint32), *some]))
    later, earlier = merged[1:], merged[:-1]
    is_new: NDArray[np.bool_] = later != earlier
    first, others = merged[:1], later[is_new]
    return np.concatenate((first, others))
