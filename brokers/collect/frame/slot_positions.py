"""Where slots stand among others, found once and remembered: from tick to tick mostly the same objects are told of.

What is remembered belongs to arrays and not to what is in them: whoever asks hands in the same arrays again, and never
changes them. Nothing is kept longer than it is asked for.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar, cast

import numpy as np
from numpy.typing import NDArray

from brokers.series.current import aligner

T = TypeVar("T")
Slots = NDArray[np.int64]
Floats = NDArray[np.float64]

# Ticks that something may stay unasked for: what was asked for again, for dearer families come in every second or
# fourth; and what was not.
_UNASKED, _UNASKED_YET = 4, 1


@dataclass(frozen=True, slots=True)
class Place:
    """Where given slots stand among wanted ones: `position` of those at `which` (None: of all of them).

    `mentions`: of each wanted slot, how often it was given; `once`: none of them was given twice.
    """

    position: NDArray[np.intp]
    which: NDArray[np.bool_] | None
    mentions: NDArray[np.intp]
    once: bool


@dataclass(slots=True)
class _Kept:
    # The arrays themselves, so that none gets the id of another that was let go.
    arrays: tuple[object, ...]
    answer: object
    unasked: int = 0
    asked_again: bool = False


class Placing:
    """What is remembered of one broker."""

    def __init__(self) -> None:
        self._kept: dict[Hashable, _Kept] = {}

    def place(self, slots: Slots, among: Slots) -> Place:
        """Return where `slots` (-1: none) stand among `among`, which ascend."""
        return self._of("place", (slots, among), lambda: _place(slots, among))

    def union(self, arrays: Sequence[Slots]) -> tuple[Slots, Slots]:
        """Return the slots that any of several arrays has, ascending, and those that more than one has."""
        return self._of("union", tuple(arrays), lambda: _union(arrays))

    def either(self, first: Slots, other: Slots) -> Slots:
        """Return the slots that are in one array or the other, both ascending; `first` itself where it has them all."""
        return self._of("either", (first, other), lambda: _either(first, other))

    def narrow(self, slots: Slots) -> NDArray[np.uint32]:
        """Return slots as a table has them."""
        return self._of("narrow", (slots,), lambda: slots.astype(np.uint32))

    def wide(self, slots: NDArray[np.uint32]) -> Slots:
        """Return a table's slots as they are computed with."""
        return self._of("wide", (slots,), lambda: slots.astype(np.int64))

    def distinct(self, slots: Slots) -> frozenset[int]:
        """Return the slots that are there, -1 left out."""
        return self._of("distinct", (slots,), lambda: frozenset(np.unique(slots[slots >= 0]).tolist()))

    def ascending(self, slots: frozenset[int]) -> Slots:
        """Return slots in their order, the same array for the same slots."""
        return self._by(("ascending", slots), (), lambda: np.array(sorted(slots), dtype=np.int64))

    def let_go(self) -> None:
        """Forget what was not asked for of late: a tick is over."""
        for kept in self._kept.values():
            kept.unasked += 1
        self._kept = {
            key: kept
            for key, kept in self._kept.items()
            if kept.unasked <= (_UNASKED if kept.asked_again else _UNASKED_YET)
        }

    def _of(self, what: str, arrays: tuple[object, ...], compute: Callable[[], T]) -> T:
        return self._by((what, *map(id, arrays)), arrays, compute)

    def _by(self, key: Hashable, arrays: tuple[object, ...], compute: Callable[[], T]) -> T:
        kept = self._kept.get(key)
        if kept is None:
            kept = self._kept[key] = _Kept(arrays, compute())
        else:
            kept.unasked, kept.asked_again = 0, True
        return cast("T", kept.answer)


@dataclass(frozen=True, slots=True, eq=False)
class BySlot:
    """A value a slot, of those alone that are known: slots are never given twice, while names come and go."""

    slots: Slots
    values: NDArray[Any]

    @classmethod
    def of(cls, slots: Collection[int], values: Sequence[float], kind: type[np.generic]) -> BySlot:
        """Return the values of slots that are in any order."""
        unsorted = np.fromiter(slots, dtype=np.int64, count=len(slots))
        order = np.argsort(unsorted)
        return cls(unsorted[order], np.array(values, dtype=kind)[order])

    def at(self, slots: Slots, missing: float) -> NDArray[Any]:
        """Return the values of some slots, `missing` where there is none. Not to be written into."""
        if np.array_equal(slots, self.slots):
            return self.values
        return aligner(self.slots, slots)(self.values, missing).astype(type(missing))


NOBODY = BySlot(np.empty(0, dtype=np.int64), np.empty(0))


def summed(slots: Slots, parts: Iterable[tuple[Slots, Floats]], placing: Placing, *, unsaid: float = np.nan) -> Floats:
    """Add up what several parts say of the same slots; `unsaid` where none says anything."""
    total = np.zeros(len(slots))
    mentions = np.zeros(len(slots), dtype=np.int64)
    for part_slots, all_values in parts:
        if len(part_slots) == 0 or len(slots) == 0:
            continue
        place = placing.place(part_slots, slots)
        values = all_values if place.which is None else all_values[place.which]
        if place.once:
            total[place.position] += values
        else:
            total += np.bincount(place.position, weights=values, minlength=len(slots))
        mentions += place.mentions
    return np.where(mentions > 0, total, unsaid)


def _place(slots: Slots, among: Slots) -> Place:
    if len(among) == 0:
        return Place(np.empty(0, dtype=np.intp), np.zeros(len(slots), dtype=np.bool_), np.empty(0, dtype=np.intp), True)
    position = np.minimum(np.searchsorted(among, slots), len(among) - 1)
    is_present = (among[position] == slots) & (slots >= 0)
    everywhere = bool(is_present.all())
    position = position if everywhere else position[is_present]
    mentions = np.bincount(position, minlength=len(among))
    return Place(position, None if everywhere else is_present, mentions, bool((mentions <= 1).all()))


def _either(first: Slots, other: Slots) -> Slots:
    union = np.union1d(first, other)
    return first if len(union) == len(first) else union


def _union(arrays: Sequence[Slots]) -> tuple[Slots, Slots]:
    everyone = np.concatenate(arrays) if arrays else np.empty(0, dtype=np.int64)
    distinct, claims = np.unique(everyone[everyone >= 0], return_counts=True)
    return distinct, distinct[claims > 1]
