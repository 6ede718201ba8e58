"""Early depths: the queue depths of a poll that is still waiting for its slower metrics.

They are only displayed. History, rates, alerts and problem detection use the poll's complete snapshot.
"""

from dataclasses import replace

import numpy as np

from brokers.core.by_broker import BrokerCache
from brokers.metrics.series.codec import Snapshot, Table, decode_snapshot, encode_snapshot
from brokers.metrics.series.current import build_reorder_function
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import RATES, SELDOM, STOCKS, Kind

# After a longer pause, a new timestamp would make the snapshot's other metrics look current.
_MOST_POLLS_AHEAD = 3
# Other caches recognize a snapshot by its identity, so all pages must get the same object.
_merged: BrokerCache[LatestSnapshot] = BrokerCache()


def encode_early_depths(snapshot: Snapshot) -> bytes:
    """Encode only the message counts of a snapshot's queues, vhosts and broker."""
    tables = {}
    for kind in (Kind.BROKER, Kind.VHOST, Kind.QUEUE):
        table = snapshot.table(kind)
        tables[kind] = Table(table.slots, {name: table.column(name) for name in STOCKS})
    return encode_snapshot(Snapshot(snapshot.at_ms, tables))


def merge_early_depths(stored: LatestSnapshot, at_ms: int | None, payload: bytes | memoryview | None) -> LatestSnapshot:
    """Return the stored snapshot with the early depths in place of its own, if they are newer."""
    if payload is None or at_ms is None or not 0 < at_ms - stored.at_ms <= _MOST_POLLS_AHEAD * stored.cadence_ms:
        _merged.evict(stored.broker_id)
        return stored
    merged = _merged.get(stored.broker_id)
    if merged is None or (merged.snapshot_id, merged.at_ms) != (stored.snapshot_id, at_ms):
        early = decode_snapshot(payload)
        tables = {kind: _merge_table(table, early.table(kind), stored.at_ms) for kind, table in stored.tables.items()}
        merged = _merged[stored.broker_id] = replace(stored, at_ms=at_ms, tables=tables, memo={})
    return merged


def _merge_table(stored: LatestMetrics, early: Table, stored_ms: int) -> LatestMetrics:
    columns = dict(stored.columns)
    reorder = build_reorder_function(early.slots, stored.slots)
    for name in columns.keys() & early.columns.keys():
        depths = reorder(early.columns[name], np.nan)
        # Only the complete snapshot can explain why a depth is missing.
        columns[name] = np.where(np.isnan(depths), columns[name], depths)
    # An old counter value with a new timestamp would look like a rate of zero.
    columns |= dict.fromkeys(columns.keys() & RATES.values(), np.full(len(stored.slots), np.nan))
    read_ms = dict.fromkeys(columns.keys() & {*SELDOM, *RATES}, stored_ms) | stored.read_ms
    return replace(stored, columns=columns, read_ms=read_ms)
