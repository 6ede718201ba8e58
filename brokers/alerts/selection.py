"""Which objects of a broker a rule watches: by patterns of vhost and name, as in grants."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase, translate

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.alerts.machine import Slots
from brokers.alerts.models import Rule
from brokers.measures.streams import is_stream
from brokers.registry.details import QueueDetail
from brokers.registry.slots import Directory, KnownObject
from brokers.series.metrics import Kind

# The broker itself is no object of the registry.
_THE_BROKER: Slots = np.zeros(1, np.uint32)


@dataclass(frozen=True, slots=True)
class RuleScope:
    """What a rule watches; an empty pattern takes all.

    `dead_letters` takes dead-letter queues only, `consumed` all but those, `backlogs` all but streams.
    """

    kind: Kind
    broker: str = ""
    vhost: str = ""
    object: str = ""
    dead_letters: bool = False
    consumed: bool = False
    backlogs: bool = False

    def takes_broker(self, name: str) -> bool:
        """Tell whether the rule is about a broker of this name."""
        return not self.broker or fnmatchcase(name, self.broker)


def scope_of(rule: Rule) -> RuleScope:
    """Return what a stored rule watches.

    Rules on `time_lag` skip dead-letter queues unless they ask for them: messages wait there for a person.
    Rules on `ready` and `total` skip streams unless `object` is set: a stream keeps what was read.
    """
    backlogs = rule.kind == Kind.QUEUE and rule.measure in {"ready", "total"} and not rule.object
    consumed = rule.measure == "time_lag" and not (rule.dead_letters or rule.object)
    return RuleScope(Kind(rule.kind), rule.broker, rule.vhost, rule.object, rule.dead_letters, consumed, backlogs)


def slots_of(scope: RuleScope, directory: Directory, *, existing: bool = True) -> Slots:
    """Return the objects of a broker that match, by slot ascending: those that exist, or those that did too."""
    if scope.kind is Kind.BROKER:
        return _THE_BROKER
    test = matcher(scope)
    objects = directory.by_slot.get(scope.kind, {}).values()
    slots = [entry.slot for entry in objects if (entry.gone_ms is None or not existing) and test(entry)]
    return np.array(sorted(slots), dtype=np.uint32)


def matcher(scope: RuleScope) -> Callable[[KnownObject], bool]:
    """Return a test of objects."""
    # Vhosts are their own name, and have no other vhost.
    vhosts = re.compile(translate(scope.vhost)).match if scope.vhost else None
    names = re.compile(translate(scope.object)).match if scope.object else None

    def test(entry: KnownObject) -> bool:
        vhost = entry.name if scope.kind is Kind.VHOST else entry.vhost
        return (
            (names is None or names(entry.name) is not None)
            and (vhosts is None or vhosts(vhost) is not None)
            and (not (scope.dead_letters or scope.consumed) or holds_letters(entry) == scope.dead_letters)
            and not (scope.backlogs and is_stream(entry.detail))
        )

    return test


def holds_letters(queue: KnownObject) -> bool:
    """Tell whether an object is a dead-letter queue."""
    try:
        return msgspec.json.decode(queue.detail or b"{}", type=QueueDetail).holds_letters
    except msgspec.MsgspecError:
        return False


@dataclass(frozen=True, slots=True)
class RemovedObjects:
    """Objects that no longer exist, and since when: Unix milliseconds."""

    slots: Slots
    since_ms: NDArray[np.int64]

    def at(self, moment_ms: int) -> Slots:
        """Return those that were gone at a moment."""
        return self.slots[self.since_ms <= moment_ms]


def with_missing(gone: RemovedObjects, active: Slots, watched: Slots) -> RemovedObjects:
    """Return what is gone, with those of the `active` objects that are no longer watched.

    The directory let go of them, or they are no dead-letter queues any more.
    """
    missing = active[~np.isin(active, watched) & ~np.isin(active, gone.slots)].tolist() if len(active) else []
    if not missing:
        return gone
    slots, since = [*gone.slots.tolist(), *missing], [*gone.since_ms.tolist(), *([0] * len(missing))]
    return RemovedObjects(np.array(slots, np.uint32), np.array(since, np.int64))


def gone_of(kind: Kind, directory: Directory) -> RemovedObjects:
    """Return the objects of a kind that no longer exist."""
    objects = directory.by_slot.get(kind, {}).values()
    gone = sorted((entry.slot, entry.gone_ms) for entry in objects if entry.gone_ms is not None)
    return RemovedObjects(
        np.array([slot for slot, _ in gone], np.uint32), np.array([since for _, since in gone], np.int64)
    )


@dataclass(slots=True)
class Selections:
    """The selections of one broker's rules. Where objects come or go, only those are matched with each rule again."""

    directory: Directory | None = None
    revision: int = -1
    objects: dict[str, dict[int, KnownObject]] = field(default_factory=dict)
    slots: dict[RuleScope, Slots] = field(default_factory=dict)
    removed: dict[Kind, RemovedObjects] = field(default_factory=dict)

    def of(self, scope: RuleScope, directory: Directory) -> Slots:
        """Return `slots_of`."""
        self._renew(directory)
        if scope not in self.slots:
            self.slots[scope] = slots_of(scope, directory)
        return self.slots[scope]

    def gone(self, kind: Kind, directory: Directory) -> RemovedObjects:
        """Return `gone_of`, computed once for each revision of the directory."""
        self._renew(directory)
        if kind not in self.removed:
            self.removed[kind] = gone_of(kind, directory)
        return self.removed[kind]

    def _renew(self, directory: Directory) -> None:
        if directory is self.directory and directory.revision == self.revision:
            return
        self.removed.clear()
        if directory is not self.directory:
            self.slots.clear()
        for kind, by_slot in directory.by_slot.items():
            before = self.objects.get(kind, {})
            fresh = [entry for slot, entry in by_slot.items() if before.get(slot) is not entry]
            touched = np.array([*(entry.slot for entry in fresh), *(before.keys() - by_slot.keys())], np.uint32)
            if len(touched):
                self.objects[kind] = dict(by_slot)
                self._match(kind, touched, [entry for entry in fresh if entry.gone_ms is None])
        self.directory, self.revision = directory, directory.revision

    def _match(self, kind: str, touched: Slots, fresh: Sequence[KnownObject]) -> None:
        for scope, slots in self.slots.items():
            if scope.kind == kind:
                test = matcher(scope)
                matching = np.array([entry.slot for entry in fresh if test(entry)], np.uint32)
                self.slots[scope] = np.union1d(slots[~np.isin(slots, touched)], matching)


def union(many: Iterable[Slots]) -> Slots:
    """Return the slots that are in any of these, ascending. Each of them is ascending, and slots are given densely."""
    # Rules that watch the same have the same array.
    some = list({id(slots): slots for slots in many if len(slots)}.values())
    present = np.zeros(1 + max((int(slots[-1]) for slots in some), default=-1), np.bool_)
    for slots in some:
        present[slots] = True
    return np.flatnonzero(present).astype(np.uint32)
