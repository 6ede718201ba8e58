"""Marks counters as unknown where RabbitMQ leaves protocols out of them, and counts a stream's input by its depth.

This module keeps the state from poll to poll; brokers.lag.uncounted decides.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.lag import time_lag_tracker
from brokers.lag.depth_interval import DepthInterval
from brokers.lag.queue_roles import roles_of
from brokers.lag.statistics_interval import BEAT_MS
from brokers.lag.uncounted import (
    COUNTERS,
    UNCOUNTED,
    ByProtocol,
    ProtocolWatch,
    Queues,
    Uncounted,
    appended,
    entering,
    leaving,
)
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
class _Tracker:
    watch: ProtocolWatch = field(default_factory=ProtocolWatch)
    sums: Sums = field(default_factory=Sums)
    interval: DepthInterval = field(default_factory=DepthInterval)
    lock: threading.Lock = field(default_factory=threading.Lock)


_trackers = ByBroker(lambda _: _Tracker())


def forget(broker_id: int) -> None:
    """Forget what a broker's protocols counted, and when its depths changed."""
    _trackers.forget(broker_id)


def before_lag(frame: Frame, directory: Directory, by_protocol: ByProtocol, last: Frame | None) -> tuple[Frame, int]:
    """Return a frame in which counters of what leaves are unknown where they leave something out, and how often queues
    tell their depth, in milliseconds.

    `by_protocol`: the counts by protocol of this tick; `last`: the newest snapshot in the log.
    """
    table = frame.table(Kind.QUEUE)
    tracker = _trackers[directory.broker_id]
    before = last.table(Kind.BROKER).value(0, INTERVAL) if last is not None else np.nan
    with tracker.lock:
        tracker.interval.note(frame.at_ms, table.slots, table.column("ready") + table.column("unacked"))
        every_ms = tracker.interval.told_every_ms(BEAT_MS if np.isnan(before) else round(before * 1000))
        tracker.watch.note(frame.at_ms, by_protocol)
        queues = _queues(frame, directory)
        columns = dict(table.columns)
        if "published" in columns and queues.streams.any():
            columns["published"] = _streamed(tracker.watch, table, queues.streams, last)
        left = leaving(tracker.watch, queues)
        blind = left & ~queues.streams & (tracker.watch.moves("entered") is not False)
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
    tracker = _trackers[directory.broker_id]
    before = np.nan_to_num(table.column(UNCOUNTED))
    with tracker.lock:
        came = entering(tracker.watch, _queues(frame, directory), before >= Uncounted.LEAVING, entered)
        codes = np.where(before >= Uncounted.LEAVING, float(Uncounted.LEAVING), 0.0) + np.where(came, 1.0, 0.0)
        if codes.any():
            frame = _with_sums(tracker, frame, directory, codes)
    return _marked(frame, table, codes)


def _with_sums(tracker: _Tracker, frame: Frame, directory: Directory, uncounted: Floats) -> Frame:
    """Return the frame with counters of vhosts and exchanges unknown that leave out what those of queues do."""
    codes, home = uncounted.astype(np.int64), roles_of(directory, frame.table(Kind.QUEUE).slots).vhosts
    lacking = {what: np.unique(home[(codes & what) > 0]).tolist() for what in Uncounted}
    paces = {
        Uncounted.ENTERING: tracker.watch.pace("entered"),
        Uncounted.LEAVING: tracker.watch.pace("left") + tracker.watch.pace("read"),
    }
    vhost_table, publishers = of_vhosts(tracker.sums, frame.table(Kind.VHOST), frame.at_ms, lacking, paces)
    tables = {**frame.tables, Kind.VHOST: vhost_table}
    exchanges = frame.table(Kind.EXCHANGE)
    if publishers and "published" in exchanges.columns:
        by_slot = directory.by_slot.get(Kind.EXCHANGE, {})
        vhosts = directory.by_slot.get(Kind.VHOST, {})
        names = {vhosts[slot].name for slot in publishers if slot in vhosts}
        where = np.array([slot in by_slot and by_slot[slot].vhost in names for slot in exchanges.slots.tolist()])
        tables[Kind.EXCHANGE] = of_exchanges(tracker.sums, exchanges, frame.at_ms, where)
    return replace(frame, tables=tables)


def _queues(frame: Frame, directory: Directory) -> Queues:
    table = frame.table(Kind.QUEUE)
    roles = roles_of(directory, table.slots)
    return Queues(
        frame.at_ms,
        table.slots,
        table.column("consumers"),
        table.column("delivered"),
        roles.counted,
        roles.other,
        roles.streams,
    )


def _streamed(watch: ProtocolWatch, table: Table, streams: Flags, last: Frame | None) -> Floats:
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
