"""Caches the results of operations on arrays of object IDs, which rarely change between polls.

The cache is keyed by each array's identity, not its content, so callers must reuse the same arrays and never modify
them. Unused entries expire.
"""

from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, cast

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series.current import build_reorder_function

Slots = NDArray[np.int64]

# Number of polls that an unused entry is kept, if it has been reused before and if it hasn't. Expensive families are
# fetched only every second or fourth poll.
_UNASKED, _UNASKED_YET = 4, 1


@dataclass(frozen=True, slots=True)
class IdPositions:
    """The result of looking up several object IDs in a sorted array.

    - `position`: the array index of each ID that was found.
    - `which`: a mask of the IDs that were found, or None if all were found.
    - `mentions`: how many times each element of the array was looked up.
    - `once`: True if no element was looked up more than once.
    """

    position: NDArray[np.intp]
    which: NDArray[np.bool_] | None
    mentions: NDArray[np.intp]
    once: bool


@dataclass(slots=True)
class _CacheEntry:
    # Holding the arrays prevents their IDs from being reused.
    arrays: tuple[object, ...]
    answer: object
    unasked: int = 0
    asked_again: bool = False


class IdArrayCache:
    """Caches the results of operations on one broker's arrays of object IDs."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, _CacheEntry] = {}

    def find_positions(self, slots: Slots, among: Slots) -> IdPositions:
        """Return the position of each object ID in the sorted array `among`. IDs of -1 are ignored."""
        return self._memoize_by_identity("place", (slots, among), lambda: _find_positions(slots, among))

    def find_union_and_overlap(self, arrays: Sequence[Slots]) -> tuple[Slots, Slots]:
        """Return the sorted union of the ID arrays, and the IDs that occur more than once."""
        return self._memoize_by_identity("union", tuple(arrays), lambda: _find_union_and_overlap(arrays))

    def merge_sorted(self, first: Slots, other: Slots) -> Slots:
        """Return the union of two sorted ID arrays, or `first` itself if it already contains every ID."""
        return self._memoize_by_identity("either", (first, other), lambda: _merge_sorted(first, other))

    def to_uint32(self, slots: Slots) -> NDArray[np.uint32]:
        """Convert object IDs to uint32, the type that snapshot tables use."""
        return self._memoize_by_identity("narrow", (slots,), lambda: slots.astype(np.uint32))

    def to_int64(self, slots: NDArray[np.uint32]) -> Slots:
        """Convert object IDs to int64, the type that calculations use."""
        return self._memoize_by_identity("wide", (slots,), lambda: slots.astype(np.int64))

    def to_set(self, slots: Slots) -> frozenset[int]:
        """Return the object IDs as a set, without the placeholder -1."""
        return self._memoize_by_identity("distinct", (slots,), lambda: frozenset(np.unique(slots[slots >= 0]).tolist()))

    def to_sorted_array(self, slots: frozenset[int]) -> Slots:
        """Return a set of object IDs as a sorted array. Equal sets share the same array."""
        return self._memoize(("ascending", slots), (), lambda: np.array(sorted(slots), dtype=np.int64))

    def prune(self) -> None:
        """At the end of a poll, evict the entries that were not used recently."""
        for kept in self._kept.values():
            kept.unasked += 1
        self._kept = {
            key: kept
            for key, kept in self._kept.items()
            if kept.unasked <= (_UNASKED if kept.asked_again else _UNASKED_YET)
        }

    def _memoize_by_identity[T](self, what: str, arrays: tuple[object, ...], compute: Callable[[], T]) -> T:
        return self._memoize((what, *map(id, arrays)), arrays, compute)

    def _memoize[T](self, key: Hashable, arrays: tuple[object, ...], compute: Callable[[], T]) -> T:
        kept = self._kept.get(key)
        if kept is None:
            kept = self._kept[key] = _CacheEntry(arrays, compute())
        else:
            kept.unasked, kept.asked_again = 0, True
        return cast("T", kept.answer)


@dataclass(frozen=True, slots=True, eq=False)
class ValuesById:
    """A sparse mapping. An array indexed by ID would keep growing, because IDs are never reused."""

    slots: Slots
    values: NDArray[Any]

    @classmethod
    def from_unsorted(cls, slots: Collection[int], values: Sequence[float], kind: type[np.generic]) -> ValuesById:
        unsorted = np.fromiter(slots, dtype=np.int64, count=len(slots))
        order = np.argsort(unsorted)
        return cls(unsorted[order], np.array(values, dtype=kind)[order])

    def get_values(self, slots: Slots, missing: float) -> NDArray[Any]:
        """Return the value for each object ID, or `missing` if there is none. Don't modify the result."""
        if np.array_equal(slots, self.slots):
            return self.values
        return build_reorder_function(self.slots, slots)(self.values, missing).astype(type(missing))


NOBODY = ValuesById(np.empty(0, dtype=np.int64), np.empty(0))


def sum_by_object_id(
    slots: Slots, parts: Iterable[tuple[Slots, Floats]], placing: IdArrayCache, *, unsaid: float = np.nan
) -> Floats:
    """Return a total for each ID in `slots`, or `unsaid` if it has no values. `parts` are pairs of IDs and values."""
    total = np.zeros(len(slots))
    mentions = np.zeros(len(slots), dtype=np.int64)
    for part_slots, all_values in parts:
        if len(part_slots) == 0 or len(slots) == 0:
            continue
        place = placing.find_positions(part_slots, slots)
        values = all_values if place.which is None else all_values[place.which]
        if place.once:
            total[place.position] += values
        else:
            total += np.bincount(place.position, weights=values, minlength=len(slots))
        mentions += place.mentions
    return np.where(mentions > 0, total, unsaid)


def _find_positions(slots: Slots, among: Slots) -> IdPositions:
    if len(among) == 0:
        return IdPositions(
            np.empty(0, dtype=np.intp), np.zeros(len(slots), dtype=np.bool_), np.empty(0, dtype=np.intp), True
        )
    position = np.minimum(np.searchsorted(among, slots), len(among) - 1)
    is_present = (among[position] == slots) & (slots >= 0)
    everywhere = bool(is_present.all())
    position = position if everywhere else position[is_present]
    mentions = np.bincount(position, minlength=len(among))
    return IdPositions(position, None if everywhere else is_present, mentions, bool((mentions <= 1).all()))


def _merge_sorted(first: Slots, other: Slots) -> Slots:
    union = np.union1d(first, other)
    return first if len(union) == len(first) else union


def _find_union_and_overlap(arrays: Sequence[Slots]) -> tuple[Slots, Slots]:
    everyone = np.concatenate(arrays) if arrays else np.empty(0, dtype=np.int64)
    distinct, claims = np.unique(everyone[everyone >= 0], return_counts=True)
    return distinct, distinct[claims > 1]
