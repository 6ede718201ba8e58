"""Each broker's present: the newest snapshot, current rates, names, and an hour of sparkline points, kept in memory.

A process that shows pages reads a snapshot once and answers every page, row and live frame from here. `present()` asks
the database only whether there is something newer. What it returns is never changed afterwards: a newer
snapshot makes a new `LatestSnapshot`, so that a page that is being drawn keeps one moment.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.registry.slots import Directory, KnownObject
from brokers.series.codec import CorruptSnapshotError, Frame, Table, decode
from brokers.series.compact import KEEP_MS
from brokers.series.current import aligned, current_rate, total
from brokers.series.frames import frames
from brokers.series.metrics import RATES, SELDOM, STOCKS, Kind, stored_names
from brokers.series.models import Snapshot
from brokers.series.rates import GAP_CADENCES, HOLDS_LONGEST_MS, HOLDS_MS, HOLDS_READINGS
from brokers.series.store import read_intervals

logger = logging.getLogger(__name__)

# A sparkline covers this long, one point each SPARK_STEP_MS.
SPARK_SPAN_MS = 3_600_000
SPARK_STEP_MS = 60_000
SPARK_POINTS = SPARK_SPAN_MS // SPARK_STEP_MS + 1
# Frames kept to compute current rates from; of counters that are read seldomer, their readings of so many periods.
_RECENT_SPAN_MS = 130_000
_KEPT_READINGS = 2.5


@dataclass(frozen=True, slots=True)
class LatestTable:
    """One kind's objects at the present: rows in slot order, `columns` of gauges, counters and rates alike."""

    slots: NDArray[np.uint32]
    objects: list[KnownObject]
    columns: dict[str, NDArray[np.float64]]
    # When a figure was read that is not of this snapshot, but held from one before; Unix milliseconds.
    read_ms: dict[str, int] = field(default_factory=dict)

    def column(self, name: str) -> NDArray[np.float64]:
        """Return a column, all unknown where nothing is known of it."""
        values = self.columns.get(name)
        return values if values is not None else np.full(len(self.slots), np.nan)

    def row(self, slot: int) -> int | None:
        """Return the row of a slot, None where the object is not there now."""
        index = int(np.searchsorted(self.slots, slot))
        return index if index < len(self.slots) and self.slots[index] == slot else None

    def value(self, slot: int, name: str) -> float:
        """Return one figure, NaN for *unknown*."""
        row = self.row(slot)
        return float("nan") if row is None else float(self.column(name)[row])


@dataclass(frozen=True, slots=True)
class LatestSnapshot:
    """One broker as of one snapshot. `spark` holds (time, frame) points, oldest first, one a minute for an hour."""

    broker_id: int
    snapshot_id: int
    at_ms: int
    cadence_ms: int
    complete: bool
    tables: dict[Kind, LatestTable]
    spark_times_ms: NDArray[np.int64]
    spark_frames: tuple[Frame, ...]
    # The frames of the last two minutes, of which only counters and `total` are kept.
    recent: tuple[Frame, ...] = ()
    # What readers computed from this moment, by kind and measure; brokers.measures.current_values keeps it.
    memo: dict[tuple[Kind, str], NDArray[np.float64]] = field(default_factory=dict, compare=False)

    def table(self, kind: Kind) -> LatestTable:
        """Return the table of a kind, empty where the snapshot has none."""
        table = self.tables.get(kind)
        return table if table is not None else LatestTable(np.empty(0, dtype=np.uint32), [], {})

    def counted(self, kind: Kind, counter: str) -> NDArray[np.float64]:
        """Return the last reading of a counter, in the order of the kind's slots; NaN is *unknown*."""
        table = self.table(kind)
        read = next((frame for frame in reversed(self.recent) if counter in frame.table(kind).columns), None)
        return table.column(counter) if read is None else aligned(read.table(kind), table.slots, counter)

    def totals(self, kind: Kind, span_ms: int) -> tuple[NDArray[np.int64], NDArray[np.float64]]:
        """Return the messages of all objects of a kind over the last `span_ms`: times, and a row an object.

        Every frame of up to two minutes; of a longer span one a minute, and now.
        """
        since = self.at_ms - span_ms
        frames = self.recent if span_ms < _RECENT_SPAN_MS else self.spark_frames
        kept = [frame for frame in frames if since <= frame.at_ms < self.at_ms]
        now = self.table(kind)
        values = np.empty((len(now.slots), len(kept) + 1))
        for place, frame in enumerate(kept):
            values[:, place] = aligned(frame.table(kind), now.slots, TOTAL)
        values[:, -1] = total({name: now.column(name) for name in STOCKS})
        return np.array([*(frame.at_ms for frame in kept), self.at_ms], dtype=np.int64), values

    def sparklines(self, kind: Kind, slots: NDArray[np.uint32], metric: str) -> NDArray[np.float64]:
        """Return an hour of one gauge of several objects, a row each: SPARK_POINTS values a minute apart, to now.

        NaN is *unknown*: the object was not there, or nothing was stored in that minute. Each point is the last value
        before it. Queues have `ready` only.
        """
        times = np.append(self.spark_times_ms, self.at_ms)
        values = np.empty((len(slots), len(times)))
        for column, frame in enumerate(self.spark_frames):
            values[:, column] = aligned(frame.table(kind), slots, metric)
        now = self.table(kind)
        values[:, -1] = aligned(Table(now.slots, {metric: now.column(metric)}), slots, metric)
        points_ms = self.at_ms - np.arange(SPARK_POINTS - 1, -1, -1) * SPARK_STEP_MS
        places = np.searchsorted(times, points_ms, side="right") - 1
        # A point a minute is up to a minute old; what is older than that and a slow cadence is a gap.
        is_recent = (places >= 0) & (points_ms - times[places] <= SPARK_STEP_MS + GAP_CADENCES * self.cadence_ms)
        return np.where(is_recent, values[:, places], np.nan)


