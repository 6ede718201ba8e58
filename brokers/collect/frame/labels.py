"""From the labels of an exposition to slots, remembered per process so that a tick looks each label up and parses none.

Labels come as raw bytes, as they stand between the braces (see brokers.rabbitmq.exposition).
"""

from __future__ import annotations

import itertools
import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.collect.frame.slot_positions import NOBODY, BySlot, Placing
from brokers.rabbitmq import exposition
from brokers.rabbitmq.incremental_parser import Labels
from brokers.registry.slots import UNDEFINED, Directory, ObjectName
from brokers.series.metrics import Kind

# Labels that are remembered beyond those of the last tick, before the memory is emptied: names come and go.
_SLACK = 5_000
# For so long after the definitions found a queue gone, a node that still tells of it is not believed: one that led it
# before goes on telling its last figures [measured on 4.3: up to two minutes].
_STALE_MS = 180_000
# Lists of labels that are held during a tick.
_LISTS = 6
_NONE: NDArray[np.int64] = np.empty(0, dtype=np.int64)
# How a QueueDetail says its type.
_QUORUM = b'"type":"quorum"'


def object_name(raw: bytes, kind: Kind, *, escaped: bool = True) -> ObjectName | None:
    """Return the name of the object that labels belong to, None where they name none of this kind."""
    labels = exposition.labels(raw, escaped=escaped)
    if kind is Kind.VHOST:
        return ObjectName("", labels["vhost"]) if "vhost" in labels else None
    if kind.value not in labels or "vhost" not in labels:
        return None
    return ObjectName(labels["vhost"], labels[kind.value])


_numbers = itertools.count()


@dataclass(frozen=True, slots=True)
class _Memo:
    """What stands in a list of labels: their slots, and the number of the cache and the kind that they are of."""

    of: tuple[int, Kind]
    slots: NDArray[np.int64]


