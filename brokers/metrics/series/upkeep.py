"""Maintains a broker's metric history: compaction, rollups, expiry and merging.

History is stored in time windows, and each window is written once, after it ends. Every write has its own transaction,
so a killed process loses no completed work. If two processes run at once, the second one finds the window already
written and stops.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial

from django.db import transaction

from brokers.core import clock, leases
from brokers.jobs.periodic.parts import record_skip
from brokers.metrics.series import compact, merge, object_expiry, retention, rollup
from brokers.metrics.series.levels import ROLLED, Level, get_window_start
from brokers.metrics.series.models import Snapshot, Span, Upkeep
from brokers.metrics.series.snapshots import HistoryMovedError
from brokers.metrics.series.spans import HistoryPeriodRow, WindowConflictError
from brokers.registry.models import Broker

# The claim expires if its process dies. It is renewed for each step, which can take minutes with 100,000 queues.
CLAIM_MS = 600_000


def maintain_history(broker_id: int, *, seconds: float = 45.0) -> int:
    """Run a broker's pending history maintenance steps, and return how many were completed.

    Stops after about `seconds`, leaving the remaining steps for the next call. Returns 0 if another process is already
    maintaining this broker's history.
    """
    lease = _acquire_lease(broker_id)
    if lease is None:
        record_skip()
        return 0
    until = clock.monotonic() + seconds
    done = 0
    try:
        for step in iter_maintenance_steps(broker_id):
            if not lease.renew():
                break
            try:
                step()
            except HistoryMovedError, WindowConflictError:
                # Another process is doing the same work. Later steps depend on this one, so leave them for the next
                # call.
                break
            done += 1
            if clock.monotonic() > until:
                break
    finally:
        lease.release()
    return done


def iter_maintenance_steps(broker_id: int) -> Iterator[Callable[[], object]]:
    """Yield a callable for each pending history maintenance task, such as compacting or expiring.

    Run each callable before requesting the next, because later tasks depend on earlier ones.
    """
    log = compact.load_compactable_snapshots(broker_id)
    if log is None:
        return
    polls = [(row.at_ms, row.at_ms + 1) for row in log.rows]
    for window in iter_time_windows_ready_to_store(Level.RAW, polls, _load_history_periods(broker_id), log.newest_ms):
        yield partial(compact.compact_snapshots_in_time_window, broker_id, log, *window)
    for level in ROLLED:
        stored = _load_history_periods(broker_id)
        finer = [(span.start_ms, span.end_ms) for span in stored if span.level is level.next_finer_level]
        for window in iter_time_windows_ready_to_store(level, finer, stored, log.newest_ms):
            yield partial(rollup.write_rollup, broker_id, level, *window)
    stored = _load_history_periods(broker_id)
    kept = retention.get_broker_retention(broker_id)
    believed_ms = retention.get_reference_time_for_expiry_ms(log, stored)
    for span_id in retention.find_expired_history_periods(stored, kept, believed_ms):
        yield Span.objects.filter(id=span_id).delete
    for window in merge.iter_mergeable_ranges(_load_history_periods(broker_id), log.newest_ms):
        yield partial(merge.merge_raw_history_windows, broker_id, *window)
    yield from object_expiry.iter_cleanup_tasks(broker_id, kept, believed_ms)


def iter_time_windows_ready_to_store(
    level: Level, sources: Iterable[tuple[int, int]], stored: Sequence[HistoryPeriodRow], newest_ms: int
) -> Iterator[tuple[int, int]]:
    """Yield the (start, end) of each finished time window that still needs to be stored, oldest first.

    `level` is the resolution to store. Only windows that have input data, according to the time ranges in `sources`,
    are considered. If part of a window is already stored, only the rest is yielded.
    """
    length = level.window_ms
    # Maps each window's start to the end of its finer data.
    reach = {
        start: min(end_ms, start + length)
        for start_ms, end_ms in sorted(sources)
        for start in range(get_window_start(start_ms, length), end_ms, length)
    }
    written = [span for span in stored if span.level is level]
    for start, reach_ms in reach.items():
        end = start + length
        unwritten = max([start, *(span.end_ms for span in written if span.start_ms < end)])
        if unwritten < reach_ms and end + compact.KEEP_MS <= newest_ms:
            yield unwritten, end


def delete_history_after(broker_id: int, at_ms: int) -> bool:
    """Delete a broker's history after `at_ms`. If history maintenance is running, delete nothing and return False."""
    lease = _acquire_lease(broker_id)
    if lease is None:
        return False
    try:
        with transaction.atomic():
            Snapshot.objects.filter(broker_id=broker_id, at_ms__gt=at_ms).delete()
            for level in Level:
                # A partial rollup sample will be rebuilt from the finer level.
                end_ms = at_ms + 1 if level is Level.RAW else get_window_start(at_ms, level.resolution_ms)
                later = Span.objects.filter(broker_id=broker_id, level=level, end_ms__gt=end_ms)
                later.filter(start_ms__gte=end_ms).delete()
                later.update(end_ms=end_ms)
    finally:
        lease.release()
    return True


def _load_history_periods(broker_id: int) -> list[HistoryPeriodRow]:
    rows = Span.objects.filter(broker_id=broker_id).values_list("id", "level", "start_ms", "end_ms")
    return [HistoryPeriodRow(row_id, Level(level), start_ms, end_ms) for row_id, level, start_ms, end_ms in rows]


def _acquire_lease(broker_id: int) -> leases.Lease | None:
    """Acquire a broker's maintenance lease. Return None if another process has it or the broker was removed."""
    if not Broker.objects.filter(id=broker_id).exists():
        return None
    Upkeep.objects.get_or_create(broker_id=broker_id)
    return leases.acquire_lease(Upkeep.objects.filter(broker_id=broker_id), CLAIM_MS)