@dataclass(frozen=True, slots=True)
class _Reading:
    """The last reading of a gauge that is not read in every tick, and until when it holds."""

    at_ms: int
    until_ms: float
    table: Table


@dataclass(slots=True)
class _Cache:
    """What one process holds of one broker between snapshots."""

    directory: Directory
    newest: Frame | None = None
    newest_id: int = 0
    # Counters of the last two minutes, and an hour of what sparklines are drawn from: no more of a frame than that.
    recent: deque[Frame] = field(default_factory=deque)
    sparks: deque[Frame] = field(default_factory=deque)
    readings: dict[tuple[Kind, str], _Reading] = field(default_factory=dict)
    # How often figures are read that are not in every snapshot, milliseconds by `kind.metric`.
    every_ms: dict[str, int] = field(default_factory=dict)
    present: LatestSnapshot | None = None
    lock: threading.Lock = field(default_factory=threading.Lock)


_caches = ByBroker(lambda broker_id: _Cache(Directory(broker_id)))


def present(broker_id: int) -> LatestSnapshot | None:
    """Return the broker's present, None where there is no snapshot yet. One cheap query when nothing is new."""
    cache = _caches[broker_id]
    newest = (
        Snapshot.objects.filter(broker_id=broker_id).order_by("-id").values_list("id", "at_ms", "cadence_ms").first()
    )
    if newest is None:
        _caches.forget(broker_id)
        return None
    cached = cache.present
    if cached is not None and cached.snapshot_id == newest[0]:
        return cached
    with cache.lock:
        cached = cache.present
        if cached is not None and cached.snapshot_id == newest[0]:
            return cached
        cache.present = _advance(cache, *newest)
        return cache.present


def _advance(cache: _Cache, snapshot_id: int, at_ms: int, cadence_ms: int) -> LatestSnapshot | None:
    if cache.newest is not None and not 0 < at_ms - cache.newest.at_ms < KEEP_MS:
        # Nobody looked for so long that snapshots since then may be in blocks, or `upkeep.drop_after` deleted some.
        cache.newest, cache.recent, cache.sparks, cache.readings = None, deque(), deque(), {}
    directory = cache.directory
    directory.refresh()
    cache.every_ms = read_intervals(directory.broker_id)
    begins = not cache.recent
    newest = _read_frames(cache, snapshot_id, at_ms)
    if newest is None:
        return None
    if begins:
        # The older part of the hour is in blocks already.
        first_ms = cache.sparks[0].at_ms if cache.sparks else at_ms
        older = _from_blocks(cache.directory.broker_id, at_ms - SPARK_SPAN_MS - SPARK_STEP_MS, first_ms)
        cache.sparks.extendleft(reversed(older))
    for kind, table in newest.tables.items():
        gone = directory.long_gone(kind, newest.at_ms)
        directory.let_go(kind, np.setdiff1d(gone, table.slots).tolist() if gone else ())
    tables = {kind: _table(directory, kind, newest, cache) for kind in newest.tables}
    return LatestSnapshot(
        broker_id=directory.broker_id,
        snapshot_id=snapshot_id,
        at_ms=newest.at_ms,
        cadence_ms=cadence_ms,
        complete=newest.complete,
        tables=tables,
        spark_times_ms=np.array([frame.at_ms for frame in cache.sparks], dtype=np.int64),
        spark_frames=tuple(cache.sparks),
        recent=tuple(cache.recent),
    )


