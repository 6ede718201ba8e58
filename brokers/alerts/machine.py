"""An alert's way from pending to its end, moment by moment, for all objects of a rule at once. Pure.

The live evaluation and the backtest take each moment through the same `step`. Time counts, not polls: what two known
values say held in between too, unless they are more than COUNTS_MOST_MS apart. While nothing is known, an alert neither
begins, fires nor ends.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import IntEnum
from typing import TypeVar

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.condition import Condition, Flags, Values

Slots = NDArray[np.uint32]
Times = NDArray[np.int64]
_T = TypeVar("_T", bound=np.generic)

# The figures that are read least often come every five minutes; one of them may be a minute late.
COUNTS_MOST_MS = 360_000


class Stage(IntEnum):
    """Where an object stands with a rule."""

    INACTIVE = 0
    PENDING = 1
    FIRING = 2
    RECOVERING = 3


@dataclass(frozen=True, slots=True)
class ActiveObjects:
    """The objects that are not inactive, by slot ascending; arrays of one length.

    `lasted_ms`: for how long the condition has been seen to hold (pending) or to be over (recovering). `known_ms`: the
    last moment at which a known value said so. `peak`: the value furthest beyond the threshold.
    """

    at_ms: int
    slots: Slots
    stages: NDArray[np.int8]
    lasted_ms: Times
    known_ms: Times
    peak: Values


@dataclass(frozen=True, slots=True)
class Changes:
    """Objects that went from one stage to another at one moment, by slot; `gone`: since the object is no more."""

    at_ms: int
    slots: Slots
    before: NDArray[np.int8]
    after: NDArray[np.int8]
    values: Values
    peak: Values
    gone: Flags

    def __len__(self) -> int:
        return len(self.slots)


def nothing(at_ms: int = 0) -> ActiveObjects:
    """Return what is remembered where nothing is pending or fires."""
    none = np.empty(0, np.int64)
    return ActiveObjects(at_ms, np.empty(0, np.uint32), np.empty(0, np.int8), none, none, np.empty(0))


def step(
    rule: Condition, previous: ActiveObjects, at_ms: int, slots: Slots, values: Values, gone: Slots | None = None
) -> tuple[ActiveObjects, Changes | None]:
    """Take one moment in: the values of the objects that the rule watches, `slots` ascending.

    `gone` are objects that no longer exist: their alerts end. Returns what is remembered, and what changed.
    """
    met = rule.met(values)
    if not len(previous.slots) and not met.any():
        return replace(previous, at_ms=at_ms), None
    active = np.union1d(previous.slots, slots[met]).astype(np.uint32)
    value = _at(active, slots, values, np.nan)
    before = _at(active, previous.slots, previous.stages, np.int8(Stage.INACTIVE))
    lasted = _at(active, previous.slots, previous.lasted_ms, np.int64(0))
    known_ms = _at(active, previous.slots, previous.known_ms, np.int64(0))
    is_known, holds, over = ~np.isnan(value), rule.met(value), rule.over(value)
    # By a clock that was set back, the value before lies ahead.
    passed = np.where((known_ms < at_ms) & (at_ms - known_ms <= COUNTS_MOST_MS), at_ms - known_ms, 0)

    after = before.copy()
    after[holds & (before == Stage.INACTIVE)] = Stage.PENDING
    after[is_known & ~holds & (before == Stage.PENDING)] = Stage.INACTIVE
    after[over & (before == Stage.FIRING)] = Stage.RECOVERING
    after[holds & (before == Stage.RECOVERING)] = Stage.FIRING
    same = after == before
    # Between the threshold and the level to clear it is neither met nor over: what it had recovered for is lost.
    counts = same & (((after == Stage.PENDING) & holds) | ((after == Stage.RECOVERING) & over))
    lasted = np.where(counts, lasted + passed, np.where(same & ~is_known, lasted, 0))
    after[(after == Stage.PENDING) & holds & (lasted >= rule.for_ms)] = Stage.FIRING
    after[(after == Stage.RECOVERING) & over & (lasted >= rule.settles_ms)] = Stage.INACTIVE
    left = np.isin(active, gone) if gone is not None and len(gone) else np.zeros(len(active), np.bool_)
    after[left] = Stage.INACTIVE

    peak = rule.worst(_at(active, previous.slots, previous.peak, np.nan), value)
    lasted = np.where(after == before, lasted, 0)
    changed = after != before
    changes = (
        Changes(at_ms, active[changed], before[changed], after[changed], value[changed], peak[changed], left[changed])
        if changed.any()
        else None
    )
    kept = after != Stage.INACTIVE
    known_ms = np.where(holds | over, at_ms, np.where(is_known, 0, known_ms))
    return ActiveObjects(at_ms, active[kept], after[kept], lasted[kept], known_ms[kept], peak[kept]), changes


def _at(chosen: Slots, slots: Slots, values: NDArray[_T], missing: object) -> NDArray[_T]:
    """Return the values of the wanted slots, `missing` where a slot has none; both ascending."""
    picked = np.full(len(chosen), missing, dtype=values.dtype)
    if len(slots):
        place = np.minimum(np.searchsorted(slots, chosen), len(slots) - 1)
        present = slots[place] == chosen
        picked[present] = values[place[present]]
    return picked
