"""The alert state machine, which processes all of a rule's objects at once with NumPy.

Live evaluation and backtests both use `advance_alert_states`.

How long a condition has held is measured in elapsed time, not in polls, and includes short gaps in the data (up to
`COUNTS_MOST_MS`). An alert never changes state while its metric's value is unknown, unless the rule's `on_missing`
says what that means.
"""

from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.alerts.evaluation.condition import Condition, Values
from brokers.alerts.models import OnMissing
from brokers.core.arrays import Flags, Slots
from brokers.core.clock import HOUR_MS
from brokers.metrics.series.rates import LATE_POLL_MS

Times = NDArray[np.int64]

# The slowest metrics are polled every five minutes and can be a minute late.
COUNTS_MOST_MS = 360_000
# An object has no data once it has had no value for this long.
NO_DATA_MS = COUNTS_MOST_MS
_NONE: Slots = np.empty(0, np.uint32)


class Stage(IntEnum):
    INACTIVE = 0
    PENDING = 1
    FIRING = 2
    RECOVERING = 3


class Missing(IntEnum):
    """Why a condition holds without a value. `Alert.missing` has the name in lowercase."""

    NO = 0
    NO_DATA = 1
    GONE = 2


@dataclass(frozen=True, slots=True)
class DataGaps:
    """The existing objects that have no value, and for how long polls have found that."""

    slots: Slots = field(default_factory=lambda: np.empty(0, np.uint32))
    lasted_ms: Times = field(default_factory=lambda: np.empty(0, np.int64))


_NO_GAPS = DataGaps()