def _read_frames(cache: _Cache, newest_id: int, at_ms: int) -> Frame | None:
    """Bring `recent` and `sparks` up to the snapshot at `at_ms`, and return the newest that can be read, whole.

    One that can't be read is a gap, as if its poll had failed: the log says so, and pages show what was before it.
    """
    broker_id = cache.directory.broker_id
    rows = Snapshot.objects.filter(broker_id=broker_id, id__lte=newest_id)
    if cache.recent:
        rows = rows.filter(id__gt=cache.newest_id)
    else:
        rows = rows.filter(at_ms__gt=at_ms - SPARK_SPAN_MS - SPARK_STEP_MS, at_ms__lte=at_ms)
        cache.sparks.clear()
    moments = dict(rows.order_by("id").values_list("id", "at_ms"))
    # Of each past minute a sparkline needs one snapshot with counters, which every second one has at least; of the last
    # minutes all are wanted for rates.
    span_ms = _span_ms(cache)
    needed = {row_id for row_id, moment in moments.items() if moment > at_ms - span_ms}
    minutes: dict[int, list[int]] = {}
    for row_id, moment in moments.items():
        minutes.setdefault(moment // SPARK_STEP_MS, []).append(row_id)
    needed.update(row_id for ids in minutes.values() for row_id in ids[-2:])
    frame = cache.newest
    for row_id, payload in (
        Snapshot.objects.filter(id__in=needed).order_by("id").values_list("id", "payload").iterator(chunk_size=5)
    ):
        old = moments[row_id] <= at_ms - span_ms
        try:
            frame = decode(payload, metrics=_SPARK_COLUMNS if old else None)
        except CorruptSnapshotError as error:
            logger.warning("Snapshot %s of broker %s can't be read: %s", row_id, broker_id, error)
            continue
        if not old:
            cache.recent.append(_narrow(frame, _recent_columns, cache.recent))
            _hold(cache, frame)
        _keep_for_sparklines(cache.sparks, frame)
    _drop_recent(cache, at_ms, span_ms)
    while cache.sparks and cache.sparks[0].at_ms < at_ms - SPARK_SPAN_MS - SPARK_STEP_MS:
        cache.sparks.popleft()
    cache.newest, cache.newest_id = frame, newest_id
    return frame


def _keep_for_sparklines(sparks: deque[Frame], frame: Frame) -> None:
    """Keep one frame a minute: the last, unless it was asked for less than the one before it."""
    point = _narrow(frame, _spark_columns, sparks)
    if sparks and sparks[-1].at_ms // SPARK_STEP_MS == frame.at_ms // SPARK_STEP_MS:
        if frame.complete and any(
            table.columns.keys() - point.table(kind).columns.keys() for kind, table in sparks[-1].tables.items()
        ):
            return
        sparks.pop()
    sparks.append(point)


def _from_blocks(broker_id: int, start_ms: int, end_ms: int) -> list[Frame]:
    """Return a frame a minute of what sparklines are drawn from, before the oldest snapshot."""
    ends = range(start_ms // SPARK_STEP_MS * SPARK_STEP_MS + SPARK_STEP_MS, end_ms + SPARK_STEP_MS, SPARK_STEP_MS)
    moments = [min(end, end_ms) - 1 for end in ends]
    by_time: dict[int, dict[Kind, Table]] = {}
    for kind in Kind:
        names = sorted(_SPARK_COLUMNS.intersection(stored_names(kind)))
        names = list(STOCKS) if kind is Kind.QUEUE else names
        for moment, frame in zip(moments, frames(broker_id, kind, names, moments) if names else [], strict=False):
            if frame is not None and len(frame.table(kind).slots) and moment - frame.at_ms < SPARK_STEP_MS:
                by_time.setdefault(frame.at_ms, {})[kind] = Table(
                    frame.table(kind).slots, _spark_columns(kind, frame.table(kind))
                )
    return [Frame(moment, by_time[moment]) for moment in sorted(by_time)]


def _span_ms(cache: _Cache) -> float:
    return max(_RECENT_SPAN_MS, _KEPT_READINGS * max(cache.every_ms.values(), default=0))


def _holds_ms(every_ms: float) -> float:
    return min(max(every_ms * HOLDS_READINGS, HOLDS_MS), HOLDS_LONGEST_MS)


def _drop_recent(cache: _Cache, at_ms: int, span_ms: float) -> None:
    """Drop what is too old, and what is older than two minutes and has no counter that is read seldomer."""
    while len(cache.recent) > 1 and cache.recent[0].at_ms < at_ms - span_ms:
        cache.recent.popleft()
    if span_ms > _RECENT_SPAN_MS:
        seldom = [name.split(".", 1) for name in cache.every_ms]
        kept = [
            frame
            for frame in cache.recent
            if frame.at_ms >= at_ms - _RECENT_SPAN_MS
            or not frame.complete
            or any(name in frame.table(Kind(kind)).columns for kind, name in seldom)
        ]
        if len(kept) < len(cache.recent):
            cache.recent = deque(kept)


def _hold(cache: _Cache, frame: Frame) -> None:
    """Remember gauges that only some snapshots have: a reading holds until the next is overdue."""
    for kind, table in frame.tables.items():
        for name in SELDOM & table.columns.keys():
            before = cache.readings.get((kind, name))
            pace_ms = frame.at_ms - before.at_ms if before else 0
            span_ms = _holds_ms(max(pace_ms, cache.every_ms.get(f"{kind}.{name}", 0)))
            reading = Table(table.slots, {name: table.columns[name]})
            cache.readings[kind, name] = _Reading(frame.at_ms, frame.at_ms + span_ms, reading)


_SPARK_COLUMNS = frozenset({*STOCKS, "published", "acknowledged", "delivered", "confirmed", "connections"})
_COUNTERS = frozenset(RATES.values())


# In frames of the past that are kept: all messages.
TOTAL = "total"


def _recent_columns(_kind: Kind, table: Table) -> dict[str, NDArray[np.float64]]:
    kept = {name: values for name, values in table.columns.items() if name in _COUNTERS}
    if "consumer_state" in table.columns:
        kept["consumer_state"] = table.columns["consumer_state"].astype(np.float32)
    return kept | _total(table)


def _total(table: Table) -> dict[str, NDArray[np.float64]]:
    if "ready" not in table.columns or "unacked" not in table.columns:
        return {}
    return {TOTAL: total(table.columns)}


def _spark_columns(kind: Kind, table: Table) -> dict[str, NDArray[np.float64]]:
    """Of queues, which are many, the backlog alone, at half the size: a sparkline is 20 pixels high."""
    total = _total(table)
    if kind is Kind.QUEUE:
        kept = {"ready": table.columns["ready"]} if "ready" in table.columns else {}
        return {name: values.astype(np.float32) for name, values in (kept | total).items()}
    return {name: values for name, values in table.columns.items() if name in _SPARK_COLUMNS} | total


def _narrow(
    frame: Frame, columns: Callable[[Kind, Table], dict[str, NDArray[np.float64]]], before: deque[Frame]
) -> Frame:
    """Keep some columns of a frame; slots are shared with the frame before where they are the same ones."""
    last = before[-1].tables if before else {}
    tables = {}
    for kind, table in frame.tables.items():
        previous = last.get(kind)
        slots = previous.slots if previous is not None and np.array_equal(previous.slots, table.slots) else table.slots
        tables[kind] = Table(slots, columns(kind, table))
    return Frame(frame.at_ms, tables, frame.complete)


# The broker itself is no object of the registry; its one row has slot 0.
_BROKER_OBJECT = KnownObject(0, "", "", b"{}", 0, None)


def _table(directory: Directory, kind: Kind, newest: Frame, cache: _Cache) -> LatestTable:
    table = newest.table(kind)
    names = {0: _BROKER_OBJECT} if kind is Kind.BROKER else directory.by_slot.get(kind, {})
    rows = [index for index, slot in enumerate(table.slots.tolist()) if slot in names]
    all_named = len(rows) == len(table.slots)
    slots = table.slots if all_named else table.slots[rows]
    columns = {name: (table.column(name) if all_named else table.column(name)[rows]) for name in stored_names(kind)}
    read_ms: dict[str, int] = {}
    for name in SELDOM & columns.keys() - table.columns.keys():
        reading = cache.readings.get((kind, name))
        if reading and newest.complete and newest.at_ms <= reading.until_ms:
            columns[name] = aligned(reading.table, slots, name)
            read_ms[name] = reading.at_ms
    for rate, counter in RATES.items():
        if counter in columns:
            # What the newest snapshot asked for and did not get is unknown now.
            holds_ms = _holds_ms(cache.every_ms.get(f"{kind}.{counter}", 0)) if counter not in table.columns else 0
            columns[rate] = current_rate(slots, columns[counter], counter, kind, newest.at_ms, cache.recent, holds_ms)
            if counter not in table.columns:
                read = [frame.at_ms for frame in cache.recent if counter in frame.table(kind).columns]
                read_ms |= {rate: read[-1]} if read else {}
    return LatestTable(slots, [names[slot] for slot in slots.tolist()], columns, read_ms)
