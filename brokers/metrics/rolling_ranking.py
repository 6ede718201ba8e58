"""Caches the values that rank objects over a time range, so that live charts can rank on every update.

A rolling range is split into periods at round times, and only new periods are read. The result depends only on the
stored history, so all web processes agree on it. Reading a week of 10,000 queues takes seconds, so a caller can leave
that to a background thread.
"""

import logging
import threading
from collections.abc import Hashable
from dataclasses import dataclass, field
from itertools import pairwise

import numpy as np
from django.db import connection
from numpy.typing import NDArray

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.metrics.read import read_ranking_values
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import By, RankingValues, select_values

logger = logging.getLogger(__name__)

# Rankings change at most this often, because lines that keep swapping are hard to follow.
_INTERVAL_MS = 30_000
# Periods are cheapest to read if they end where stored windows end.
_LONGER_INTERVALS_MS = (Level.TEN_MINUTES.window_ms, Level.MINUTE.window_ms, Level.RAW.window_ms, 120_000)
# A range is split at an interval only if it is this many times as long. It starts up to one interval early.
_INTERVALS_PER_RANGE = 6
# Per broker. A ranking of 10,000 queues takes about 1 MB.
_MOST_RANKINGS = 128
_UNUSED_S = 900

# The first and the last millisecond.
Period = tuple[int, int]


@dataclass(eq=False, slots=True)
class Ranking:
    """Each object's mean, maximum, minimum or last value of a metric. `values` is None until the first update."""

    broker_id: int
    kind: Kind
    metric: str
    by: By
    used_at: float = 0
    values: RankingValues | None = None
    _parts: dict[Period, RankingValues] = field(default_factory=dict)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def update(self, periods: list[Period]) -> None:
        """Rank over these consecutive periods, which must not gain polls later."""
        with self._lock:
            if list(self._parts) != periods:
                parts = {period: self._parts.get(period) or self._read(period) for period in periods}
                self.values, self._parts = _combine_periods(parts, self.by), parts

    def update_in_background(self, periods: list[Period]) -> None:
        with _lock:
            if list(self._parts) == periods:
                return
            if not _pending:
                threading.Thread(target=_update_pending_rankings, name="rankings", daemon=True).start()
            _pending[self] = periods

    def _read(self, period: Period) -> RankingValues:
        return read_ranking_values(self.broker_id, self.kind, self.metric, *period, by=self.by)


_rankings: BrokerCache[dict[Hashable, Ranking]] = BrokerCache(lambda _: {})
# The background thread runs for as long as this has entries.
_pending: dict[Ranking, list[Period]] = {}
_lock = threading.Lock()


def get_ranking(broker_id: int, kind: Kind, metric: str, by: By, time_range: Hashable) -> Ranking:
    """Return the ranking that all viewers of a time range share."""
    now, key = clock.monotonic(), (kind, metric, by, time_range)
    with _lock:
        rankings = _rankings[broker_id]
        # The least recently used comes first.
        for other, oldest in list(rankings.items()):
            if len(rankings) <= _MOST_RANKINGS and now - oldest.used_at < _UNUSED_S:
                break
            del rankings[other]
        ranking = rankings[key] = rankings.pop(key) if key in rankings else Ranking(broker_id, kind, metric, by)
        ranking.used_at = now
    return ranking


def split_rolling_range(span_ms: int, latest_poll_ms: int) -> list[Period]:
    """Return the consecutive periods that rank a range such as the last hour, oldest first."""
    intervals = [interval for interval in _LONGER_INTERVALS_MS if interval * _INTERVALS_PER_RANGE <= span_ms]
    intervals.append(_INTERVAL_MS)
    bounds = [latest_poll_ms // intervals[0] * intervals[0] - span_ms]
    for interval in intervals:
        end = latest_poll_ms // interval * interval
        if end - bounds[-1] <= interval * _INTERVALS_PER_RANGE:
            # Separate periods stay valid when the range moves.
            bounds += reversed(range(end, bounds[-1], -interval))
        else:
            bounds.append(end)
    return [(start, end - 1) for start, end in pairwise(bounds)]


def _update_pending_rankings() -> None:
    has_more = True
    while has_more:
        with _lock:
            ranking, periods = next(iter(_pending.items()))
        try:
            ranking.update(periods)
        except Exception:
            # The next live update requests the ranking again.
            logger.exception("Could not rank by %s on broker %s", ranking.metric, ranking.broker_id)
        with _lock:
            del _pending[ranking]
            has_more = bool(_pending)
    connection.close()


def _combine_periods(parts: dict[Period, RankingValues], by: By) -> RankingValues:
    slots = np.unique(np.concatenate([found for found, _ in parts.values()]))
    values: NDArray[np.float64] = np.array([select_values(part, slots) for part in parts.values()])
    if by in {"max", "min"}:
        return slots, (np.fmax if by == "max" else np.fmin).reduce(values)
    is_known = ~np.isnan(values)
    if by == "last":
        return slots, values[::-1][is_known[::-1].argmax(axis=0), np.arange(len(slots))]
    weights = is_known * np.array([[end - start + 1] for start, end in parts])
    with np.errstate(invalid="ignore"):
        means = np.nansum(values * weights, axis=0) / weights.sum(axis=0)
    # Rounding errors must not break a tie differently each time.
    return slots, means.astype(np.float32).astype(np.float64)
