"""The queues of a scope with the greatest depth and the greatest consumer lag."""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.health.details import traits
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind
from dashboard.queries.figures.facts import BrokerFacts

CHARTED = 3
DEPTH, LAG = "ready", "time_lag"
# A queue that enters a chart needs its history read, and lines that keep changing places are hard to follow.
_RANKING_MS = 30_000

# Broker ID and queue slot.
_QueueId = tuple[int, int]
# By the scope's lowest broker ID: when its queues were ranked, and the result.
_rankings: ByBroker[dict[Hashable, tuple[int, tuple[_QueueId, ...]]]] = ByBroker(lambda _: {})


@dataclass(frozen=True, slots=True)
class Candidates:
    """The rows of a broker's queue table that count for a metric, and their values (NaN if unknown)."""

    facts: BrokerFacts
    snapshot: LatestSnapshot
    rows: NDArray[np.intp]
    values: NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class TopQueue:
    """One charted queue, as a row of its broker's queue table."""

    facts: BrokerFacts
    snapshot: LatestSnapshot
    row: int

    @property
    def slot(self) -> int:
        """The queue's slot."""
        return int(self.snapshot.table(Kind.QUEUE).slots[self.row])


@dataclass(frozen=True, slots=True)
class TopQueues:
    """The charted queues, and all that they were chosen from."""

    depth: tuple[TopQueue, ...]
    lag: tuple[TopQueue, ...]
    all_depths: tuple[Candidates, ...]
    all_lags: tuple[Candidates, ...]


def top_queues(all_facts: Sequence[BrokerFacts], now_ms: int) -> TopQueues:
    """Rank the queues. Dead-letter queues never count, nor do streams for depth and delay queues for lag."""
    depths, lags = [], []
    for facts in all_facts:
        if (snapshot := facts.snapshot) is not None:
            table = snapshot.table(Kind.QUEUE)
            counts = _counts_for(snapshot)
            if not facts.sees_all_vhosts:
                names = {vhost.name for vhost in facts.vhosts}
                counts = counts & np.array([queue.vhost in names for queue in table.objects], dtype=np.bool_)
            for_depth, for_lag = np.flatnonzero(counts[0]), np.flatnonzero(counts[1])
            depths.append(Candidates(facts, snapshot, for_depth, table.column(DEPTH)[for_depth]))
            lags.append(Candidates(facts, snapshot, for_lag, table.column(LAG)[for_lag]))
    return TopQueues(_ranked(DEPTH, depths, now_ms), _ranked(LAG, lags, now_ms), tuple(depths), tuple(lags))


def _counts_for(snapshot: LatestSnapshot) -> NDArray[np.bool_]:
    """Return two rows of flags: whether each queue counts for depth, and for lag."""
    flags = snapshot.memo.get((Kind.QUEUE, "overview"))
    if flags is None:
        kinds = [traits(queue) for queue in snapshot.table(Kind.QUEUE).objects]
        for_depth = [not (kind.holds_letters or kind.stream) for kind in kinds]
        for_lag = [not (kind.holds_letters or kind.delays) for kind in kinds]
        flags = snapshot.memo[Kind.QUEUE, "overview"] = np.array([for_depth, for_lag], dtype=np.float64)
    return flags > 0


def _ranked(metric: str, candidates: Sequence[Candidates], now_ms: int) -> tuple[TopQueue, ...]:
    """Keep the last ranking for a while, as long as it has enough queues and all of them still count."""
    if not candidates:
        return ()
    key = metric, tuple((one.facts.id, one.facts.vhost_slots.tobytes()) for one in candidates)
    rankings = _rankings[min(one.facts.id for one in candidates)]
    at_ms, before = rankings.get(key, (0, ()))
    by_broker = {one.facts.id: one for one in candidates}
    kept = tuple(
        TopQueue(one.facts, one.snapshot, row)
        for broker_id, slot in before
        for one in [by_broker[broker_id]]
        if (row := one.snapshot.table(Kind.QUEUE).row(slot)) is not None and row in one.rows
    )
    if abs(now_ms - at_ms) < _RANKING_MS and len(kept) == min(CHARTED, sum(len(one.rows) for one in candidates)):
        return kept
    leaders = [
        TopQueue(one.facts, one.snapshot, row)
        for one in candidates
        for row in one.rows[np.argsort(-np.nan_to_num(one.values, nan=-1.0), kind="stable")[:CHARTED]].tolist()
    ]
    # The sort is stable, so a queue that has just drained stays until another one has more.
    unique = {(queue.facts.id, queue.slot): queue for queue in (*kept, *leaders)}
    ranking = tuple(sorted(unique, key=lambda queue_id: _order(unique[queue_id], metric))[:CHARTED])
    for unused in [other for other, (ms, _) in list(rankings.items()) if abs(now_ms - ms) > 10 * _RANKING_MS]:
        rankings.pop(unused, None)
    rankings[key] = now_ms, ranking
    return tuple(unique[queue_id] for queue_id in ranking)


def _order(queue: TopQueue, metric: str) -> tuple[bool, float]:
    value = queue.snapshot.table(Kind.QUEUE).column(metric)[queue.row]
    return not queue.facts.fresh, -float(np.nan_to_num(value, nan=-1.0))
