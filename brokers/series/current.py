"""Figures of the newest snapshot from the frames before it: current rates, and columns brought into one order. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.series.codec import Frame, Table
from brokers.series.metrics import Kind
from brokers.series.rates import MIN_RATE_SPAN_MS


def current_rate(
    slots: NDArray[np.uint32],
    now: NDArray[np.float64],
    counter: str,
    kind: Kind,
    at_ms: int,
    recent: deque[Frame],
    holds_ms: float,
) -> NDArray[np.float64]:
    """Return what was counted a second since a frame at least MIN_RATE_SPAN_MS before.

    Unknown where the counter fell since then (it restarted). Counters that are too dear for every tick are missing from
    most snapshots: there the last two that have them give the rate, for `holds_ms`. One that is missing from an
    incomplete snapshot is unknown now, and so is its rate.
    """
    rate = np.full(len(slots), np.nan)
    fell = np.zeros(len(slots), dtype=np.bool_)
    newest, newest_ms = now.copy(), np.where(np.isnan(now), np.nan, float(at_ms))
    later = now.copy()
    may_wait = recent[-1].complete
    for frame in reversed(recent):
        if frame.at_ms >= at_ms:
            continue
        then = aligned(frame.table(kind), slots, counter)
        if np.isnan(then).all():
            may_wait = may_wait and frame.complete
            continue
        with np.errstate(invalid="ignore"):
            fell |= later < then
            is_known = ~np.isnan(then)
            start = is_known & np.isnan(newest) & may_wait & (at_ms - frame.at_ms <= holds_ms)
            newest, newest_ms = np.where(start, then, newest), np.where(start, float(frame.at_ms), newest_ms)
            span = newest_ms - frame.at_ms
            ready = is_known & np.isnan(rate) & (span > 0) & ((span >= MIN_RATE_SPAN_MS) | (frame is recent[0]))
            rate = np.where(ready, (newest - then) / np.where(span > 0, span, 1) * 1000.0, rate)
        later = np.where(is_known, then, later)
        if not np.isnan(rate).any():
            break
        may_wait = may_wait and frame.complete
    with np.errstate(invalid="ignore"):
        return np.where(fell | (rate < 0), np.nan, rate)


def total(columns: Mapping[str, NDArray[np.float64]]) -> NDArray[np.float64]:
    """Return all messages of each object, also those that are neither ready nor unacknowledged.

    Before these were read, nothing is known of them: they count as none.
    """
    messages = columns["ready"] + columns["unacked"]
    return messages + np.nan_to_num(columns["held_back"]) if "held_back" in columns else messages


def aligned(table: Table, slots: NDArray[np.uint32], metric: str) -> NDArray[np.float64]:
    """Return a metric's values for the given slots, NaN where the table does not have the slot."""
    if metric not in table.columns:
        return np.full(len(slots), np.nan)
    if np.array_equal(table.slots, slots):
        return table.columns[metric].astype(np.float64)
    return aligner(table.slots, slots)(table.columns[metric], np.nan)


def aligner(
    slots: NDArray[np.integer], others: NDArray[np.integer]
) -> Callable[[NDArray[Any], float], NDArray[np.float64]]:
    """Return a function that puts a column of `slots` (ascending) into the order of `others`.

    Its second argument is the value for those that `slots` lacks.
    """
    rows, targets = common(slots, others)

    def align(column: NDArray[Any], missing: float) -> NDArray[np.float64]:
        values = np.full(len(others), missing, dtype=np.float64)
        values[targets] = column[rows]
        return values

    return align


def common(slots: NDArray[np.integer], others: NDArray[np.integer]) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Return the places in both of what both have; `slots` ascending."""
    if not len(slots):
        return np.empty(0, dtype=np.intp), np.empty(0, dtype=np.intp)
    place = np.minimum(np.searchsorted(slots, others), len(slots) - 1)
    rows = np.flatnonzero(slots[place] == others)
    return place[rows], rows
