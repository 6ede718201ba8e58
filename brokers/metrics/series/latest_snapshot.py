"""Caches each broker's latest snapshot with its current rates, object names and sparkline data.

Each web process decodes a snapshot once, then serves all pages and live updates from this cache. Cached snapshots
are immutable, so the data can't change while a page is being rendered.
"""

import logging
import threading
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.core.versions import recheck_caches
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.current import (
    compute_current_rate,
    compute_total_messages,
    find_common_indexes,
    get_metric_values_for_objects,
)
from brokers.metrics.series.index import SnapshotRow, get_newest_snapshot_row, load_history_index
from brokers.metrics.series.metrics import RATES, SELDOM, STOCKS, Kind, list_stored_metric_names
from brokers.metrics.series.rates import GAP_CADENCES, HOLDS_LONGEST_MS, HOLDS_MS, HOLDS_READINGS
from brokers.metrics.series.reduced_snapshots import (
    SPARK_COLUMNS,
    SPARK_POINTS,
    SPARK_SPAN_MS,
    SPARK_STEP_MS,
    TOTAL,
    add_sparkline_point,
    copy_snapshot_with_selected_columns,
    load_sparklines_from_blocks,
    select_columns_to_cache,
)
from brokers.metrics.series.snapshots import iter_payloads
from brokers.metrics.series.store import load_metric_intervals
from brokers.registry.slots import KnownObject, ObjectIndex

logger = logging.getLogger(__name__)

# How long snapshots are kept for current rates. For infrequent counters, this many reading intervals are kept.
_RECENT_SPAN_MS = 130_000
_KEPT_READINGS = 2.5


@dataclass(frozen=True, slots=True)
class LatestMetrics:
    """The current metric values for one kind of object, with one row per object, sorted by ID."""

    slots: NDArray[np.uint32]
    objects: list[KnownObject]
    columns: dict[str, NDArray[np.float64]]
    # For metrics that are not read in every poll, the time when they were read (Unix milliseconds).
    read_ms: dict[str, int] = field(default_factory=dict)

    def get_metric_values(self, name: str) -> NDArray[np.float64]:
        """Return a metric's value for every object. All values are NaN if the metric is missing."""
        values = self.columns.get(name)
        return values if values is not None else np.full(len(self.slots), np.nan)

    def find_row(self, slot: int) -> int | None:
        """Return an object's row index, or None if the object is not in this snapshot."""
        # To search for a Python integer, NumPy would first convert the whole array.
        slots = self.slots.data
        index = bisect_left(slots, slot)
        return index if index < len(slots) and slots[index] == slot else None

    def get_value(self, slot: int, name: str) -> float:
        """Return one object's value for a metric, or NaN if unknown."""
        row = self.find_row(slot)
        return float("nan") if row is None else float(self.get_metric_values(name)[row])


