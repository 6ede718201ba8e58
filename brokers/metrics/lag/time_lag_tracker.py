"""Tracks consumer lag from one poll to the next.

Each worker process keeps its own lag model in memory, and updates it with the snapshots that other processes have
stored. A new process builds its model from the last ten minutes of snapshots. The ages of older messages are derived
from the lag values saved in those snapshots.
"""

import logging
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np
from django.db.models import QuerySet
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.metrics.counters.statistics_interval import BEAT_MS, QueueCounters
from brokers.metrics.counters.uncounted import UNCOUNTED, InflowEstimates, MissedTraffic
from brokers.metrics.lag.arrivals import HORIZON_MS, wrap_to_uint32
from brokers.metrics.lag.time_lag import (
    LagModel,
    LagSource,
    add_poll_to_lag_model,
    compute_lag,
    rebuild_arrival_history,
)
from brokers.metrics.queue_roles import get_queue_roles
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot
from brokers.metrics.series.current import compute_total_messages
from brokers.metrics.series.metrics import STOCKS, Kind
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.registry.slots import ObjectIndex

logger = logging.getLogger(__name__)

# The time span and the maximum number of snapshots that a new process replays.
_BACK_MS = 10 * 60_000
_BACK_ROWS = 150
_NEEDED = (
    *(*STOCKS, "published", "acknowledged", "redelivered"),
    *("stream_lag", "time_lag", "lag_source", UNCOUNTED),
)
# A queue that appears and has been in the registry for this long is returning rather than new.
_NEW_MS = 60_000
# Stream offsets are read less often than depths. In between, the offset lag is assumed to be constant.
_OFFSETS_HOLD_MS = 130_000


@dataclass(slots=True)
class _Tracker:
    ages: LagModel = field(default_factory=LagModel)
    # The time of the latest snapshot in `ages`.
    seen_ms: int = 0
    streams: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # Queues that requeue messages at the tail.
    unordered: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # Queues with priorities or stuck consumers, in which the oldest message may wait behind newer ones.
    overtaken: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    # The directory and revision that these lists were built from.
    revision: tuple[int, int] = (0, -1)
    # By stream slot: the slowest consumer's offset lag, when it was read, and the consumer count at that time.
    offsets: dict[int, tuple[float, int, float]] = field(default_factory=dict)
    live: bool = True
    every_ms: int = BEAT_MS
    lock: threading.Lock = field(default_factory=threading.Lock)


_trackers = BrokerCache(lambda _: _Tracker())


def reset_tracker(broker_id: int) -> None:
    """Discard a broker's lag model. The next poll rebuilds it from stored snapshots."""
    _trackers.evict(broker_id)


def compute_lag_columns(
    broker_id: int,
    snapshot: Snapshot,
    directory: ObjectIndex,
    *,
    live: bool,
    heads: Mapping[int, float] | None = None,
    last_ms: int | None = None,
    every_ms: int = BEAT_MS,
) -> dict[str, NDArray[np.float64]]:
    """Return two snapshot columns: each queue's consumer lag, and the method used to determine it.

    - `live` is true if the counters come from Prometheus, and false if they come from the management API.
    - `heads` holds the timestamp of each queue's oldest message in Unix seconds, if timestamps were fetched.
    - `last_ms` is the time of the most recently stored snapshot.
    - `every_ms` is how often the broker updates its statistics.
    """
    tracker = _trackers[broker_id]
    with tracker.lock:
        ages = tracker.ages
        tracker.live, tracker.every_ms = live, every_ms
        _refresh_queue_types(tracker, directory)
        if not ages.flow.at_ms:
            _restore_model_from_snapshots(broker_id, tracker, snapshot.at_ms)
            ages.flow.mark_queues_as_seen(_list_queues_existing_before(directory, snapshot.at_ms - _NEW_MS))
        elif last_ms is not None and last_ms > tracker.seen_ms:
            _catch_up_on_missed_snapshots(broker_id, tracker, snapshot.at_ms)
        table = snapshot.table(Kind.QUEUE)
        streams = np.isin(table.slots, tracker.streams)
        computed = compute_lag(
            ages,
            extract_queue_counters(snapshot, live=live, streams=streams, every_ms=every_ms),
            offsets=_fill_missing_stream_lags(tracker, snapshot.at_ms, table, streams) if streams.any() else None,
            streams=streams,
            heads=heads,
            unordered=np.isin(table.slots, tracker.unordered),
            expires_s=get_queue_roles(directory, table.slots).expires_s,
        )
        tracker.seen_ms = snapshot.at_ms
        # If neither inflow nor outflow is counted, the lag is known only for an empty queue.
        untold = (table.column(UNCOUNTED) == MissedTraffic.ENTERING + MissedTraffic.LEAVING) & ~streams
        if untold.any():
            ages.flow.reset_estimates(untold)
        untold &= compute_total_messages({name: table.column(name) for name in STOCKS}) > 0
        overtaken = np.isin(table.slots, tracker.overtaken)
    lag, source = (np.where(untold, np.nan, values) for values in (computed.time_lag, computed.source))
    source = np.where(overtaken & (lag > 0), float(LagSource.AT_LEAST), source)
    return {"time_lag": np.round(lag, 1), "lag_source": source}


