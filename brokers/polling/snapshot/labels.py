"""Caches which object ID each set of Prometheus labels refers to, to avoid parsing labels in every poll.

Each process has its own cache, keyed by the raw label bytes.
"""

import itertools
import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.metrics import Kind
from brokers.polling.snapshot.slot_positions import NOBODY, IdArrayCache, ValuesById
from brokers.rabbitmq.own_queues import is_tap_object
from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.incremental_parser import Labels
from brokers.registry.slots import UNDEFINED, ObjectIndex, ObjectName
from brokers.registry.temporary_queues import is_deleted_if_unreported, is_known_as_temporary

# Number of extra labels allowed before the cache is cleared. Objects are constantly created and deleted.
_SLACK = 5_000
# How long to ignore metrics for a queue after the definitions show that it was deleted. A former leader keeps reporting
# its last values (measured on 4.3: up to two minutes).
_STALE_MS = 180_000
# Number of label lists cached during a poll.
_LISTS = 6
_NONE: NDArray[np.int64] = np.empty(0, dtype=np.int64)
# The type field as encoded in a QueueDetail.
_QUORUM = b'"type":"quorum"'


def parse_object_name(raw: bytes, kind: Kind, *, escaped: bool = True) -> ObjectName | None:
    """Return the object name in a label set, or None if the labels don't identify an object of this kind."""
    labels = exposition.parse_labels(raw, escaped=escaped)
    if kind is Kind.VHOST:
        return ObjectName("", labels["vhost"]) if "vhost" in labels else None
    if kind.value not in labels or "vhost" not in labels:
        return None
    return ObjectName(labels["vhost"], labels[kind.value])


_numbers = itertools.count()


@dataclass(frozen=True, slots=True)
class _CachedObjectIds:
    of: tuple[int, Kind]
    slots: NDArray[np.int64]