@dataclass(frozen=True, slots=True)
class LatestSnapshot:
    """A broker's latest snapshot, with recent history for rates and sparklines.

    The sparkline history has one snapshot per minute for the last hour, oldest first.
    """

    broker_id: int
    snapshot_id: int
    at_ms: int
    cadence_ms: int
    complete: bool
    tables: dict[Kind, LatestMetrics]
    spark_times_ms: NDArray[np.int64]
    spark_frames: tuple[Snapshot, ...]
    # The snapshots of the last two minutes, reduced to counters, consumer states and `total`.
    recent: tuple[Snapshot, ...] = ()
    # Derived columns by kind and metric, cached by brokers.metrics.current_values.
    memo: dict[tuple[Kind, str], NDArray[np.float64]] = field(default_factory=dict, compare=False)

    @classmethod
    def without_metrics(cls, broker_id: int, at_ms: int) -> LatestSnapshot:
        return cls(
            broker_id,
            0,
            at_ms,
            cadence_ms=0,
            complete=False,
            tables={},
            spark_times_ms=np.empty(0, dtype=np.int64),
            spark_frames=(),
        )

    def table(self, kind: Kind) -> LatestMetrics:
        """Return the table for a kind of object, or an empty table if there is none."""
        table = self.tables.get(kind)
        return table if table is not None else LatestMetrics(np.empty(0, dtype=np.uint32), [], {})

    def get_last_counter_values(self, kind: Kind, counter: str) -> NDArray[np.float64]:
        """Return each object's latest counter value, or NaN if it is unknown."""
        table = self.table(kind)
        read = next((snapshot for snapshot in reversed(self.recent) if counter in snapshot.table(kind).columns), None)
        if read is None:
            return table.get_metric_values(counter)
        return get_metric_values_for_objects(read.table(kind), table.slots, counter)

    def get_recent_message_counts(self, kind: Kind, span_ms: int) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return (timestamps, message counts) for every object over the last `span_ms` milliseconds.

        If the period is under two minutes, each object has one count per poll. Otherwise, it has one count per minute,
        followed by its current count.
        """
        since = self.at_ms - span_ms
        snapshots = self.recent if span_ms < _RECENT_SPAN_MS else self.spark_frames
        kept = [frame for frame in snapshots if since <= frame.at_ms < self.at_ms]
        now = self.table(kind)
        values = np.empty((len(now.slots), len(kept) + 1))
        for place, snapshot in enumerate(kept):
            values[:, place] = get_metric_values_for_objects(snapshot.table(kind), now.slots, TOTAL)
        values[:, -1] = compute_total_messages({name: now.get_metric_values(name) for name in STOCKS})
        return np.array([*(frame.at_ms for frame in kept), self.at_ms], dtype=np.int64), values

    def build_sparklines(self, kind: Kind, slots: NDArray[np.uint32], metric: str) -> NDArray[np.float64]:
        """Return a gauge metric's values over the last hour for each object, with one point per minute.

        Points without data are NaN. For queues, only `ready`, `total` and `collected_total` are available.
        """
        times = np.append(self.spark_times_ms, self.at_ms)
        values = np.full((len(slots), len(times)), np.nan)
        now, searched = self.table(kind), None
        tables = [snapshot.table(kind) for snapshot in self.spark_frames]
        tables.append(Table(now.slots, {metric: now.get_metric_values(metric)}))
        for column, table in zip(values.T, tables, strict=True):
            if table.slots is not searched:
                searched, (rows, targets) = table.slots, find_common_indexes(table.slots, slots)
            if metric in table.columns:
                column[targets] = table.columns[metric][rows]
        points_ms = self.at_ms - np.arange(SPARK_POINTS - 1, -1, -1) * SPARK_STEP_MS
        places = np.searchsorted(times, points_ms, side="right") - 1
        # A point can be up to a minute old. Anything older than that plus a few poll intervals is a gap.
        is_recent = (places >= 0) & (points_ms - times[places] <= SPARK_STEP_MS + GAP_CADENCES * self.cadence_ms)
        return np.where(is_recent, values[:, places], np.nan)


@dataclass(frozen=True, slots=True)
class _CachedGaugeValue:
    """The last value of a gauge that isn't fetched in every poll, and its expiry time."""

    at_ms: int
    until_ms: float
    table: Table


@dataclass(slots=True)
class _Cache:
    """One broker's cached state in this process."""

    directory: ObjectIndex
    newest: Snapshot | None = None
    newest_id: int = 0
    # Reduced snapshots: two minutes of counters and an hour of sparkline data.
    recent: deque[Snapshot] = field(default_factory=deque)
    sparks: deque[Snapshot] = field(default_factory=deque)
    readings: dict[tuple[Kind, str], _CachedGaugeValue] = field(default_factory=dict)
    # The intervals of metrics that are not in every snapshot, in milliseconds by `kind.metric`.
    every_ms: dict[str, int] = field(default_factory=dict)
    present: LatestSnapshot | None = None
    lock: threading.Lock = field(default_factory=threading.Lock)


_caches = BrokerCache(lambda broker_id: _Cache(ObjectIndex(broker_id)))


def get_latest_snapshot(broker_id: int) -> LatestSnapshot | None:
    """Return a broker's latest snapshot, or None if it has none."""
    cache = _caches[broker_id]
    newest = get_newest_snapshot_row(broker_id)
    cached = cache.present
    if cached is not None and newest is not None and cached.snapshot_id == newest.id:
        return cached
    with cache.lock:
        # Another thread may have stored a later snapshot in the cache.
        if cache.present is not cached or (cached and newest and cached.snapshot_id > newest.id):
            recheck_caches()
        rows = load_history_index(broker_id).snapshots
        if not rows:
            _caches.evict(broker_id)
            return None
        if cache.present is None or cache.present.snapshot_id != rows[-1].id:
            cache.present = _refresh_cache(cache, rows)
        return cache.present


