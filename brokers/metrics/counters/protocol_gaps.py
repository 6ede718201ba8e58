"""Marks queue counters as unknown if they omit traffic from protocols other than AMQP 0-9-1.

For streams, the publish count is inferred from the stream's growth. The logic that detects incomplete counters is in
`brokers.metrics.counters.uncounted`. This module applies it to each snapshot and keeps its state between polls.
"""

import threading
from dataclasses import dataclass, field, replace

import numpy as np

from brokers.core.arrays import Flags, Floats
from brokers.core.by_broker import BrokerCache
from brokers.metrics.counters.depth_interval import DepthIntervalEstimator
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.counters.uncounted import (
    COUNTERS,
    UNCOUNTED,
    MissedTraffic,
    OtherProtocolCounts,
    ProtocolHistory,
    QueueConsumers,
    estimate_stream_publish_counts,
    find_queues_with_incomplete_outflow_counters,
    find_queues_with_incomplete_publish_counters,
)
from brokers.metrics.counters.uncounted_sums import (
    CounterHistory,
    discard_incomplete_exchange_counters,
    discard_incomplete_vhost_counters,
)
from brokers.metrics.lag import time_lag_tracker
from brokers.metrics.queue_roles import get_queue_roles
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind
from brokers.registry.slots import ObjectIndex

# A column of the broker table, in seconds.
INTERVAL = "statistics_interval"


@dataclass(slots=True)
class _Tracker:
    watch: ProtocolHistory = field(default_factory=ProtocolHistory)
    sums: CounterHistory = field(default_factory=CounterHistory)
    interval: DepthIntervalEstimator = field(default_factory=DepthIntervalEstimator)
    lock: threading.Lock = field(default_factory=threading.Lock)


_trackers = BrokerCache(lambda _: _Tracker())


def reset_tracker(broker_id: int) -> None:
    """Discard a broker's cached per-protocol message counts and its estimated statistics interval."""
    _trackers.evict(broker_id)


def discard_incomplete_outflow_counters(
    snapshot: Snapshot, directory: ObjectIndex, by_protocol: OtherProtocolCounts, last: Snapshot | None
) -> tuple[Snapshot, int]:
    """Set delivery and ack counters to NaN for queues whose consumers don't use AMQP 0-9-1.

    These counters would be too low, because RabbitMQ doesn't count other protocols per queue. Call this before
    computing consumer lag.

    `by_protocol` holds the cluster-wide message counts for the other protocols, and `last` is the most recently stored
    snapshot. Return the updated snapshot and the broker's estimated statistics interval in milliseconds.
    """
    table = snapshot.table(Kind.QUEUE)
    tracker = _trackers[directory.broker_id]
    before = last.table(Kind.BROKER).value(0, INTERVAL) if last is not None else np.nan
    with tracker.lock:
        tracker.interval.record_depths(snapshot.at_ms, table.slots, table.column("ready") + table.column("unacked"))
        every_ms = tracker.interval.estimate_interval_ms(BEAT_MS if np.isnan(before) else round(before * 1000))
        tracker.watch.record_counts(snapshot.at_ms, by_protocol)
        queues = _extract_consumer_metrics(snapshot, directory)
        columns = dict(table.columns)
        if "published" in columns and queues.streams.any():
            columns["published"] = _infer_stream_publish_counts(tracker.watch, table, queues.streams, last)
        left = find_queues_with_incomplete_outflow_counters(tracker.watch, queues)
        blind = left & ~queues.streams & (tracker.watch.has_recent_traffic("entered") is not False)
    codes = np.where(left, float(MissedTraffic.LEAVING), 0.0) + np.where(blind, float(MissedTraffic.ENTERING), 0.0)
    broker = snapshot.table(Kind.BROKER)
    snapshot = snapshot.with_columns(Kind.BROKER, {INTERVAL: np.full(len(broker.slots), every_ms / 1000)})
    return _discard_incomplete_queue_counters(snapshot, Table(table.slots, columns), codes), every_ms


