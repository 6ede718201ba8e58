"""The time lag of a broker's queues, tick by tick: what a process remembers of their past, and the log where it forgot.

A tick hands its frame in and gets the columns `time_lag` and `lag_source` to store with it. A process remembers what
entered each queue (brokers.lag.arrivals); where another process polled in between it takes the snapshots that it missed
from the log. One that has just begun takes the last ten minutes, and of heads that are older what was stored of them.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from django.db.models import QuerySet
from numpy.typing import NDArray

from brokers.by_broker import ByBroker
from brokers.lag.arrivals import HORIZON_MS, wrapped
from brokers.lag.queue_roles import roles_of
from brokers.lag.statistics_interval import BEAT_MS, QueueReading
from brokers.lag.time_lag import LagSource, TimeLags, advance, seed, take
from brokers.lag.uncounted import UNCOUNTED, EnteredMessages, Uncounted
from brokers.registry.slots import Directory
from brokers.series.codec import CorruptSnapshotError, Frame, Table, decode
from brokers.series.current import total
from brokers.series.metrics import STOCKS, Kind
from brokers.series.models import Snapshot

logger = logging.getLogger(__name__)

# How far the log is read back by a process that remembers nothing, and how many snapshots at most.
_BACK_MS = 10 * 60_000
_BACK_ROWS = 150
_NEEDED = (
    *(*STOCKS, "published", "acknowledged", "redelivered"),
    *("stream_lag", "time_lag", "lag_source", UNCOUNTED),
)
# A queue that the registry knows for so long and that comes up now is one that was away.
_NEW_MS = 60_000
# Offsets of streams are read more seldom than depths; meanwhile a consumer is taken to stay as far behind.
_OFFSETS_HOLD_MS = 130_000


@dataclass(slots=True)
class _Tracker:
    ages: TimeLags = field(default_factory=TimeLags)
    # The newest snapshot that is in `ages`, as far as its time tells.
    seen_ms: int = 0
    streams: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # Queues that put at their tail what is returned.
    unordered: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # Queues with priorities: the oldest message may wait behind younger ones.
    by_priority: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # Which directory, at which revision, these were read from.
    revision: tuple[int, int] = (0, -1)
    # By slot of a stream: how far its slowest consumer was behind, and when that was read.
    offsets: dict[int, tuple[float, int]] = field(default_factory=dict)
    live: bool = True
    every_ms: int = BEAT_MS
    lock: threading.Lock = field(default_factory=threading.Lock)


_trackers = ByBroker(lambda _: _Tracker())


def forget(broker_id: int) -> None:
    """Forget a broker's queues: the next tick goes by the log."""
    _trackers.forget(broker_id)


def lag_of(
    broker_id: int,
    frame: Frame,
    directory: Directory,
    *,
    live: bool,
    heads: Mapping[int, float] | None = None,
    last_ms: int | None = None,
    every_ms: int = BEAT_MS,
) -> dict[str, NDArray[np.float64]]:
    """Return the columns `time_lag` and `lag_source` of a frame's queues.

    `live`: its counters of queues are as of now (Prometheus), not sampled by the management API. `heads`: timestamps of
    oldest messages by slot, Unix seconds, where this tick asked for them. `last_ms`: the moment of the broker's newest
    snapshot in the log. `every_ms`: how often queues tell their depth.
    """
    tracker = _trackers[broker_id]
    with tracker.lock:
        ages = tracker.ages
        tracker.live, tracker.every_ms = live, every_ms
        _define(tracker, directory)
        if not ages.flow.at_ms:
            _remember(broker_id, tracker, frame.at_ms)
            ages.flow.know(_known_before(directory, frame.at_ms - _NEW_MS))
        elif last_ms is not None and last_ms > tracker.seen_ms:
            _catch_up(broker_id, tracker, frame.at_ms)
        table = frame.table(Kind.QUEUE)
        streams = np.isin(table.slots, tracker.streams)
        computed = advance(
            ages,
            reading_of(frame, live=live, streams=streams, every_ms=every_ms),
            offsets=_offsets(tracker, frame.at_ms, table, streams) if streams.any() else None,
            streams=streams,
            heads=heads,
            unordered=np.isin(table.slots, tracker.unordered),
            expires_s=roles_of(directory, table.slots).expires_s,
        )
        tracker.seen_ms = frame.at_ms
        # Where neither what enters nor what leaves is counted, only an empty queue has an age.
        untold = (table.column(UNCOUNTED) == Uncounted.ENTERING + Uncounted.LEAVING) & ~streams
        if untold.any():
            ages.flow.begin_anew(untold)
        untold &= total({name: table.column(name) for name in STOCKS}) > 0
        by_priority = np.isin(table.slots, tracker.by_priority)
    lag, source = (np.where(untold, np.nan, values) for values in (computed.time_lag, computed.source))
    source = np.where(by_priority & (lag > 0), float(LagSource.AT_LEAST), source)
    return {"time_lag": np.round(lag, 1), "lag_source": source}


