"""The alert state machine, which processes all of a rule's objects at once with NumPy.

Live evaluation and backtests both use `advance_alert_states`.

How long a condition has held is measured in elapsed time, not in polls, and includes short gaps in the data (up to
`COUNTS_MOST_MS`). An alert never changes state while its metric's value is unknown.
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

# The slowest metrics are polled every five minutes and can be a minute late.
COUNTS_MOST_MS = 360_000


class Stage(IntEnum):
    """An object's alert state for one rule."""

    INACTIVE = 0
    PENDING = 1
    FIRING = 2
    RECOVERING = 3


@dataclass(frozen=True, slots=True)
class ActiveAlerts:
    """The pending, firing and recovering alerts of one rule.

    The data is stored in parallel arrays with one element per alert, sorted by object ID:

    - `lasted_ms`: how long the alert has been pending or recovering.
    - `known_ms`: when a metric sample last confirmed the alert's state.
    - `peak`: the metric's worst value so far.
    """

    at_ms: int
    slots: Slots
    stages: NDArray[np.int8]
    lasted_ms: Times
    known_ms: Times
    peak: Values


@dataclass(frozen=True, slots=True)
class AlertTransitions:
    """The alert state changes caused by one sample. `gone` marks the objects that no longer exist."""

    at_ms: int
    slots: Slots
    before: NDArray[np.int8]
    after: NDArray[np.int8]
    values: Values
    peak: Values
    gone: Flags

    def __len__(self) -> int:
        return len(self.slots)


def create_empty_state(at_ms: int = 0) -> ActiveAlerts:
    """Return an evaluation state with no pending or firing alerts."""
    none = np.empty(0, np.int64)
    return ActiveAlerts(at_ms, np.empty(0, np.uint32), np.empty(0, np.int8), none, none, np.empty(0))


def advance_alert_states(
    rule: Condition, previous: ActiveAlerts, at_ms: int, slots: Slots, values: Values, gone: Slots | None = None
) -> tuple[ActiveAlerts, AlertTransitions | None]:
    """Update a rule's alerts with one new value per object. Return the new state and any changes.

    `slots` holds the object IDs and must be sorted. `gone` lists deleted objects, whose alerts are resolved.
    """
    met = rule.is_met(values)
    if not len(previous.slots) and not met.any():
        return replace(previous, at_ms=at_ms), None
    active = np.union1d(previous.slots, slots[met]).astype(np.uint32)
    value = look_up_values_by_id(active, slots, values, np.nan)
    before = look_up_values_by_id(active, previous.slots, previous.stages, np.int8(Stage.INACTIVE))
    lasted = look_up_values_by_id(active, previous.slots, previous.lasted_ms, np.int64(0))
    known_ms = look_up_values_by_id(active, previous.slots, previous.known_ms, np.int64(0))
    is_known, holds, over = ~np.isnan(value), rule.is_met(value), rule.is_back_to_normal(value)
    # If the clock was set back, the previous value is in the future.
    passed = np.where((known_ms < at_ms) & (at_ms - known_ms <= COUNTS_MOST_MS), at_ms - known_ms, 0)

    after = before.copy()
    after[holds & (before == Stage.INACTIVE)] = Stage.PENDING
    after[is_known & ~holds & (before == Stage.PENDING)] = Stage.INACTIVE
    after[over & (before == Stage.FIRING)] = Stage.RECOVERING
    after[holds & (before == Stage.RECOVERING)] = Stage.FIRING
    same = after == before
    # A value between the threshold and the `clear` level resets the recovery timer.
    counts = same & (((after == Stage.PENDING) & holds) | ((after == Stage.RECOVERING) & over))
    lasted = np.where(counts, lasted + passed, np.where(same & ~is_known, lasted, 0))
    after[(after == Stage.PENDING) & holds & (lasted >= rule.for_ms - rule.peak_window_ms)] = Stage.FIRING
    after[(after == Stage.RECOVERING) & over & (lasted >= rule.resolve_delay_ms)] = Stage.INACTIVE
    left = np.isin(active, gone) if gone is not None and len(gone) else np.zeros(len(active), np.bool_)
    after[left] = Stage.INACTIVE

    peak = rule.pick_worse_values(look_up_values_by_id(active, previous.slots, previous.peak, np.nan), value)
    lasted = np.where(after == before, lasted, 0)
    changed = after != before
    changes = (
        AlertTransitions(
            at_ms, active[changed], before[changed], after[changed], value[changed], peak[changed], left[changed]
        )
        if changed.any()
        else None
    )
    kept = after != Stage.INACTIVE
    known_ms = np.where(holds | over, at_ms, np.where(is_known, 0, known_ms))
    return ActiveAlerts(at_ms, active[kept], after[kept], lasted[kept], known_ms[kept], peak[kept]), changes


def look_up_values_by_id(chosen: Slots, slots: Slots, values: NDArray[_T], missing: object) -> NDArray[_T]:
    """Return the value for each object ID in `chosen`, or `missing` if the ID is not found.

    `slots` and `values` are parallel arrays of IDs and their values. Both `chosen` and `slots` must be sorted.
    """
    picked = np.full(len(chosen), missing, dtype=values.dtype)
    if len(slots):
        place = np.minimum(np.searchsorted(slots, chosen), len(slots) - 1)
        present = slots[place] == chosen
        picked[present] = values[place[present]]
    return picked
