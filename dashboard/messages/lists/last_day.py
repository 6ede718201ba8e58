"""Caches 24 hours of dead-letter queue depths for sparklines.

Loading this history is slow: for 50 queues on a broker with 10,000, it takes ten times as long as the rest of the page.
The initial page load therefore uses only the cache, and live updates load the missing history into it.
"""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.core.by_broker import BrokerCache
from brokers.core.clock import DAY_MS
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.series.metrics import Kind

STEP_MS = 900_000
POINTS = DAY_MS // STEP_MS + 1

# By slot: the last step read, and the queue depth in each step up to that one.
_cache: BrokerCache[dict[int, tuple[int, Floats]]] = BrokerCache(lambda _: {})
_MOST_CACHED = 16_384


def get_queue_depths_for_last_24h(
    broker_id: int, slots: Sequence[int], at_ms: int, now: Floats, *, read: bool
) -> Floats:
    """Return each queue's depth over the last 24 hours, in 15-minute steps, with NaN where unknown.

    `now` holds each queue's current depth, which is used as the last point. History that isn't cached is loaded only if
    `read` is true.
    """
    last = at_ms // STEP_MS
    if read:
        # Slots grouped by the first step that needs to be read.
        missing: dict[int, list[int]] = {}
        for slot in slots:
            cached = _cache[broker_id].get(slot)
            if cached is None or not last - POINTS < cached[0] <= last:
                missing.setdefault(last - POINTS + 1, []).append(slot)
            elif cached[0] < last:
                missing.setdefault(cached[0], []).append(slot)
        for first, to_read in missing.items():
            _load_queue_depths_into_cache(broker_id, to_read, first, at_ms)
    days = np.array([_align_cached_depths_to_time_window(_cache[broker_id].get(slot), last) for slot in slots]).reshape(
        len(slots), POINTS
    )
    days[:, -1] = now
    return days


def _load_queue_depths_into_cache(broker_id: int, slots: Sequence[int], first: int, at_ms: int) -> None:
    last = at_ms // STEP_MS
    history = read_metrics_with_collected(
        broker_id, Kind.QUEUE, slots, ("total",), first * STEP_MS, at_ms + 1, step_ms=STEP_MS
    )
    if sum(map(len, list(_cache.values()))) + len(slots) > _MOST_CACHED:
        _cache.evict()
    for slot, new in zip(slots, _resample_to_15_minutes(history.times_ms, history.values["total"], last), strict=True):
        before = _align_cached_depths_to_time_window(_cache[broker_id].get(slot), last)
        _cache[broker_id][slot] = last, np.where(np.isnan(new), before, new)


def _align_cached_depths_to_time_window(cached: tuple[int, Floats] | None, last: int) -> Floats:
    """Return the depths for the 24 hours that end with step number `last`, with NaN for steps that aren't cached."""
    steps = np.full(POINTS, np.nan)
    by = POINTS if cached is None else last - cached[0]
    if cached is not None and 0 <= by < POINTS:
        steps[: POINTS - by] = cached[1][by:]
    return steps


def _resample_to_15_minutes(times_ms: NDArray[np.int64], values: Floats, last: int) -> Floats:
    """Each step gets its last known value, or NaN if it has none."""
    steps = np.full((len(values), POINTS), np.nan)
    for place, column in zip((times_ms // STEP_MS - last + POINTS - 1).tolist(), values.T, strict=True):
        if 0 <= place < POINTS:
            earlier: Floats = steps[:, place]
            is_missing = np.isnan(column)
            steps[:, place] = np.where(is_missing, earlier, column)
    return steps