@dataclass(slots=True)
class LabelCache:
    """Slots by raw label bytes, of one broker."""

    directory: Directory
    escaped: bool = True
    limit: int = _SLACK
    _number: int = field(default_factory=lambda: next(_numbers))
    _slots: dict[Kind, dict[bytes, int]] = field(default_factory=dict)
    # The last lists of labels and their slots: metrics of one family name the same objects in the same order, and to
    # compare two lists is three times as fast as to look each label up [measured].
    _same: dict[Kind, deque[tuple[Sequence[bytes], NDArray[np.int64]]]] = field(default_factory=dict)
    # Where slots stand among others, from tick to tick.
    placing: Placing = field(default_factory=Placing)
    # What was computed of the directory, with the revision that it was computed at.
    _vhosts: dict[Kind, tuple[int, BySlot]] = field(default_factory=dict)
    # The homes that were asked for last, with the slots that they are of and the array of all that they are from.
    _homes: dict[Kind, tuple[NDArray[np.int64], BySlot, NDArray[np.int64]]] = field(default_factory=dict)
    _prefetch: tuple[int, BySlot, BySlot] = (-1, NOBODY, NOBODY)
    _declared: tuple[int, NDArray[np.int64], NDArray[np.int64]] = (-1, _NONE, _NONE)

    @property
    def nodes(self) -> int:
        """How many nodes the cluster has, those that are away included."""
        return len(self.directory.by_slot.get(Kind.NODE, {}))

    def unknown(self, kind: Kind, labels: Sequence[bytes]) -> set[ObjectName]:
        """Return the names among labels that have no slot yet, and remember the slots of all others."""
        if self._seen(kind, labels) is not None:
            return set()
        cache = self._slots.setdefault(kind, {})
        fresh = set(labels).difference(cache)
        if not fresh:
            self.slots(kind, labels)
            return set()
        if len(cache) > self.limit:
            cache.clear()
            fresh = set(labels)
            self.limit = _SLACK + len(fresh) + len(fresh) // 4
        missing: set[ObjectName] = set()
        for raw in fresh:
            name = object_name(raw, kind, escaped=self.escaped)
            if name is None:
                cache[raw] = -1
                continue
            slot = self.directory.slot(kind, *name)
            if slot is None:
                missing.add(name)
            else:
                cache[raw] = slot
        return missing

    def slots(self, kind: Kind, labels: Sequence[bytes]) -> NDArray[np.int64]:
        """Return the slot of each label, -1 where it names nothing that has one."""
        cached = self._seen(kind, labels)
        if cached is not None:
            return cached
        cache = self._slots.setdefault(kind, {})
        slots = np.fromiter(map(cache.get, labels, itertools.repeat(-2)), dtype=np.int64, count=len(labels))
        if (slots == -2).any():  # the memory was emptied since they were looked up
            self.unknown(kind, labels)
            return np.fromiter(map(cache.get, labels, itertools.repeat(-1)), dtype=np.int64, count=len(labels))
        slots.setflags(write=False)
        self._note(kind, labels, slots)
        return slots

    def _seen(self, kind: Kind, labels: Sequence[bytes]) -> NDArray[np.int64] | None:
        """Return the slots of labels that were looked up before, the same array for all that are the same."""
        lists = self._same.get(kind, ())
        if isinstance(labels, Labels) and isinstance(labels.memo, _Memo) and labels.memo.of == (self._number, kind):
            cached: NDArray[np.int64] | None = labels.memo.slots
            if not any(slots is cached for _, slots in lists):
                self._note(kind, labels, labels.memo.slots)
            return cached
        cached = next((slots for earlier, slots in lists if earlier == labels), None)
        if cached is not None:
            self._note(kind, labels, cached)
        return cached

    def _note(self, kind: Kind, labels: Sequence[bytes], slots: NDArray[np.int64]) -> None:
        self._same.setdefault(kind, deque(maxlen=_LISTS)).append((labels, slots))
        if isinstance(labels, Labels):
            labels.memo = _Memo((self._number, kind), slots)

    def let_go(self, now_ms: int) -> None:
        """Let the last lists go: the tick that they were of is over. Objects that are gone go too, unless told of."""
        for kind in (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST):
            lists = [slots for _, slots in self._same.get(kind, ())]
            gone = self.directory.long_gone(kind, now_ms)
            # Exchanges are not told of in every tick.
            if gone and (lists or kind is not Kind.EXCHANGE):
                self._drop(kind, set(gone) - set(np.intersect1d(gone, np.concatenate([_NONE, *lists])).tolist()))
        self._same.clear()
        self.placing.let_go()

    def _drop(self, kind: Kind, dropped: set[int]) -> None:
        self.directory.let_go(kind, dropped)
        if dropped and kind in self._slots:
            self._slots[kind] = {raw: slot for raw, slot in self._slots[kind].items() if slot not in dropped}
            # What was noted of older lists may have them.
            self._number = next(_numbers)

    def gone(self, kind: Kind) -> NDArray[np.int64]:
        """Return the slots of a kind whose objects were found gone."""
        return np.array(sorted(self.directory.gone.get(kind, ())), dtype=np.int64)

    def stale(self, now_ms: int) -> NDArray[np.int64]:
        """Return the slots of queues that the definitions lately found gone."""
        queues = self.directory.by_slot.get(Kind.QUEUE, {})
        lately = [
            slot for slot in self.directory.gone.get(Kind.QUEUE, ()) if now_ms - (queues[slot].gone_ms or 0) < _STALE_MS
        ]
        return np.array(sorted(lately), dtype=np.int64)

    def declared(self) -> NDArray[np.int64]:
        """Return the slots of the queues that the definitions have, ascending; the same array until they change."""
        return self._definitions()[0]

    def quorum_queues(self) -> NDArray[np.int64]:
        """Return the slots of the quorum queues among `declared`."""
        return self._definitions()[1]

    def _definitions(self) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
        revision, declared, quorum = self._declared
        if revision != self.directory.revision:
            deleted = {
                vhost.name for vhost in self.directory.by_slot.get(Kind.VHOST, {}).values() if vhost.gone_ms is not None
            }
            existing = sorted(
                (slot, _QUORUM in queue.detail)
                for slot, queue in self.directory.by_slot.get(Kind.QUEUE, {}).items()
                if queue.gone_ms is None and queue.detail != UNDEFINED and queue.vhost not in deleted
            )
            declared = np.array([slot for slot, _ in existing], dtype=np.int64)
            quorum = np.array([slot for slot, is_quorum in existing if is_quorum], dtype=np.int64)
            self._declared = self.directory.revision, declared, quorum
        return declared, quorum

    def vhosts_of(self, slots: NDArray[np.int64], kind: Kind = Kind.QUEUE) -> NDArray[np.int64]:
        """Return the vhost slot of each queue's or exchange's slot, -1 where the vhost has none.

        As long as the registry tells the same it is the same array for the same array.
        """
        directory = self.directory
        revision, homes = self._vhosts.get(kind, (-1, NOBODY))
        if revision != directory.revision:
            by_name = {name.name: slot for name, slot in directory.by_name.get(Kind.VHOST, {}).items()}
            objects = directory.by_slot.get(kind, {})
            homes = BySlot.of(objects, [by_name.get(entry.vhost, -1) for entry in objects.values()], np.int64)
            self._vhosts[kind] = directory.revision, homes
        cached = self._homes.get(kind)
        if cached is None or cached[0] is not slots or cached[1] is not homes:
            cached = self._homes[kind] = slots, homes, homes.at(slots, -1)
        return cached[2]

    def prefetch_of(self, queues: NDArray[np.int64]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
        """Return by queue slot what its consumers may hold, and how many consumers that was; NaN where unknown."""
        directory = self.directory
        revision, limits, consumers = self._prefetch
        if revision != directory.revision:
            registered = directory.by_slot.get(Kind.QUEUE, {})
            pairs = [_prefetch(queue.detail) for queue in registered.values()]
            limits = BySlot.of(registered, [pair[0] for pair in pairs], np.float64)
            consumers = BySlot.of(registered, [pair[1] for pair in pairs], np.float64)
            self._prefetch = directory.revision, limits, consumers
        return limits.at(queues, np.nan), consumers.at(queues, np.nan)


class _Prefetch(msgspec.Struct, frozen=True):
    """The part of a QueueDetail that a tick reads."""

    prefetch: float | None = None
    prefetch_consumers: float | None = None


_prefetch_decoder = msgspec.json.Decoder(_Prefetch)


def _prefetch(detail: bytes) -> tuple[float, float]:
    if b'"prefetch"' not in detail:  # spares most queues the decoding
        return math.nan, math.nan
    fields = _prefetch_decoder.decode(detail)
    if fields.prefetch is None or fields.prefetch_consumers is None:
        return math.nan, math.nan
    return fields.prefetch, fields.prefetch_consumers


_caches = ByBroker(lambda broker_id: LabelCache(Directory(broker_id)))


def cache_of(broker_id: int) -> LabelCache:
    """Return this process's directory and labels of a broker."""
    return _caches[broker_id]


def objects_in(directory: Directory) -> int:
    """Return how many queues or exchanges a broker has, whichever are more: intervals follow from that."""
    return max(directory.count(Kind.QUEUE), directory.count(Kind.EXCHANGE))
