"""Recognizes the rejections that lose nothing, because the consumer first published a copy.

Such a copy either stays in an error queue, or returns from a retry queue without being counted as published.
"""

from collections.abc import Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, Slots, fmax, maximum
from brokers.metrics.exits.readings import Reading, select_series
from brokers.metrics.exits.routes import ExitRoutes

# So many messages can be on their way at either end of a period.
_IN_FLIGHT = 3


def narrow_by_rejections(readings: Sequence[Reading], routes: ExitRoutes, gains: Floats, slots: Slots) -> Slots:
    """Return the only queue that lost as many messages by rejections as an error queue gained, or else all `slots`."""
    rejections, missing = _count_rejections(readings, routes, slots)
    gain = gains.sum()
    fits = (rejections > missing / 2) & (abs(gain - missing) <= gain / 4 + 1) & (gain >= _IN_FLIGHT)
    has_retries = fits & np.isin(slots, list(routes.retried))
    fits = has_retries if has_retries.any() else fits & (abs(gain - missing) <= _measure_skew(gains))
    return slots[fits] if fits.sum() == 1 else slots


def _measure_skew(gains: Floats) -> float:
    """Return how far the counts of copies and of their rejections can be apart, given the copies between readings."""
    return float(min(gains.sum() / 4, 2 * gains.max(initial=0)) + _IN_FLIGHT)


def count_copies(
    readings: Sequence[Reading],
    routes: ExitRoutes,
    publishers: Mapping[int, list[int]],
    slots: Slots,
    refused: Floats,
    removed: Floats,
) -> tuple[Floats, Floats]:
    """Return how many of each queue's rejected messages were published to an error queue, and to a retry queue.

    `refused` and `removed` are the running totals of the queues' rejections and missing messages.
    """
    total = maximum(refused[-1], 0) * flag_lossy(routes, slots)
    if not total.any() or not (publishers or routes.retried):
        return np.zeros(len(slots)), np.zeros(len(slots))
    moved, retried, waiting = _count_gains(readings, routes, publishers, slots)
    # The copies of the latest rejections may not have been counted yet.
    latest = total - refused[-min(3, len(refused))]
    # A retry queue can come and go between two readings, so the messages that return are counted too.
    balance = removed - waiting + waiting[0]
    noise = (np.maximum.accumulate(balance) - balance).max(axis=0)
    has_no_other_inflow = balance[-1] - moved >= -noise - _IN_FLIGHT
    lost = balance[-3:].min(axis=0) - moved
    returned = total - moved - np.where(lost > noise + latest, lost, 0)
    retried = np.where(np.isin(slots, list(routes.retried)) & has_no_other_inflow, maximum(retried, returned), retried)
    copies = moved + retried
    scale = np.where(copies >= total - latest - 1, total / maximum(copies, 1), 1) * (total > 0)
    return moved * scale, retried * scale


def _count_gains(
    readings: Sequence[Reading], routes: ExitRoutes, publishers: Mapping[int, list[int]], slots: Slots
) -> tuple[Floats, Floats, Floats]:
    """Return what each queue's error queues and retry queues gained, and the latter's depth at each reading."""
    columns = {slot: column for column, slot in enumerate(slots.tolist())}
    moved, retried = np.zeros((2, len(slots)))
    waiting = np.zeros((len(readings), len(slots)))
    targets = [target for target, workers in publishers.items() if not columns.keys().isdisjoint(workers)]
    series = select_series(readings, np.array(targets, dtype=np.uint32))
    gains = fmax(np.diff(series["published"], axis=0), 0)
    for index, target in enumerate(targets):
        workers = np.array(publishers[target], dtype=np.uint32)
        is_wanted = np.isin(workers, slots)
        own = [columns[slot] for slot in workers[is_wanted].tolist()]
        if routes.get_settings(target).detail.waits:
            rejections = _count_rejections(readings, routes, workers)[0] + 1
            retried[own] += (gains[:, index].sum() * rejections / rejections.sum())[is_wanted]
            waiting[:, own] += fmax(series["total"][:, index, None], 0)
        else:
            moved[own] += _divide_gain(readings, routes, gains[:, index], workers)[is_wanted]
    return moved, retried, waiting


def _divide_gain(readings: Sequence[Reading], routes: ExitRoutes, gains: Floats, slots: Slots) -> Floats:
    """Divide an error queue's gain among the queues that rejected. Those that also republish for retries go first."""
    rejections, missing = _count_rejections(readings, routes, slots)
    gain = gains.sum()
    # A larger gain is from consumers that ack what they republish.
    if gain > 1.5 * rejections.sum() + _IN_FLIGHT:
        return np.zeros(len(slots))
    claims = np.where(rejections > 0, fmax(missing, 1), 0)
    first = claims * np.isin(slots, list(routes.retried))
    others = claims - first
    taken = min(gain, first.sum()) if others.any() else gain
    # Another queue's consumer may have filled a shared error queue, unless that gained as many as were rejected.
    rest = (gain - taken) * (len(slots) == 1 or abs(gain - taken - others.sum()) <= _measure_skew(gains))
    shares: Floats = taken * first / max(first.sum(), 1) + rest * others / max(others.sum(), 1)
    return shares


def _count_rejections(readings: Sequence[Reading], routes: ExitRoutes, slots: Slots) -> tuple[Floats, Floats]:
    """Return how many messages each queue discarded on a rejection, and how many messages it is missing."""
    series = select_series(readings, slots)
    acked = series["acknowledged"] + series["auto_acked"]
    refused = series["delivered"] - series["redelivered"] - series["unacked"] - acked
    removed = series["published"] - series["total"] - acked
    rejections, missing = maximum(np.nansum(np.diff([refused, removed], axis=1), axis=1), 0)
    return rejections * flag_lossy(routes, slots), missing


def flag_lossy(routes: ExitRoutes, slots: Slots) -> NDArray[np.bool_]:
    return np.array([routes.get_settings(slot).loses_dead_letters for slot in slots.tolist()], dtype=np.bool_)
