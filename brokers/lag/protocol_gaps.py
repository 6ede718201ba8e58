"""A broker's counters made whole: what RabbitMQ leaves out of them is unknown, and what streams take in is told from
their depth. Kept by broker from tick to tick; brokers.lag.uncounted decides, purely."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.lag import time_lag_tracker
from brokers.lag.interval import Interval
from brokers.lag.queue_roles import natures
from brokers.lag.statistics_interval import BEAT_MS
from brokers.lag.uncounted import COUNTERS, UNCOUNTED, ByProtocol, Queues, Uncounted, Watch, appended, entering, leaving
from brokers.lag.uncounted_sums import Sums, of_exchanges, of_vhosts
from brokers.registry.slots import Directory
from brokers.series.codec import Frame, Table
from brokers.series.current import aligned
from brokers.series.metrics import Kind

# The broker's own column: seconds.
INTERVAL = "statistics_interval"
Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]


@dataclass(slots=True)
class _Kept:
    watch: Watch = field(default_factory=Watch)
    sums: Sums = field(default_factory=Sums)
    interval: Interval = field(default_factory=Interval)
    lock: threading.Lock = field(default_factory=threading.Lock)


_kept = ByBroker(lambda _: _Kept())


def forget(broker_id: int) -> None:
    """Forget what a broker's protocols counted, and when its depths changed."""
    _kept.forget(broker_id)


def before_lag(frame: Frame, directory: Directory, by_protocol: ByProtocol, last: Frame | None) -> tuple[Frame, int]:
    """Return a frame in which counters of what leaves are unknown where they leave something out, and how often queues
    tell their depth, in milliseconds.

    `by_protocol`: the counts by protocol of this tick; `last`: the newest snapshot in the log.
    """
    table = frame.table(Kind.QUEUE)
    kept = _kept[directory.broker_id]
    before = last.table(Kind.BROKER).value(0, INTERVAL) if last is not None else np.nan
    with kept.lock:
        kept.interval.note(frame.at_ms, table.slots, table.column("ready") + table.column("unacked"))
        every_ms = kept.interval.told_every_ms(BEAT_MS if np.isnan(before) else round(before * 1000))
        kept.watch.note(frame.at_ms, by_protocol)
        queues = _queues(frame, directory)
        columns = dict(table.columns)
        if "published" in columns and queues.streams.any():
            columns["published"] = _streamed(kept.watch, table, queues.streams, last)
        left = leaving(kept.watch, queues)
        blind = left & ~queues.streams & (kept.watch.moves("entered") is not False)
    codes = np.where(left, float(Uncounted.LEAVING), 0.0) + np.where(blind, float(Uncounted.ENTERING), 0.0)
    broker = frame.table(Kind.BROKER)
    told_every = {INTERVAL: np.full(len(broker.slots), every_ms / 1000)}
    tables = {**frame.tables, Kind.BROKER: Table(broker.slots, {**broker.columns, **told_every})}
    return _marked(replace(frame, tables=tables), Table(table.slots, columns), codes), every_ms


def after_lag(frame: Frame, directory: Directory) -> Frame:
    """Return a frame in which counters of what enters are unknown, too, where the depth tells that they leave some out.

    The time lag of the same frame must have been computed.
    """
    table = frame.table(Kind.QUEUE)
    entered = time_lag_tracker.entered_of(directory.broker_id, table.slots)
    kept = _kept[directory.broker_id]
    before = np.nan_to_num(table.column(UNCOUNTED))
    with kept.lock:
        came = entering(kept.watch, _queues(frame, directory), before >= Uncounted.LEAVING, entered)
        codes = np.where(before >= Uncounted.LEAVING, float(Uncounted.LEAVING), 0.0) + np.where(came, 1.0, 0.0)
        if codes.any():
            frame = _with_sums(kept, frame, directory, codes)
    return _marked(frame, table, codes)


def _with_sums(kept: _Kept, frame: Frame, directory: Directory, uncounted: Floats) -> Frame:
    """Return the frame with counters of vhosts and exchanges unknown that leave out what those of queues do."""
    codes, home = uncounted.astype(np.int64), natures(directory, frame.table(Kind.QUEUE).slots).vhosts
    lacking = {what: np.unique(home[(codes & what) > 0]).tolist() for what in Uncounted}
    paces = {
        Uncounted.ENTERING: kept.watch.pace("entered"),
        Uncounted.LEAVING: kept.watch.pace("left") + kept.watch.pace("read"),
    }
    vhost_table, publishers = of_vhosts(kept.sums, frame.table(Kind.VHOST), frame.at_ms, lacking, paces)
    tables = {**frame.tables, Kind.VHOST: vhost_table}
    exchanges = frame.table(Kind.EXCHANGE)
    if publishers and "published" in exchanges.columns:
        by_slot = directory.by_slot.get(Kind.EXCHANGE, {})
        vhosts = directory.by_slot.get(Kind.VHOST, {})
        names = {vhosts[slot].name for slot in publishers if slot in vhosts}
        where = np.array([slot in by_slot and by_slot[slot].vhost in names for slot in exchanges.slots.tolist()])
        tables[Kind.EXCHANGE] = of_exchanges(kept.sums, exchanges, frame.at_ms, where)
    return replace(frame, tables=tables)


def _queues(frame: Frame, directory: Directory) -> Queues:
    table = frame.table(Kind.QUEUE)
    nature = natures(directory, table.slots)
    return Queues(
        frame.at_ms,
        table.slots,
        table.column("consumers"),
        table.column("delivered"),
        nature.counted,
        nature.other,
        nature.streams,
    )


def _streamed(watch: Watch, table: Table, streams: Flags, last: Frame | None) -> Floats:
    """Return what was published, of streams by how much they grew."""
    before = last.table(Kind.QUEUE) if last is not None else Table(table.slots, {})
    previous = aligned(before, table.slots, "published"), aligned(before, table.slots, "ready")
    published = table.columns["published"]
    return np.where(streams, appended(watch, table.slots, table.column("ready"), published, previous), published)


def _marked(frame: Frame, table: Table, codes: Floats) -> Frame:
    """Return the frame with its counters unknown where `codes` (codes of Uncounted) says so, and with these codes."""
    columns = {**table.columns, UNCOUNTED: codes}
    if codes.any():
        for what, names in COUNTERS.items():
            where = (codes.astype(np.int64) & what) > 0
            for name in names:
                if name in columns:
                    columns[name] = np.where(where, np.nan, columns[name])
    return replace(frame, tables={**frame.tables, Kind.QUEUE: Table(table.slots, columns)})
