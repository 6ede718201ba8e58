"""Ranks queues by depth and by consumer lag for the Overview page's charts."""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.own_queues import is_own_queue
from brokers.registry.slots import KnownObject
from brokers.status.details import get_queue_traits
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.arrays import get_queue_attribute_columns

CHARTED = 3
DEPTH, LAG = "ready", "time_lag"
# Rankings are reused for this long, because a new queue needs a history read and lines that keep swapping are hard to
# follow.
_RANKING_MS = 30_000

# Broker ID and queue slot.
_QueueId = tuple[int, int]
# The time and result of each ranking, stored under the lowest broker ID in its scope.
_rankings: BrokerCache[dict[Hashable, tuple[int, tuple[_QueueId, ...]]]] = BrokerCache(lambda _: {})
# Each broker's queues and their eligibility, which changes only with their definitions.
_eligibility: BrokerCache[tuple[list[KnownObject], NDArray[np.bool_]]] = BrokerCache()


@dataclass(frozen=True, slots=True)
class RankingCandidates:
    """A broker's queues that can be ranked by a metric. `values` has each queue's value, or NaN if unknown."""

    facts: VisibleBrokerState
    snapshot: LatestSnapshot
    rows: NDArray[np.intp]
    values: NDArray[np.float64]


@dataclass(frozen=True, slots=True)
class TopQueue:
    """One of the top queues on an Overview chart. `row` is its index in the snapshot's table of queues."""

    facts: VisibleBrokerState
    snapshot: LatestSnapshot
    row: int

    @property
    def queue_id(self) -> int:
        return int(self.snapshot.table(Kind.QUEUE).slots[self.row])


@dataclass(frozen=True, slots=True)
class TopQueues:
    """`depth` and `lag` hold the top queues. `all_depths` and `all_lags` hold all queues that were compared."""

    depth: tuple[TopQueue, ...]
    lag: tuple[TopQueue, ...]
    all_depths: tuple[RankingCandidates, ...]
    all_lags: tuple[RankingCandidates, ...]


def rank_top_queues(all_facts: Sequence[VisibleBrokerState], now_ms: int) -> TopQueues:
    """Return the queues with the most messages and the queues with the highest consumer lag.

    Both rankings skip dead-letter queues and a library's empty helper queues. The depth ranking also skips streams, and
    the lag ranking skips delay queues and Warren's own.
    """
    depths, lags = [], []
    for facts in all_facts:
        if (snapshot := facts.snapshot) is not None:
            table = snapshot.table(Kind.QUEUE)
            counts = _compute_ranking_eligibility_masks(snapshot)
            is_helper = get_queue_attribute_columns(facts.id, table).texts["helper"].codes >= 0
            counts = counts & ~(is_helper & (table.get_metric_values(DEPTH) == 0))
            if not facts.sees_all_vhosts:
                names = {vhost.name for vhost in facts.vhosts}
                counts = counts & np.array([queue.vhost in names for queue in table.objects], dtype=np.bool_)
            for_depth, for_lag = np.flatnonzero(counts[0]), np.flatnonzero(counts[1])
            depths.append(RankingCandidates(facts, snapshot, for_depth, table.get_metric_values(DEPTH)[for_depth]))
            lags.append(RankingCandidates(facts, snapshot, for_lag, table.get_metric_values(LAG)[for_lag]))
    return TopQueues(
        _rank_queues_by_metric(DEPTH, depths, now_ms),
        _rank_queues_by_metric(LAG, lags, now_ms),
        tuple(depths),
        tuple(lags),
    )


def _compute_ranking_eligibility_masks(snapshot: LatestSnapshot) -> NDArray[np.bool_]:
    """Return two boolean masks: the queues that can be ranked by depth, and those that can be ranked by lag."""
    queues, cached = snapshot.table(Kind.QUEUE).objects, _eligibility.get(snapshot.broker_id)
    if cached is None or (cached[0] is not queues and cached[0] != queues):
        kinds = [get_queue_traits(queue) for queue in queues]
        for_depth = [not (kind.holds_dead_letters or kind.stream) for kind in kinds]
        for_lag = [not (kind.holds_dead_letters or kind.delays) for kind in kinds]
        flags = np.array([for_depth, for_lag], np.bool_)
        flags[1] &= ~np.array([is_own_queue(queue.name) for queue in queues], np.bool_)
        cached = _eligibility[snapshot.broker_id] = queues, flags
    return cached[1]


def _rank_queues_by_metric(metric: str, candidates: Sequence[RankingCandidates], now_ms: int) -> tuple[TopQueue, ...]:
    """Return the queues with the highest values of a metric. A ranking is reused for up to `_RANKING_MS`."""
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
        if (row := one.snapshot.table(Kind.QUEUE).find_row(slot)) is not None and row in one.rows
    )
    if abs(now_ms - at_ms) < _RANKING_MS and len(kept) == min(CHARTED, sum(len(one.rows) for one in candidates)):
        return kept
    leaders = [
        TopQueue(one.facts, one.snapshot, row)
        for one in candidates
        for row in one.rows[np.argsort(-np.nan_to_num(one.values, nan=-1.0), kind="stable")[:CHARTED]].tolist()
    ]
    # The sort is stable, so a queue that has just drained stays until another one has more.
    unique = {(queue.facts.id, queue.queue_id): queue for queue in (*kept, *leaders)}
    ranking = tuple(sorted(unique, key=lambda queue_id: _queue_sort_key(unique[queue_id], metric))[:CHARTED])
    if set(ranking) == set(before):
        ranking = before  # A new order would make every open page render again.
    for unused in [other for other, (ms, _) in list(rankings.items()) if abs(now_ms - ms) > 10 * _RANKING_MS]:
        rankings.pop(unused, None)
    rankings[key] = now_ms, ranking
    return tuple(unique[queue_id] for queue_id in ranking)


def _queue_sort_key(queue: TopQueue, metric: str) -> tuple[bool, float]:
    value = queue.snapshot.table(Kind.QUEUE).get_metric_values(metric)[queue.row]
    return not queue.facts.has_fresh_data, -float(np.nan_to_num(value, nan=-1.0))