def _refresh_cache(cache: _Cache, rows: Sequence[SnapshotRow]) -> LatestSnapshot | None:
    at_ms = rows[-1].at_ms
    if cache.newest is not None and not 0 < at_ms - cache.newest.at_ms < KEEP_MS:
        # The cache is so old that later snapshots may have been compacted, or future-dated history was deleted.
        cache.newest, cache.recent, cache.sparks, cache.readings = None, deque(), deque(), {}
    directory = cache.directory
    directory.refresh()
    cache.every_ms = load_metric_intervals(directory.broker_id)
    begins = not cache.recent
    newest = _load_new_snapshots(cache, rows)
    if newest is None:
        return None
    if begins:
        # The older part of the hour is already in blocks.
        first_ms = cache.sparks[0].at_ms if cache.sparks else at_ms
        older = load_sparklines_from_blocks(cache.directory.broker_id, at_ms - SPARK_SPAN_MS - SPARK_STEP_MS, first_ms)
        cache.sparks.extendleft(reversed(older))
    for kind, table in newest.tables.items():
        gone = directory.list_evictable_object_ids(kind, newest.at_ms)
        directory.evict_objects(kind, np.setdiff1d(gone, table.slots).tolist() if gone else ())
    tables = {kind: _build_latest_metrics(directory, kind, newest, cache) for kind in newest.tables}
    return LatestSnapshot(
        broker_id=directory.broker_id,
        snapshot_id=rows[-1].id,
        at_ms=newest.at_ms,
        cadence_ms=rows[-1].cadence_ms,
        complete=newest.complete,
        tables=tables,
        spark_times_ms=np.array([snapshot.at_ms for snapshot in cache.sparks], dtype=np.int64),
        spark_frames=tuple(cache.sparks),
        recent=tuple(cache.recent),
    )