def get_inflow_estimates(broker_id: int, slots: NDArray[np.uint32]) -> InflowEstimates:
    """Raises ValueError unless `slots` lists exactly the queues from the last poll."""
    tracker = _trackers[broker_id]
    with tracker.lock:
        flow = tracker.ages.flow
        if not np.array_equal(flow.slots, slots):
            raise ValueError("only for the queues of the last poll")
        flows = (flow.state.published.rate + flow.state.acked.rate) * BEAT_MS
        return InflowEstimates(flow.total_inflow, flow.state.extra.copy(), flows)


def estimate_message_ages_by_queue(
    broker_id: int, behind: Sequence[tuple[int, int]], now_ms: int
) -> list[tuple[float, bool] | None]:
    """Estimate the ages of messages from their positions in their queues.

    `behind` is a list of (queue ID, position) pairs, where position 1 is the newest message. Each result is an (age in
    seconds, is_lower_bound) pair, or None if the queue is unknown. This function is thread-safe.
    """
    tracker = _trackers[broker_id]
    with tracker.lock:
        if tracker.ages.flow.at_ms:
            _catch_up_on_missed_snapshots(broker_id, tracker, now_ms)
        else:
            _restore_model_from_snapshots(broker_id, tracker, now_ms)
        flow, arrivals = tracker.ages.flow, tracker.ages.arrivals
        slots = np.array([slot for slot, _ in behind], dtype=np.uint32)
        is_tracked = np.isin(slots, arrivals.slots)
        if not is_tracked.any():
            return [None] * len(behind)
        columns = np.searchsorted(arrivals.slots, slots[is_tracked])
        counts = np.array([count for _, count in behind], dtype=np.float64)[is_tracked]
        entry_ms, older = arrivals.estimate_arrival_times(
            wrap_to_uint32(flow.total_inflow[columns]), np.maximum(counts, 1.0) - 0.5, columns
        )
        since_ms = flow.state.since_ms[columns]
    older |= entry_ms < since_ms
    seconds = np.maximum(now_ms - np.where(older, np.fmax(entry_ms, since_ms), entry_ms), 0.0) / 1000.0
    results = iter(zip(np.where(counts == 0, 0.0, seconds).tolist(), (older & (counts > 0)).tolist(), strict=True))
    return [next(results) if tracked else None for tracked in is_tracked.tolist()]


def extract_queue_counters(
    snapshot: Snapshot, *, live: bool, streams: NDArray[np.bool_], every_ms: int = BEAT_MS
) -> QueueCounters:
    """The ack counters of streams are set to zero, because an ack doesn't remove a message from a stream."""
    table = snapshot.table(Kind.QUEUE)
    return QueueCounters(
        snapshot.at_ms,
        table.slots,
        compute_total_messages({name: table.column(name) for name in STOCKS}),
        table.column("published"),
        np.where(streams, 0.0, table.column("acknowledged")),
        live,
        table.column("unacked"),
        table.column("redelivered"),
        table.columns.get(UNCOUNTED),
        every_ms,
    )


def _restore_model_from_snapshots(broker_id: int, tracker: _Tracker, now_ms: int) -> None:
    """Rebuild the lag model from the most recent stored snapshots, however old they are."""
    before = StoredSnapshot.objects.filter(broker_id=broker_id, at_ms__lt=now_ms, at_ms__gte=now_ms - HORIZON_MS)
    newest_ms = before.order_by("-id").values_list("at_ms", flat=True).first()
    if newest_ms is None:
        return
    _update_model_from_snapshots(tracker, before.filter(at_ms__gte=newest_ms - _BACK_MS))


