"""Computes current rates from recent snapshots, and matches up the same objects across snapshots."""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.rates import MIN_RATE_SPAN_MS


def compute_current_rate(
    slots: NDArray[np.uint32],
    now: NDArray[np.float64],
    counter: str,
    kind: Kind,
    at_ms: int,
    recent: deque[Snapshot],
    holds_ms: float,
) -> NDArray[np.float64]:
    """Return a counter's current per-second rate for each object.

    - The rate is measured over at least 9 seconds, if there is enough history.
    - If the latest poll succeeded but wasn't due to fetch this counter, the previous rate is reused for up to
      `holds_ms`.
    - The rate is NaN if the counter was reset, or if a failed poll left its value unknown.
    """
    rate = np.full(len(slots), np.nan)
    if not any(counter in snapshot.table(kind).columns for snapshot in recent):
        return rate
    fell = np.zeros(len(slots), dtype=np.bool_)
    newest, newest_ms = now.copy(), np.where(np.isnan(now), np.nan, float(at_ms))
    later = now.copy()
    may_wait = recent[-1].complete
    for snapshot in reversed(recent):
        if snapshot.at_ms >= at_ms:
            continue
        table = snapshot.table(kind)
        if counter not in table.columns or np.isnan(then := get_metric_values_for_objects(table, slots, counter)).all():
            may_wait = may_wait and snapshot.complete
            continue
        with np.errstate(invalid="ignore"):
            fell |= later < then
            is_known = ~np.isnan(then)
            start = is_known & np.isnan(newest) & may_wait & (at_ms - snapshot.at_ms <= holds_ms)
            newest, newest_ms = np.where(start, then, newest), np.where(start, float(snapshot.at_ms), newest_ms)
            span = newest_ms - snapshot.at_ms
            ready = is_known & np.isnan(rate) & (span > 0) & ((span >= MIN_RATE_SPAN_MS) | (snapshot is recent[0]))
            divisor = np.where(span > 0, span, 1)
            per_second = (newest - then) / divisor * 1000.0
            rate = np.where(ready, per_second, rate)
        later = np.where(is_known, then, later)
        if not np.isnan(rate).any():
            break
        may_wait = may_wait and snapshot.complete
    with np.errstate(invalid="ignore"):
        return np.where(fell | (rate < 0), np.nan, rate)


def compute_total_messages(columns: Mapping[str, NDArray[np.float64]]) -> NDArray[np.float64]:
    """Return the sum of each object's ready, unacked and held-back messages. An unknown held-back count is 0."""
    messages = columns["ready"] + columns["unacked"]
    return messages + np.nan_to_num(columns["held_back"]) if "held_back" in columns else messages


def get_metric_values_for_objects(table: Table, slots: NDArray[np.uint32], metric: str) -> NDArray[np.float64]:
    """Return a metric's values for the object IDs in `slots`. Missing objects get NaN."""
    if metric not in table.columns:
        return np.full(len(slots), np.nan)
    if table.slots is slots or np.array_equal(table.slots, slots):
        return table.columns[metric].astype(np.float64)
    return build_reorder_function(table.slots, slots)(table.columns[metric], np.nan)


def build_reorder_function(
    slots: NDArray[np.integer], others: NDArray[np.integer]
) -> Callable[[NDArray[Any], float], NDArray[np.float64]]:
    """Return a function that reorders an array of values from the ID order in `slots` to the order in `others`.

    `slots` must be sorted. The returned function takes the array and a fill value, which it uses for IDs that aren't in
    `slots`.
    """
    if np.array_equal(slots, others):
        return lambda column, _: column.astype(np.float64)
    rows, targets = find_common_indexes(slots, others)

    def reorder_column(column: NDArray[Any], missing: float) -> NDArray[np.float64]:
        values = np.full(len(others), missing, dtype=np.float64)
        values[targets] = column[rows]
        return values

    return reorder_column


def find_common_indexes(
    slots: NDArray[np.integer], others: NDArray[np.integer]
) -> tuple[NDArray[np.intp], NDArray[np.intp]]:
    """Find the IDs that are in both arrays, and return their indexes in `slots` and their indexes in `others`.

    `slots` must be sorted.
    """
    if not len(slots):
        return np.empty(0, dtype=np.intp), np.empty(0, dtype=np.intp)
    insertion = np.searchsorted(slots, others)
    place = np.minimum(insertion, len(slots) - 1)
    rows = np.flatnonzero(slots[place] == others)
    return place[rows], rows