def entered_of(broker_id: int, slots: NDArray[np.uint32]) -> EnteredMessages:
    """Return what came into the queues of the last tick."""
    tracker = _trackers[broker_id]
    with tracker.lock:
        flow = tracker.ages.flow
        if not np.array_equal(flow.slots, slots):
            raise ValueError("only for the queues of the last poll")
        flows = (flow.columns["in_pace"] + flow.columns["out_pace"]) * BEAT_MS
        return EnteredMessages(flow.entered, flow.columns["extra"].copy(), flows)


def ages_of(broker_id: int, behind: Sequence[tuple[int, int]], now_ms: int) -> list[tuple[float, bool] | None]:
    """Return the age in seconds of the message that has so many behind it: of (queue slot, messages) each.

    True where it is older than what is known of the queue; None where nothing is. For streams: their consumers are
    told of more seldom than their depth, and by another thread than the tick's.
    """
    tracker = _trackers[broker_id]
    with tracker.lock:
        if tracker.ages.flow.at_ms:
            _catch_up(broker_id, tracker, now_ms)
        else:
            _remember(broker_id, tracker, now_ms)
        flow, arrivals = tracker.ages.flow, tracker.ages.arrivals
        slots = np.array([slot for slot, _ in behind], dtype=np.uint32)
        is_tracked = np.isin(slots, arrivals.slots)
        if not is_tracked.any():
            return [None] * len(behind)
        columns = np.searchsorted(arrivals.slots, slots[is_tracked])
        counts = np.array([count for _, count in behind], dtype=np.float64)[is_tracked]
        entry_ms, older = arrivals.entered_ms(wrapped(flow.entered[columns]), np.maximum(counts, 1.0) - 0.5, columns)
        since_ms = flow.columns["since_ms"][columns]
    older |= entry_ms < since_ms
    seconds = np.maximum(now_ms - np.where(older, np.fmax(entry_ms, since_ms), entry_ms), 0.0) / 1000.0
    results = iter(zip(np.where(counts == 0, 0.0, seconds).tolist(), (older & (counts > 0)).tolist(), strict=True))
    return [next(results) if tracked else None for tracked in is_tracked.tolist()]


def reading_of(frame: Frame, *, live: bool, streams: NDArray[np.bool_], every_ms: int = BEAT_MS) -> QueueReading:
    """Return what a frame tells of its queues. Nothing leaves those that are `streams`, whoever acknowledges it."""
    table = frame.table(Kind.QUEUE)
    return QueueReading(
        frame.at_ms,
        table.slots,
        total({name: table.column(name) for name in STOCKS}),
        table.column("published"),
        np.where(streams, 0.0, table.column("acknowledged")),
        live,
        table.column("unacked"),
        table.column("redelivered"),
        table.columns.get(UNCOUNTED),
        every_ms,
    )


def _remember(broker_id: int, tracker: _Tracker, now_ms: int) -> None:
    """Take from the log the last minutes that are there: a broker may have been paused, or out of reach."""
    before = Snapshot.objects.filter(broker_id=broker_id, at_ms__lt=now_ms, at_ms__gte=now_ms - HORIZON_MS)
    newest_ms = before.order_by("-id").values_list("at_ms", flat=True).first()
    if newest_ms is None:
        return
    _take(tracker, before.filter(at_ms__gte=newest_ms - _BACK_MS))