def _load_new_snapshots(cache: _Cache, stored: Sequence[SnapshotRow]) -> Snapshot | None:
    """Cache the new snapshots, and return the newest readable one. A corrupt snapshot is logged and skipped."""
    broker_id, newest_id, at_ms = cache.directory.broker_id, stored[-1].id, stored[-1].at_ms
    if cache.recent:
        rows = [row for row in stored if row.id > cache.newest_id]
    else:
        rows = [row for row in stored if at_ms - SPARK_SPAN_MS - SPARK_STEP_MS < row.at_ms <= at_ms]
        cache.sparks.clear()
    moments = {row.id: row.at_ms for row in rows}
    # Sparklines need one snapshot with counters per minute, and at least every second snapshot has them. Rates need all
    # recent snapshots.
    span_ms = _compute_snapshot_retention_ms(cache)
    needed = {row_id for row_id, moment in moments.items() if moment > at_ms - span_ms}
    minutes: dict[int, list[int]] = {}
    for row_id, moment in moments.items():
        minutes.setdefault(moment // SPARK_STEP_MS, []).append(row_id)
    needed.update(row_id for ids in minutes.values() for row_id in ids[-2:])
    snapshot = cache.newest
    for row_id, payload in iter_payloads(row for row in rows if row.id in needed):
        old = moments[row_id] <= at_ms - span_ms
        try:
            snapshot = decode_snapshot(payload, metrics=SPARK_COLUMNS if old else None)
        except CorruptSnapshotError as error:
            logger.warning("Snapshot %s of broker %s can't be read: %s", row_id, broker_id, error)
            continue
        if not old:
            cache.recent.append(copy_snapshot_with_selected_columns(snapshot, select_columns_to_cache, cache.recent))
            _cache_rarely_polled_gauges(cache, snapshot)
        add_sparkline_point(cache.sparks, snapshot)
    _prune_recent_snapshots(cache, at_ms, span_ms)
    while cache.sparks and cache.sparks[0].at_ms < at_ms - SPARK_SPAN_MS - SPARK_STEP_MS:
        cache.sparks.popleft()
    cache.newest, cache.newest_id = snapshot, newest_id
    return snapshot


def _compute_snapshot_retention_ms(cache: _Cache) -> float:
    return max(_RECENT_SPAN_MS, _KEPT_READINGS * max(cache.every_ms.values(), default=0))


def _compute_cached_value_ttl_ms(every_ms: float) -> float:
    return min(max(every_ms * HOLDS_READINGS, HOLDS_MS), HOLDS_LONGEST_MS)


def _prune_recent_snapshots(cache: _Cache, at_ms: int, span_ms: float) -> None:
    """Drop old snapshots from the cache.

    A snapshot is normally kept for two minutes. It is kept for `span_ms` instead if its poll partly failed or if it
    contains rarely polled metrics.
    """
    while len(cache.recent) > 1 and cache.recent[0].at_ms < at_ms - span_ms:
        cache.recent.popleft()
    if span_ms > _RECENT_SPAN_MS:
        seldom = [(Kind(kind), name) for kind, name in (key.split(".", 1) for key in cache.every_ms)]
        kept = [
            snapshot
            for snapshot in cache.recent
            if snapshot.at_ms >= at_ms - _RECENT_SPAN_MS
            or not snapshot.complete
            or any(name in snapshot.table(kind).columns for kind, name in seldom)
        ]
        if len(kept) < len(cache.recent):
            cache.recent = deque(kept)


def _cache_rarely_polled_gauges(cache: _Cache, snapshot: Snapshot) -> None:
    """Each cached value expires when the gauge's next update is overdue."""
    for kind, table in snapshot.tables.items():
        for name in SELDOM & table.columns.keys():
            before = cache.readings.get((kind, name))
            pace_ms = snapshot.at_ms - before.at_ms if before else 0
            span_ms = _compute_cached_value_ttl_ms(max(pace_ms, cache.every_ms.get(f"{kind}.{name}", 0)))
            reading = Table(table.slots, {name: table.columns[name]})
            cache.readings[kind, name] = _CachedGaugeValue(snapshot.at_ms, snapshot.at_ms + span_ms, reading)


# The broker itself is not in the registry. Its only row has slot 0.
_BROKER_OBJECT = KnownObject(0, "", "", b"{}", 0, None)


def _build_latest_metrics(directory: ObjectIndex, kind: Kind, newest: Snapshot, cache: _Cache) -> LatestMetrics:
    table = newest.table(kind)
    names = {0: _BROKER_OBJECT} if kind is Kind.BROKER else directory.by_slot.get(kind, {})
    found = list(map(names.get, table.slots.tolist()))
    objects = list(filter(None, found))
    all_named = len(objects) == len(found)
    rows = [] if all_named else [index for index, known in enumerate(found) if known]
    slots = table.slots if all_named else table.slots[rows]
    columns = {
        name: (table.column(name) if all_named else table.column(name)[rows]) for name in list_stored_metric_names(kind)
    }
    # A fresh value has its read time too. Otherwise, the next poll would resend every live cell only to add that time.
    read_ms = {
        name: newest.at_ms
        for name in (*SELDOM, *RATES)
        if (source := RATES.get(name, name)) in table.columns and f"{kind}.{source}" in cache.every_ms
    }
    for name in SELDOM & columns.keys() - table.columns.keys():
        reading = cache.readings.get((kind, name))
        if reading and newest.complete and newest.at_ms <= reading.until_ms:
            columns[name] = get_metric_values_for_objects(reading.table, slots, name)
            read_ms[name] = reading.at_ms
    for rate, counter in RATES.items():
        if counter in columns:
            # A counter that the latest poll requested but didn't receive is unknown.
            holds_ms = (
                _compute_cached_value_ttl_ms(cache.every_ms.get(f"{kind}.{counter}", 0))
                if counter not in table.columns
                else 0
            )
            columns[rate] = compute_current_rate(
                slots, columns[counter], counter, kind, newest.at_ms, cache.recent, holds_ms
            )
            if counter not in table.columns:
                read = [snapshot.at_ms for snapshot in cache.recent if counter in snapshot.table(kind).columns]
                read_ms |= {rate: read[-1]} if read else {}
    return LatestMetrics(slots, objects, columns, read_ms)
