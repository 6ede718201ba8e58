"""Caches the values that rank objects over a time range, so that live charts can rank on every update.

A rolling range is split at round times into a long period, which is rarely read again, and shorter ones after it. The
result depends only on the stored history, so all web processes agree on it.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import BrokerCache
from brokers.clock import HOUR_MS, MINUTE_MS
from brokers.metrics.read import read_ranking_values
from brokers.series.metrics import Kind
from brokers.series.top import By, RankingValues, select_values

# Rankings change at most this often, because lines that keep swapping are hard to follow.
RANKING_INTERVAL_MS = 30_000
_LONGER_INTERVALS_MS = (HOUR_MS, 5 * MINUTE_MS)
# A range is split at an interval only if it is this many times as long. It starts up to one interval early.
_INTERVALS_PER_RANGE = 12
# Per broker. One period of 10,000 queues takes 120 kB.
_MOST_PERIODS = 96

# The first and the last millisecond.
Period = tuple[int, int]


@dataclass(slots=True)
class _Entry:
    values: RankingValues | None = None
    lock: threading.Lock = field(default_factory=threading.Lock)


_caches: BrokerCache[OrderedDict[Hashable, _Entry]] = BrokerCache(lambda _: OrderedDict())
_lock = threading.Lock()


def split_rolling_range(span_ms: int, latest_poll_ms: int) -> list[Period]:
    """Return the consecutive periods that rank a range such as the last hour, oldest first."""
    intervals = [interval for interval in _LONGER_INTERVALS_MS if interval * _INTERVALS_PER_RANGE <= span_ms]
    ends = [latest_poll_ms // interval * interval for interval in (*intervals, RANKING_INTERVAL_MS)]
    return [(start, end - 1) for start, end in zip([ends[0] - span_ms, *ends], ends, strict=False) if start < end]


def get_ranking_values(
    broker_id: int, kind: Kind, metric: str, by: By, periods: Sequence[Period], slots: NDArray[np.uint32]
) -> NDArray[np.float64]:
    """Return each object's mean, maximum, minimum or last value over past periods, or NaN if it has no data."""
    values = np.array([select_values(_read_period(broker_id, kind, metric, by, period), slots) for period in periods])
    if by in {"max", "min"}:
        return np.asarray((np.fmax if by == "max" else np.fmin).reduce(values))
    is_known = ~np.isnan(values)
    if by == "last":
        return np.asarray(values[::-1][is_known[::-1].argmax(axis=0), np.arange(len(slots))])
    weights = is_known * np.array([[end - start + 1] for start, end in periods])
    with np.errstate(invalid="ignore"):
        means = np.nansum(values * weights, axis=0) / weights.sum(axis=0)
    # Rounding errors must not break a tie differently each time.
    return np.asarray(means.astype(np.float32), np.float64)


def _read_period(broker_id: int, kind: Kind, metric: str, by: By, period: Period) -> RankingValues:
    cache, key = _caches[broker_id], (kind, metric, by, period)
    with _lock:
        entry = cache.setdefault(key, _Entry())
        cache.move_to_end(key)
        if len(cache) > _MOST_PERIODS:
            cache.popitem(last=False)
    with entry.lock:
        if entry.values is None:
            entry.values = read_ranking_values(broker_id, kind, metric, *period, by=by)
        return entry.values
