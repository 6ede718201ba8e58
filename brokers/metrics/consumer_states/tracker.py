"""Tracks each queue's consumer state from one poll to the next.

The tracking data is kept in the worker's memory. If it is missing or outdated, it is rebuilt from stored snapshots.
Paces take up to days to learn, so they are also saved regularly.
"""

import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from django.db import DatabaseError
from numpy.typing import NDArray

from brokers.core.by_broker import BrokerCache
from brokers.metrics.consumer_states import pace_store
from brokers.metrics.consumer_states.pace import select_pace_columns
from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll, QueueTrends, build_initial_trends
from brokers.metrics.consumer_states.slow_statistics import ConsumerStateHistory, process_poll
from brokers.metrics.consumer_states.state import update_consumer_states
from brokers.metrics.consumer_states.work_hints import WorkHints, build_work_hints
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.counters.uncounted import UNCOUNTED
from brokers.metrics.queue_roles import get_queue_roles
from brokers.metrics.series.codec import CorruptSnapshotError, Snapshot, Table, decode_snapshot
from brokers.metrics.series.current import build_reorder_function
from brokers.metrics.series.index import get_newest_snapshot_row
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.metrics.series.store import load_metric_intervals
from brokers.registry.slots import ObjectIndex

logger = logging.getLogger(__name__)

STATE, TENTATIVE = "consumer_state", "tentative"
# Paces are saved this often, or less often on large brokers.
_SAVE_MS, _SAVE_MS_PER_QUEUE, _SAVE_LONGEST_MS = 15_000, 12, 120_000
# A new process replays this much snapshot history. On large brokers, replay is limited to this many queue samples, but
# always covers at least this many snapshots (a few minutes).
REBUILT_MS = 600_000
_REBUILT_FIGURES, _REBUILT_ROWS = 1_500_000, 36
# Number of snapshots loaded at a time.
_AT_ONCE = 10
_COLUMNS = frozenset({*METRICS, STATE, UNCOUNTED})


@dataclass(slots=True)
class _Tracker:
    paced: ConsumerStateHistory = field(default_factory=ConsumerStateHistory)
    lock: threading.Lock = field(default_factory=threading.Lock)
    saved_ms: int = 0
    saved_digest: int = 0
    # The work hints, and what they were built from.
    hints: tuple[object, WorkHints] | None = None


_trackers = BrokerCache(lambda _: _Tracker())


def compute_consumer_states(
    broker_id: int, snapshot: Snapshot, directory: ObjectIndex, every_ms: int = BEAT_MS, collected: Sequence[int] = ()
) -> NDArray[np.float64]:
    """Compute each queue's consumer state (such as OK or stalled) for a new snapshot, or NaN if unknown.

    A state depends on earlier polls, so any recent snapshots that this process missed are loaded first. `every_ms` is
    how often the broker updates its statistics. The `collected` queues learn no pace, because it would be Warren's.
    """
    tracker = _trackers[broker_id]
    overrides = pace_store.load_encoded_overrides(broker_id)

    def read_poll(polled: Snapshot) -> QueuePoll:
        poll = _extract_queue_metrics(polled, directory)
        key = id(directory), directory.revision, overrides, poll.slots.tobytes()
        if tracker.hints is None or tracker.hints[0] != key:
            tracker.hints = key, build_work_hints(directory, poll.slots, pace_store.decode_overrides(overrides))
        return replace(poll, hints=tracker.hints[1])

    with tracker.lock:
        newest = get_newest_snapshot_row(broker_id)
        paced = tracker.paced
        if not paced.at_ms or (newest is not None and newest.at_ms != paced.at_ms):
            paced = _catch_up_on_missed_snapshots(
                paced, broker_id, snapshot.at_ms, read_poll, every_ms
            ) or _rebuild_states_from_snapshots(
                broker_id, snapshot.at_ms, read_poll, len(snapshot.table(Kind.QUEUE).slots), every_ms
            )
        paced = _forget_paces(paced, collected)
        _save_paces_if_due(tracker, broker_id, paced.memory)
        tracker.paced, named = process_poll(paced, read_poll(snapshot), every_ms)
    return named


def get_tentative_flags(broker_id: int, slots: NDArray[np.uint32]) -> NDArray[np.float64]:
    """Return 1 for each queue whose latest consumer state is not a problem yet, and 0 for the others."""
    memory = _trackers[broker_id].paced.memory
    return build_reorder_function(memory.slots, slots)(memory.columns[TENTATIVE], 1)


def get_work_hints(broker_id: int) -> WorkHints:
    """Return the work patterns of the queues in the latest poll."""
    hints = _trackers[broker_id].hints
    return hints[1] if hints else WorkHints.build_empty(0)


def _forget_paces(history: ConsumerStateHistory, slots: Sequence[int]) -> ConsumerStateHistory:
    paces = history.memory.paces
    if paces is None or not slots:
        return history
    columns = select_pace_columns(paces, paces.slots)
    rows = np.flatnonzero(np.isin(paces.slots, slots))
    for values in columns.values():
        values[rows] = 0
    return replace(history, memory=replace(history.memory, paces=Table(paces.slots, columns)))


def _save_paces_if_due(tracker: _Tracker, broker_id: int, memory: QueueTrends) -> None:
    """Save the paces as of the previous poll, because the current poll may never be stored."""
    every_ms = min(max(_SAVE_MS, _SAVE_MS_PER_QUEUE * len(memory.slots)), _SAVE_LONGEST_MS)
    if memory.paces is None or 0 <= memory.at_ms - tracker.saved_ms < every_ms:
        return
    tracker.saved_ms = memory.at_ms
    digest = hash((memory.paces.slots.tobytes(), *(column.tobytes() for column in memory.paces.columns.values())))
    if digest == tracker.saved_digest:
        return
    try:
        pace_store.save_learned_paces(broker_id, memory.at_ms, memory.paces)
        tracker.saved_digest = digest
    except DatabaseError as error:
        logger.warning("Broker %s: the queue paces could not be saved: %s", broker_id, error)