def _known_before(directory: Directory, at_ms: int) -> NDArray[np.uint32]:
    queues = directory.by_slot.get(Kind.QUEUE, {})
    return np.array([slot for slot, queue in queues.items() if queue.first_seen_ms < at_ms], dtype=np.uint32)


def _catch_up(broker_id: int, tracker: _Tracker, now_ms: int) -> None:
    """Take what other processes stored since this one polled last."""
    _take(tracker, Snapshot.objects.filter(broker_id=broker_id, at_ms__gt=tracker.seen_ms, at_ms__lt=now_ms))


def _take(tracker: _Tracker, snapshots: QuerySet[Snapshot]) -> None:
    """Take the newest of these snapshots, oldest first."""
    ids = list(snapshots.order_by("-id").values_list("id", flat=True)[:_BACK_ROWS])
    rows = Snapshot.objects.filter(id__in=ids).order_by("at_ms").values_list("id", "payload")
    for row_id, payload in rows.iterator(chunk_size=20):
        try:
            frame = decode(payload, (Kind.QUEUE,), _NEEDED)
        except CorruptSnapshotError as error:
            logger.warning("Snapshot %s can't be read: %s", row_id, error)
            continue
        if frame.at_ms <= tracker.ages.flow.at_ms:
            continue
        streams = np.isin(frame.table(Kind.QUEUE).slots, tracker.streams)
        take(tracker.ages, reading_of(frame, live=tracker.live, streams=streams, every_ms=tracker.every_ms))
        if len(tracker.ages.arrivals) == 1:
            table = frame.table(Kind.QUEUE)
            seed(tracker.ages, table.column("time_lag"), table.column("lag_source"))
        tracker.seen_ms = frame.at_ms


def puts_at_tail(detail: bytes, *, live: bool) -> bool:
    """Tell whether a queue puts at its tail what is returned to it, by its definition as it is stored: not decoded, for
    there may be a hundred thousand.

    A quorum queue without a delivery limit does [measured on 3.10 and 4.0]: before 4.0 one that has none set, since
    then (`live`) one that is set to have none.
    """
    if b'"type":"quorum"' not in detail:
        return False
    return b'delivery-limit":-' in detail if live else b'delivery-limit":' not in detail


def _define(tracker: _Tracker, directory: Directory) -> None:
    """Keep which slots are streams, and which put at their tail what is returned, by the definitions."""
    revision = (id(directory), directory.revision)
    if tracker.revision == revision:
        return
    queues = directory.by_slot.get(Kind.QUEUE, {})
    streams = [slot for slot, queue in queues.items() if b'"type":"stream"' in queue.detail]
    unordered = [slot for slot, queue in queues.items() if puts_at_tail(queue.detail, live=tracker.live)]
    tracker.streams = np.array(sorted(streams), dtype=np.uint32)
    tracker.unordered = np.array(sorted(unordered), dtype=np.uint32)
    by_priority = [slot for slot, queue in queues.items() if b'"x-max-priority"' in queue.detail]
    tracker.by_priority = np.array(sorted(by_priority), dtype=np.uint32)
    tracker.revision = revision


def _offsets(tracker: _Tracker, at_ms: int, table: Table, streams: NDArray[np.bool_]) -> NDArray[np.float64]:
    offsets = table.column("stream_lag").copy()
    tracker.offsets = {
        slot: reading for slot, reading in tracker.offsets.items() if at_ms - reading[1] <= _OFFSETS_HOLD_MS
    }
    for place in np.flatnonzero(streams).tolist():
        slot = int(table.slots[place])
        if not np.isnan(offsets[place]):
            tracker.offsets[slot] = (float(offsets[place]), at_ms)
        else:
            behind, read_ms = tracker.offsets.get(slot, (np.nan, 0))
            offsets[place] = behind if at_ms - read_ms <= _OFFSETS_HOLD_MS else np.nan
    return offsets