def _list_queues_existing_before(directory: ObjectIndex, at_ms: int) -> NDArray[np.uint32]:
    queues = directory.by_slot.get(Kind.QUEUE, {})
    return np.array([slot for slot, queue in queues.items() if queue.first_seen_ms < at_ms], dtype=np.uint32)


def _catch_up_on_missed_snapshots(broker_id: int, tracker: _Tracker, now_ms: int) -> None:
    """Update the lag model from the snapshots that other processes stored since this process last polled."""
    _update_model_from_snapshots(
        tracker, StoredSnapshot.objects.filter(broker_id=broker_id, at_ms__gt=tracker.seen_ms, at_ms__lt=now_ms)
    )


def _update_model_from_snapshots(tracker: _Tracker, snapshots: QuerySet[StoredSnapshot]) -> None:
    """Add the newest `_BACK_ROWS` snapshots to the lag model, in chronological order."""
    ids = list(snapshots.order_by("-id").values_list("id", flat=True)[:_BACK_ROWS])
    rows = StoredSnapshot.objects.filter(id__in=ids).order_by("at_ms").values_list("id", "payload")
    for row_id, payload in rows.iterator(chunk_size=20):
        try:
            snapshot = decode_snapshot(payload, (Kind.QUEUE,), _NEEDED)
        except CorruptSnapshotError as error:
            logger.warning("Snapshot %s can't be read: %s", row_id, error)
            continue
        if snapshot.at_ms <= tracker.ages.flow.at_ms:
            continue
        streams = np.isin(snapshot.table(Kind.QUEUE).slots, tracker.streams)
        add_poll_to_lag_model(
            tracker.ages,
            extract_queue_counters(snapshot, live=tracker.live, streams=streams, every_ms=tracker.every_ms),
        )
        if len(tracker.ages.arrivals) == 1:
            table = snapshot.table(Kind.QUEUE)
            rebuild_arrival_history(tracker.ages, table.column("time_lag"), table.column("lag_source"))
        tracker.seen_ms = snapshot.at_ms


def does_queue_requeue_at_tail(detail: bytes, *, live: bool) -> bool:
    """Return whether requeued messages go to the back of the queue.

    This is the case for quorum queues that have no delivery limit. Since RabbitMQ 4.0, they have a limit by default, so
    pass `live=True` for those versions. `detail` is the queue's definition as JSON.
    """
    if b'"type":"quorum"' not in detail:
        return False
    return b'delivery-limit":-' in detail if live else b'delivery-limit":' not in detail


def _refresh_queue_types(tracker: _Tracker, directory: ObjectIndex) -> None:
    """Update the cached queue types, such as stream or priority queue, if the definitions have changed."""
    revision = (id(directory), directory.revision)
    if tracker.revision == revision:
        return
    queues = directory.by_slot.get(Kind.QUEUE, {})
    streams = [slot for slot, queue in queues.items() if b'"type":"stream"' in queue.detail]
    unordered = [slot for slot, queue in queues.items() if does_queue_requeue_at_tail(queue.detail, live=tracker.live)]
    tracker.streams = np.array(sorted(streams), dtype=np.uint32)
    tracker.unordered = np.array(sorted(unordered), dtype=np.uint32)
    overtaken = [
        slot
        for slot, queue in queues.items()
        if b'"x-max-priority"' in queue.detail or b'"stuck_consumers"' in queue.detail
    ]
    tracker.overtaken = np.array(sorted(overtaken), dtype=np.uint32)
    tracker.revision = revision


def _fill_missing_stream_lags(
    tracker: _Tracker, at_ms: int, table: Table, streams: NDArray[np.bool_]
) -> NDArray[np.float64]:
    offsets = table.column("stream_lag").copy()
    tracker.offsets = {
        slot: reading for slot, reading in tracker.offsets.items() if at_ms - reading[1] <= _OFFSETS_HOLD_MS
    }
    consumers = table.column("consumers")
    for place in np.flatnonzero(streams).tolist():
        slot = int(table.slots[place])
        if not np.isnan(offsets[place]):
            tracker.offsets[slot] = (float(offsets[place]), at_ms, float(consumers[place]))
        else:
            behind, _, consumers_then = tracker.offsets.get(slot, (np.nan, 0, np.nan))
            # The last lag no longer applies if consumers have left or returned.
            if abs(consumers[place] - consumers_then) > 0:
                del tracker.offsets[slot]
            else:
                offsets[place] = behind
    return offsets