def discard_incomplete_publish_counters(snapshot: Snapshot, directory: ObjectIndex) -> Snapshot:
    """Return a copy of the snapshot in which incomplete publish counters are set to NaN.

    A counter is incomplete if it omits messages published with a protocol other than AMQP 0-9-1. Call this after
    computing consumer lag, which produces the inflow estimates that this function needs.
    """
    table = snapshot.table(Kind.QUEUE)
    entered = time_lag_tracker.get_inflow_estimates(directory.broker_id, table.slots)
    tracker = _trackers[directory.broker_id]
    before = np.nan_to_num(table.column(UNCOUNTED))
    with tracker.lock:
        came = find_queues_with_incomplete_publish_counters(
            tracker.watch, _extract_consumer_metrics(snapshot, directory), before >= MissedTraffic.LEAVING, entered
        )
        leaving = np.where(before >= MissedTraffic.LEAVING, float(MissedTraffic.LEAVING), 0.0)
        entering = np.where(came, 1.0, 0.0)
        codes = leaving + entering
        if codes.any():
            snapshot = _discard_incomplete_vhost_and_exchange_counters(tracker, snapshot, directory, codes)
    return _discard_incomplete_queue_counters(snapshot, table, codes)


def _discard_incomplete_vhost_and_exchange_counters(
    tracker: _Tracker, snapshot: Snapshot, directory: ObjectIndex, uncounted: Floats
) -> Snapshot:
    codes, home = uncounted.astype(np.int64), get_queue_roles(directory, snapshot.table(Kind.QUEUE).slots).vhosts
    lacking = {what: np.unique(home[(codes & what) > 0]).tolist() for what in MissedTraffic}
    paces = {
        MissedTraffic.ENTERING: tracker.watch.compute_rate("entered"),
        MissedTraffic.LEAVING: tracker.watch.compute_rate("left") + tracker.watch.compute_rate("read"),
    }
    vhost_table, publishers = discard_incomplete_vhost_counters(
        tracker.sums, snapshot.table(Kind.VHOST), snapshot.at_ms, lacking, paces
    )
    tables = {**snapshot.tables, Kind.VHOST: vhost_table}
    exchanges = snapshot.table(Kind.EXCHANGE)
    if publishers and "published" in exchanges.columns:
        by_slot = directory.by_slot.get(Kind.EXCHANGE, {})
        vhosts = directory.by_slot.get(Kind.VHOST, {})
        names = {vhosts[slot].name for slot in publishers if slot in vhosts}
        where = np.array([slot in by_slot and by_slot[slot].vhost in names for slot in exchanges.slots.tolist()])
        tables[Kind.EXCHANGE] = discard_incomplete_exchange_counters(tracker.sums, exchanges, snapshot.at_ms, where)
    return replace(snapshot, tables=tables)


def _extract_consumer_metrics(snapshot: Snapshot, directory: ObjectIndex) -> QueueConsumers:
    table = snapshot.table(Kind.QUEUE)
    roles = get_queue_roles(directory, table.slots)
    return QueueConsumers(
        snapshot.at_ms,
        table.slots,
        table.column("consumers"),
        table.column("delivered"),
        roles.counted,
        roles.other,
        roles.streams,
    )


def _infer_stream_publish_counts(watch: ProtocolHistory, table: Table, streams: Flags, last: Snapshot | None) -> Floats:
    """Return the queues' publish counts, with each stream's count estimated from how much the stream grew."""
    before = last.table(Kind.QUEUE) if last is not None else Table(table.slots, {})
    previous = (
        get_metric_values_for_objects(before, table.slots, "published"),
        get_metric_values_for_objects(before, table.slots, "ready"),
    )
    published = table.columns["published"]
    return np.where(
        streams,
        estimate_stream_publish_counts(watch, table.slots, table.column("ready"), published, previous),
        published,
    )


def _discard_incomplete_queue_counters(snapshot: Snapshot, table: Table, codes: Floats) -> Snapshot:
    """Return a copy of the snapshot in which incomplete queue counters are set to NaN.

    `codes` holds each queue's `MissedTraffic` flags, which identify the incomplete counters. The flags are also saved
    in the snapshot's `uncounted` column.
    """
    columns = {**table.columns, UNCOUNTED: codes}
    if codes.any():
        for what, names in COUNTERS.items():
            where = (codes.astype(np.int64) & what) > 0
            for name in names:
                if name in columns:
                    columns[name] = np.where(where, np.nan, columns[name])
    return replace(snapshot, tables={**snapshot.tables, Kind.QUEUE: Table(table.slots, columns)})
