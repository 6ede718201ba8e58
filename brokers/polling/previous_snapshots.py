"""Provides the earlier snapshots that a poll builds on, from memory or from the database."""

import logging
from dataclasses import replace

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series import store
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot
from brokers.polling.responses.types import ObjectMetrics, Scrape
from brokers.polling.snapshot import counters
from brokers.polling.snapshot.counter_source import CounterBaseline, NodeCounters

logger = logging.getLogger(__name__)

# The last snapshot that this process stored, with its ID. It is usually the next poll's baseline.
_snapshots: BrokerCache[tuple[int, Snapshot]] = BrokerCache()
# The per-node counters of clusters at that time.
_tallies = BrokerCache(lambda _: NodeCounters())
# The last queue list from the management API, kept if a node has no Prometheus endpoint.
_lists: BrokerCache[tuple[int, ObjectMetrics]] = BrokerCache()


def load_counter_baseline(broker_id: int, complete_id: int | None, stored_parts: bytes | memoryview) -> CounterBaseline:
    """Load the earlier snapshots and counter values that a poll needs to compute counter increases.

    - `complete_id`: the ID of the last snapshot for which every node responded.
    - `stored_parts`: the raw counter values of that snapshot, as JSON.
    """
    newest = store.get_latest_snapshot_id(broker_id)
    last = _load_snapshot(broker_id, newest)
    base = last if newest == complete_id else _load_snapshot(broker_id, complete_id)
    return CounterBaseline(
        base, counters.decode_raw_counters(stored_parts) if base else None, last, _tallies[broker_id]
    )


def cache_snapshot_for_next_poll(broker_id: int, snapshot_id: int, snapshot: Snapshot, tallies: NodeCounters) -> None:
    _snapshots[broker_id], _tallies[broker_id] = (snapshot_id, snapshot), tallies


def attach_cached_queue_list(broker_id: int, answers: Scrape, holds_ms: int) -> Scrape:
    """Fill in the cached queue list if this poll did not fetch one from the management API.

    If the poll did fetch a list, cache it for `holds_ms`. This applies only to clusters in which some nodes have no
    Prometheus endpoint.
    """
    if not answers.partial:
        _lists.evict(broker_id)
        return answers
    if answers.queues is not None:
        _lists[broker_id] = answers.at_ms, answers.queues
        return answers
    at_ms, listed = _lists.get(broker_id, (0, None))
    return replace(answers, listed=listed if 0 <= answers.at_ms - at_ms <= holds_ms else None)


def _load_snapshot(broker_id: int, snapshot_id: int | None) -> Snapshot | None:
    if snapshot_id is None:
        return None
    cached = _snapshots.get(broker_id)
    if cached and cached[0] == snapshot_id:
        return cached[1]
    try:
        return store.load_snapshot(snapshot_id)
    except CorruptSnapshotError:
        logger.warning("Snapshot %s of broker %s is unreadable, so counters restart", snapshot_id, broker_id)
        return None