@dataclass(slots=True)
class LabelCache:
    """Maps one broker's raw Prometheus labels to object IDs."""

    directory: ObjectIndex
    escaped: bool = True
    limit: int = _SLACK
    _number: int = field(default_factory=lambda: next(_numbers))
    _slots: dict[Kind, dict[bytes, int]] = field(default_factory=dict)
    # Recent label lists and their slots. Metrics in one family list the same objects in the same order, and comparing
    # two lists is three times faster than looking up each label (measured).
    _same: dict[Kind, deque[tuple[Sequence[bytes], NDArray[np.int64]]]] = field(default_factory=dict)
    # Slot positions cached between polls.
    placing: IdArrayCache = field(default_factory=IdArrayCache)
    # Values derived from the directory, each with the directory revision it is based on.
    _vhosts: dict[Kind, tuple[int, ValuesById]] = field(default_factory=dict)
    # The last vhost lookup for each kind: the input slots, the mapping used, and the result.
    _homes: dict[Kind, tuple[NDArray[np.int64], ValuesById, NDArray[np.int64]]] = field(default_factory=dict)
    _prefetch: tuple[int, ValuesById, ValuesById] = (-1, NOBODY, NOBODY)
    _declared: tuple[int, NDArray[np.int64], NDArray[np.int64]] = (-1, _NONE, _NONE)
    _expected: tuple[int, NDArray[np.int64]] = (-1, _NONE)
    # The queues that have left the snapshots. The next definitions refresh marks them as deleted.
    _vanished: frozenset[int] = frozenset()

    @property
    def node_count(self) -> int:
        """The number of nodes in the cluster, including those that are down."""
        return len(self.directory.by_slot.get(Kind.NODE, {}))

    def find_unregistered_objects(self, kind: Kind, labels: Sequence[bytes]) -> set[ObjectName]:
        """Return the objects in these Prometheus labels that have no ID yet, and cache the IDs of the others."""
        if self._get_cached_object_ids(kind, labels) is not None:
            return set()
        cache = self._slots.setdefault(kind, {})
        fresh = set(labels).difference(cache)
        if not fresh:
            self.resolve_slots(kind, labels)
            return set()
        if len(cache) > self.limit:
            cache.clear()
            fresh = set(labels)
            self.limit = _SLACK + len(fresh) + len(fresh) // 4
        missing: set[ObjectName] = set()
        for raw in fresh:
            name = parse_object_name(raw, kind, escaped=self.escaped)
            # Without an ID, a tap's queue reaches no page, total, detector or alert rule.
            if name is None or (kind in {Kind.QUEUE, Kind.EXCHANGE} and is_tap_object(name.name)):
                cache[raw] = -1
                continue
            slot = self.directory.get_object_id(kind, *name)
            if slot is None:
                missing.add(name)
            else:
                cache[raw] = slot
        return missing

    def resolve_slots(self, kind: Kind, labels: Sequence[bytes]) -> NDArray[np.int64]:
        """Return the object ID for each set of Prometheus labels, or -1 if the object has no ID."""
        cached = self._get_cached_object_ids(kind, labels)
        if cached is not None:
            return cached
        cache = self._slots.setdefault(kind, {})
        slots = np.fromiter(map(cache.get, labels, itertools.repeat(-2)), dtype=np.int64, count=len(labels))
        if (slots == -2).any():  # the cache was cleared after these labels were added
            self.find_unregistered_objects(kind, labels)
            return np.fromiter(map(cache.get, labels, itertools.repeat(-1)), dtype=np.int64, count=len(labels))
        slots.setflags(write=False)
        self._cache_object_ids(kind, labels, slots)
        return slots

    def _get_cached_object_ids(self, kind: Kind, labels: Sequence[bytes]) -> NDArray[np.int64] | None:
        lists = self._same.get(kind, ())
        if (
            isinstance(labels, Labels)
            and isinstance(labels.memo, _CachedObjectIds)
            and labels.memo.of == (self._number, kind)
        ):
            cached: NDArray[np.int64] | None = labels.memo.slots
            if not any(slots is cached for _, slots in lists):
                self._cache_object_ids(kind, labels, labels.memo.slots)
            return cached
        cached = next((slots for earlier, slots in lists if earlier == labels), None)
        if cached is not None:
            self._cache_object_ids(kind, labels, cached)
        return cached

    def _cache_object_ids(self, kind: Kind, labels: Sequence[bytes], slots: NDArray[np.int64]) -> None:
        self._same.setdefault(kind, deque(maxlen=_LISTS)).append((labels, slots))
        if isinstance(labels, Labels):
            labels.memo = _CachedObjectIds((self._number, kind), slots)

    def prune(self, now_ms: int) -> None:
        """At the end of a poll, drop its label lists, and the IDs of deleted objects that are no longer reported."""
        for kind in (Kind.QUEUE, Kind.EXCHANGE, Kind.VHOST):
            lists = [slots for _, slots in self._same.get(kind, ())]
            if kind is Kind.VHOST and Kind.QUEUE in self._homes:
                # The vhost list can omit a vhost whose queues are still reported.
                lists.append(self._homes[Kind.QUEUE][2])
            gone = self.directory.list_evictable_object_ids(kind, now_ms)
            # Exchanges are not reported in every poll.
            if gone and (lists or kind is not Kind.EXCHANGE):
                self._evict_object_ids(
                    kind, set(gone) - set(np.intersect1d(gone, np.concatenate([_NONE, *lists])).tolist())
                )
        self._same.clear()
        self.placing.prune()

    def _evict_object_ids(self, kind: Kind, dropped: set[int]) -> None:
        self.directory.evict_objects(kind, dropped)
        if dropped and kind in self._slots:
            self._slots[kind] = {raw: slot for raw, slot in self._slots[kind].items() if slot not in dropped}
            # Invalidate existing memos, which may contain the evicted slots.
            self._number = next(_numbers)

    def get_deleted_object_ids(self, kind: Kind) -> NDArray[np.int64]:
        return np.array(sorted(self.directory.gone.get(kind, ())), dtype=np.int64)

    def get_recently_deleted_queue_ids(self, now_ms: int) -> NDArray[np.int64]:
        """Return the IDs of the queues that a recent definitions refresh found to be deleted."""
        queues = self.directory.by_slot.get(Kind.QUEUE, {})
        lately = [
            slot for slot in self.directory.gone.get(Kind.QUEUE, ()) if now_ms - (queues[slot].gone_ms or 0) < _STALE_MS
        ]
        return np.array(sorted(lately), dtype=np.int64)

    def get_declared_queue_ids(self) -> NDArray[np.int64]:
        """Return the sorted IDs of the queues in the definitions. The array stays the same until the queues change."""
        return self._get_queue_ids_and_quorum_queue_ids()[0]

    def get_expected_queue_ids(self) -> NDArray[np.int64]:
        """Return the sorted IDs of the queues that stay in a snapshot even if a healthy broker doesn't report them.

        A temporary queue that stops reporting has been deleted, which no definitions refresh needs to confirm.
        """
        if self._expected[0] != self.directory.revision:
            queues = self.directory.by_slot.get(Kind.QUEUE, {})
            expected = [
                slot for slot in self.get_declared_queue_ids().tolist() if not is_deleted_if_unreported(queues[slot])
            ]
            self._expected = self.directory.revision, np.array(expected, dtype=np.int64)
        return self._expected[1]

    def select_lasting_queue_ids(self, slots: NDArray[np.int64] | NDArray[np.uint32]) -> NDArray[np.int64]:
        """Return the IDs of the given queues whose settings have been read and that aren't temporary."""
        queues = (self.directory.get_object(Kind.QUEUE, slot) for slot in slots.tolist())
        lasting = [one.slot for one in queues if one and one.detail != UNDEFINED and not is_known_as_temporary(one)]
        return np.array(lasting, dtype=np.int64)

    def record_vanished_queues(self, present: NDArray[np.uint32]) -> None:
        """Remember which queues are missing from the latest snapshot, whose queue IDs are `present`."""
        self._vanished = frozenset()
        if self.directory.count(Kind.QUEUE) > len(present):
            self._vanished = frozenset(self.directory.by_slot[Kind.QUEUE]).difference(present.tolist())

    def count_vanished_queues(self, directory: ObjectIndex) -> int:
        """Return how many queues have left the snapshots, but aren't marked as deleted in `directory` yet."""
        queues = directory.by_slot.get(Kind.QUEUE, {})
        return sum(slot in queues and queues[slot].gone_ms is None for slot in self._vanished)

    def get_quorum_queue_ids(self) -> NDArray[np.int64]:
        return self._get_queue_ids_and_quorum_queue_ids()[1]

    def _get_queue_ids_and_quorum_queue_ids(self) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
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

    def get_vhost_ids(self, slots: NDArray[np.int64], kind: Kind = Kind.QUEUE) -> NDArray[np.int64]:
        """Return each queue's or exchange's vhost ID, or -1. The result is cached until the broker's objects change."""
        directory = self.directory
        revision, homes = self._vhosts.get(kind, (-1, NOBODY))
        if revision != directory.revision:
            by_name = {name.name: slot for name, slot in directory.by_name.get(Kind.VHOST, {}).items()}
            objects = directory.by_slot.get(kind, {})
            homes = ValuesById.from_unsorted(
                objects, [by_name.get(entry.vhost, -1) for entry in objects.values()], np.int64
            )
            self._vhosts[kind] = directory.revision, homes
        cached = self._homes.get(kind)
        if cached is None or cached[0] is not slots or cached[1] is not homes:
            cached = self._homes[kind] = slots, homes, homes.get_values(slots, -1)
        return cached[2]

    def get_prefetch_limits(self, queues: NDArray[np.int64]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
        """Return each queue's total prefetch limit and consumer count at the last definitions refresh, or NaN."""
        directory = self.directory
        revision, limits, consumers = self._prefetch
        if revision != directory.revision:
            registered = directory.by_slot.get(Kind.QUEUE, {})
            pairs = [_decode_prefetch(queue.detail) for queue in registered.values()]
            limits = ValuesById.from_unsorted(registered, [pair[0] for pair in pairs], np.float64)
            consumers = ValuesById.from_unsorted(registered, [pair[1] for pair in pairs], np.float64)
            self._prefetch = directory.revision, limits, consumers
        return limits.get_values(queues, np.nan), consumers.get_values(queues, np.nan)


class _Prefetch(msgspec.Struct, frozen=True):
    """The prefetch fields of a QueueDetail."""

    prefetch: float | None = None
    prefetch_consumers: float | None = None


_prefetch_decoder = msgspec.json.Decoder(_Prefetch)


def _decode_prefetch(detail: bytes) -> tuple[float, float]:
    if b'"prefetch"' not in detail:  # avoids decoding for most queues
        return math.nan, math.nan
    fields = _prefetch_decoder.decode(detail)
    if fields.prefetch is None or fields.prefetch_consumers is None:
        return math.nan, math.nan
    return fields.prefetch, fields.prefetch_consumers


_caches = BrokerCache(lambda broker_id: LabelCache(ObjectIndex(broker_id)))


def get_label_cache(broker_id: int) -> LabelCache:
    return _caches[broker_id]


def count_polled_objects(directory: ObjectIndex) -> int:
    """Return the larger of the queue and exchange counts, which determines the poll intervals."""
    vanished = get_label_cache(directory.broker_id).count_vanished_queues(directory)
    return max(directory.count(Kind.QUEUE) - vanished, directory.count(Kind.EXCHANGE))
