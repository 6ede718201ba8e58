"""A day of messages in dead-letter queues, for their sparklines.

To read a day of 50 queues among 10,000 takes ten times as long as the rest of the page. So a page is drawn from the
cache, and its live frames read the rest: a queue's day once, and then what came since.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.measures.read import read_each
from brokers.series.metrics import Kind
from dashboard.queries.queues.arrays import Floats

STEP_MS = 900_000
POINTS = 86_400_000 // STEP_MS + 1

# By slot: the last step that was read, and messages in each step up to it.
_cache: ByBroker[dict[int, tuple[int, Floats]]] = ByBroker(lambda _: {})
_MOST_CACHED = 16_384


def letters_of_day(broker_id: int, slots: Sequence[int], at_ms: int, now: Floats, *, read: bool) -> Floats:
    """Return a row a queue: messages every quarter of an hour up to `at_ms`, NaN for *unknown*; `now` are the last.

    Without `read`, only the cache is used.
    """
    last = at_ms // STEP_MS
    if read:
        # By the step from which on they are to be read.
        missing: dict[int, list[int]] = {}
        for slot in slots:
            cached = _cache[broker_id].get(slot)
            if cached is None or not last - POINTS < cached[0] <= last:
                missing.setdefault(last - POINTS + 1, []).append(slot)
            elif cached[0] < last:
                missing.setdefault(cached[0], []).append(slot)
        for first, to_read in missing.items():
            _read(broker_id, to_read, first, at_ms)
    days = np.array([_shifted(_cache[broker_id].get(slot), last) for slot in slots]).reshape(len(slots), POINTS)
    days[:, -1] = now
    return days


def _read(broker_id: int, slots: Sequence[int], first: int, at_ms: int) -> None:
    last = at_ms // STEP_MS
    history = read_each(broker_id, Kind.QUEUE, slots, ("total",), first * STEP_MS, at_ms + 1, step_ms=STEP_MS)
    if sum(map(len, list(_cache.values()))) + len(slots) > _MOST_CACHED:
        _cache.forget()
    for slot, new in zip(slots, _in_steps(history.times_ms, history.values["total"], last), strict=True):
        before = _shifted(_cache[broker_id].get(slot), last)
        _cache[broker_id][slot] = last, np.where(np.isnan(new), before, new)


def _shifted(cached: tuple[int, Floats] | None, last: int) -> Floats:
    """Return the cached day of a queue as steps up to `last`."""
    steps = np.full(POINTS, np.nan)
    by = POINTS if cached is None else last - cached[0]
    if cached is not None and 0 <= by < POINTS:
        steps[: POINTS - by] = cached[1][by:]
    return steps


def _in_steps(times_ms: NDArray[np.int64], values: Floats, last: int) -> Floats:
    """Put values at ascending times into steps; of several in one the last known counts, a step without one is NaN."""
    steps = np.full((len(values), POINTS), np.nan)
    for place, column in zip((times_ms // STEP_MS - last + POINTS - 1).tolist(), values.T, strict=True):
        if 0 <= place < POINTS:
            steps[:, place] = np.where(np.isnan(column), steps[:, place], column)
    return steps