def _extract_queue_metrics(snapshot: Snapshot, directory: ObjectIndex) -> QueuePoll:
    table = snapshot.table(Kind.QUEUE)
    roles = get_queue_roles(directory, table.slots)
    uncounted = table.columns.get(UNCOUNTED)
    if uncounted is not None and not uncounted.any():
        uncounted = None
    return QueuePoll(
        snapshot.at_ms,
        table.slots,
        table.columns,
        roles.dead_letters,
        roles.waits,
        roles.streams,
        uncounted,
        undefined=~roles.defined,
        expires=np.isfinite(roles.expires_s),
        worker_delays=roles.worker_delays,
        classic=roles.classic,
    )


def _catch_up_on_missed_snapshots(
    paced: ConsumerStateHistory,
    broker_id: int,
    before_ms: int,
    read_poll: Callable[[Snapshot], QueuePoll],
    every_ms: int,
) -> ConsumerStateHistory | None:
    """Bring this worker's consumer state history up to date with the snapshots that other workers stored.

    Return None if the history must be rebuilt instead. That happens if it is too old, or if the last snapshot that it
    covers no longer exists.
    """
    if not paced.at_ms or before_ms - paced.at_ms > paced.memory.get_max_ms_between_polls():
        return None
    rows = StoredSnapshot.objects.filter(broker_id=broker_id, at_ms__gte=paced.at_ms, at_ms__lt=before_ms)
    ids = list(rows.order_by("id").values_list("id", "at_ms"))
    if not ids or ids[0][1] != paced.at_ms:
        return None
    for snapshot in _iter_snapshots([row_id for row_id, _ in ids[1:]], _COLUMNS):
        paced, _ = process_poll(paced, read_poll(snapshot), every_ms)
    return paced


def _rebuild_states_from_snapshots(
    broker_id: int, before_ms: int, read_poll: Callable[[Snapshot], QueuePoll], queues: int, every_ms: int
) -> ConsumerStateHistory:
    rows = StoredSnapshot.objects.filter(broker_id=broker_id, at_ms__gte=before_ms - REBUILT_MS, at_ms__lt=before_ms)
    most = max(_REBUILT_ROWS, _REBUILT_FIGURES // max(1, queues))
    ids = list(rows.order_by("-id").values_list("id", "at_ms")[:most])
    since_ms = min((at_ms for _, at_ms in ids), default=before_ms)
    paced = ConsumerStateHistory(_load_initial_consumer_counts(broker_id, since_ms))
    saved = pace_store.load_learned_paces(broker_id)
    begins = True

    def restore_paces(history: ConsumerStateHistory, next_ms: float) -> ConsumerStateHistory:
        nonlocal saved
        if saved is None or saved.at_ms >= next_ms:
            return history
        paces, saved = saved.table(Kind.QUEUE), None
        return replace(history, memory=replace(history.memory, paces=paces))

    for snapshot in _iter_snapshots([row_id for row_id, _ in reversed(ids)], _COLUMNS):
        paced = restore_paces(paced, snapshot.at_ms)
        first = begins or snapshot.at_ms - paced.memory.at_ms > paced.memory.get_max_ms_between_polls()
        begins = False
        if not first:
            paced, _ = process_poll(paced, read_poll(snapshot), every_ms)
            continue
        memory, _ = update_consumer_states(paced.memory, read_poll(snapshot))
        # Prefer the stored state, which was based on a longer history.
        stored = snapshot.table(Kind.QUEUE).column(STATE)
        memory.columns["state"][:] = np.where(np.isnan(stored), memory.columns["state"], stored)
        paced = ConsumerStateHistory(memory, None, snapshot.at_ms)
    return restore_paces(paced, np.inf)


def _iter_snapshots(ids: Sequence[int], metrics: frozenset[str]) -> Iterator[Snapshot]:
    """Yield the snapshots with the given IDs in order, skipping missing and corrupt ones."""
    for begin in range(0, len(ids), _AT_ONCE):
        part = ids[begin : begin + _AT_ONCE]
        payloads = dict(StoredSnapshot.objects.filter(id__in=part).values_list("id", "payload"))
        for row_id in part:
            # A snapshot that was compacted in the meantime is too old to matter.
            if row_id not in payloads:
                continue
            try:
                yield decode_snapshot(payloads[row_id], {Kind.QUEUE}, metrics=metrics)
            except CorruptSnapshotError as error:
                logger.warning("Consumers' states skip snapshot %s, which can't be read: %s", row_id, error)


def _load_initial_consumer_counts(broker_id: int, since_ms: int) -> QueueTrends:
    """Create trends from the last consumer counts before `since_ms`, or empty ones if every poll fetches them."""
    intervals = load_metric_intervals(broker_id)
    every_ms = intervals.get(f"{Kind.QUEUE}.consumers", 0)
    if not every_ms:
        return QueueTrends()
    rows = StoredSnapshot.objects.filter(broker_id=broker_id, at_ms__gte=since_ms - 2 * every_ms, at_ms__lt=since_ms)
    for snapshot in _iter_snapshots(list(rows.order_by("-id").values_list("id", flat=True)), frozenset({"consumers"})):
        table = snapshot.table(Kind.QUEUE)
        if "consumers" in table.columns:
            return build_initial_trends(since_ms - 1, table.slots, table.column("consumers"), snapshot.at_ms)
    return QueueTrends()