@dataclass(frozen=True, slots=True)
class ActiveAlerts:
    """The pending, firing and recovering alerts of one rule.

    The data is stored in parallel arrays with one element per alert, sorted by object ID:

    - `lasted_ms`: how long the alert has been pending or recovering.
    - `known_ms`: when a metric sample last confirmed the alert's state.
    - `peak`: the metric's worst value so far.
    - `value`: the value in the last sample.
    - `missing`: a `Missing`, as of the last sample in which the condition held.

    `gaps` is tracked only if the rule acts on missing data. `last_matches` has the ID of the last object that matched
    each name or pattern that is gone, if the rule fires on that.
    """

    at_ms: int
    slots: Slots
    stages: NDArray[np.int8]
    lasted_ms: Times
    known_ms: Times
    peak: Values
    value: Values
    missing: NDArray[np.int8]
    gaps: DataGaps = _NO_GAPS
    last_matches: dict[str, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class AlertTransitions:
    """The alert state changes caused by one sample. `gone` marks the alerts that ended with their object.

    An alert is also listed, with the same stage before and after, if only `missing` changed.
    """

    at_ms: int
    slots: Slots
    before: NDArray[np.int8]
    after: NDArray[np.int8]
    values: Values
    peak: Values
    gone: Flags
    missing: NDArray[np.int8]


def create_empty_state() -> ActiveAlerts:
    times, codes, values = np.empty(0, np.int64), np.empty(0, np.int8), np.empty(0)
    return ActiveAlerts(0, np.empty(0, np.uint32), codes, times, times, values, values, codes)


def advance_alert_states(
    rule: Condition,
    previous: ActiveAlerts,
    at_ms: int,
    slots: Slots,
    values: Values,
    gone: Slots = _NONE,
    absent: Slots = _NONE,
) -> tuple[ActiveAlerts, AlertTransitions | None]:
    """Update a rule's alerts with one new value per object. Return the new state and any changes.

    `slots` holds the object IDs and must be sorted. `gone` lists deleted objects, whose alerts are resolved, except
    those in `absent`, for which the condition holds.
    """
    gaps, no_data = _NO_GAPS, _NONE
    if rule.acts_on_no_data:
        gaps = _advance_gaps(previous, at_ms, slots[np.isnan(values)], gone)
        # A new object has no average until its window fills, and no forecast until it has an hour's trend.
        no_data = gaps.slots[gaps.lasted_ms >= max(NO_DATA_MS, HOUR_MS if rule.predict_ms else rule.window_ms)]
    fires_without_data = no_data if rule.on_missing is OnMissing.FIRE else _NONE
    met = rule.is_met(values)
    if not (len(previous.slots) or met.any() or len(absent) or len(fires_without_data)):
        return replace(previous, at_ms=at_ms, gaps=gaps), None
    active = np.unique(np.concatenate((previous.slots, slots[met], absent, fires_without_data)))
    value = look_up_values_by_id(active, slots, values, np.nan)
    before = look_up_values_by_id(active, previous.slots, previous.stages, np.int8(Stage.INACTIVE))
    lasted = look_up_values_by_id(active, previous.slots, previous.lasted_ms, np.int64(0))
    known_ms = look_up_values_by_id(active, previous.slots, previous.known_ms, np.int64(0))
    missing = was_missing = look_up_values_by_id(active, previous.slots, previous.missing, np.int8(Missing.NO))
    is_known, holds, over = ~np.isnan(value), rule.is_met(value), rule.is_back_to_normal(value)
    left = _is_among(active, gone)
    if rule.on_missing is not OnMissing.KEEP:
        is_absent = _is_among(active, absent)
        reason = np.where(is_absent, Missing.GONE, _is_among(active, fires_without_data) * Missing.NO_DATA)
        holds |= reason != Missing.NO
        # An object that is back needs no value, because a ratio has none without traffic. Nor does `clear` apply.
        over |= _is_among(active, no_data) | (was_missing == Missing.GONE) | ((was_missing != Missing.NO) & is_known)
        over &= ~holds
        is_known |= holds | over
        left &= ~is_absent
        missing = np.where(holds, reason, was_missing).astype(np.int8)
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
    after[left] = Stage.INACTIVE

    peak = rule.pick_worse_values(look_up_values_by_id(active, previous.slots, previous.peak, np.nan), value)
    lasted = np.where(after == before, lasted, 0)
    changed = (after != before) | (missing != was_missing)
    changes = None
    if changed.any():
        columns: tuple[NDArray[Any], ...] = active, before, after, value, peak, left, missing
        changes = AlertTransitions(at_ms, *(column[changed] for column in columns))
    kept = after != Stage.INACTIVE
    known_ms = np.where(holds | over, at_ms, np.where(is_known, 0, known_ms))
    state: tuple[Any, ...] = active, after, lasted, known_ms, peak, value, missing
    return ActiveAlerts(at_ms, *(column[kept] for column in state), gaps=gaps), changes  # type: ignore[misc]


def _advance_gaps(previous: ActiveAlerts, at_ms: int, unknown: Slots, gone: Slots) -> DataGaps:
    """Count only the time in which the broker responded. An outage is its own problem."""
    slots = unknown[~_is_among(unknown, gone)]
    if not len(slots):
        return _NO_GAPS
    passed_ms = min(max(at_ms - previous.at_ms, 0), LATE_POLL_MS)
    lasted_ms = look_up_values_by_id(slots, previous.gaps.slots, previous.gaps.lasted_ms, -passed_ms)
    return DataGaps(slots, lasted_ms + passed_ms)


def _is_among(slots: Slots, others: Slots) -> Flags:
    return np.isin(slots, others) if len(others) else np.zeros(len(slots), np.bool_)


def look_up_values_by_id[T: np.generic](chosen: Slots, slots: Slots, values: NDArray[T], missing: object) -> NDArray[T]:
    """Return the value of each ID in `chosen`, or `missing`. `chosen` and `slots`, the values' IDs, must be sorted."""
    picked = np.full(len(chosen), missing, dtype=values.dtype)
    if len(slots):
        place = np.minimum(np.searchsorted(slots, chosen), len(slots) - 1)
        present = slots[place] == chosen
        found = place[present]
        picked[present] = values[found]
    return picked
