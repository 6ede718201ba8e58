"""Tells a queue that may be meant to have no consumer from one whose consumer is missing."""

from collections.abc import Sequence

import numpy as np
from msgspec.structs import replace
from numpy.typing import NDArray

from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.findings.codes import Code
from brokers.findings.finding import Finding
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.status.details import get_queue_traits
from brokers.status.text.work import get_queue_work

# A new queue's statistics can lag for this long.
_UNRELIABLE_MS = 30_000
_STRAY_MESSAGES = 2


def flag_unused_queues(snapshot: LatestSnapshot, findings: Sequence[Finding]) -> list[Finding]:
    """Set `may_be_intended` on each queue that has never been seen with a consumer, and isn't growing."""
    slots = sorted(one.slot for one in findings if one.code == Code.NO_CONSUMER and one.slot is not None)
    starts = _find_unused_queues(snapshot, slots) if slots else {}
    return [
        replace(one, may_be_intended=True, first_evidence_ms=starts[one.slot])
        if one.slot is not None and one.slot in starts
        else one
        for one in findings
    ]


def _find_unused_queues(snapshot: LatestSnapshot, slots: Sequence[int]) -> dict[int, int | None]:
    """Return the IDs of the unused queues. For one that has held messages from its start, the value is that time."""
    table = snapshot.table(Kind.QUEUE)
    rows = np.searchsorted(table.slots, slots)
    queues = [table.objects[row] for row in rows.tolist()]
    reliable_ms = np.array([queue.first_seen_ms for queue in queues]) + _UNRELIABLE_MS

    def find_lowest_depths(frames: Sequence[Snapshot], metric: str) -> NDArray[np.float64]:
        lowest = np.full(len(rows), np.nan)
        for frame in frames:
            depths = get_metric_values_for_objects(frame.table(Kind.QUEUE), table.slots[rows], metric)
            is_reliable = frame.at_ms >= reliable_ms
            reliable_depths = np.where(is_reliable, depths, np.nan)
            lowest = np.fmin(lowest, reliable_depths)
        return lowest

    last_minute = [frame for frame in snapshot.recent if 0 < snapshot.at_ms - frame.at_ms <= MINUTE_MS]
    minute_low = find_lowest_depths(last_minute, TOTAL)
    hour_low = np.fmin(minute_low, find_lowest_depths(snapshot.spark_frames[:3], "ready"))
    ready = table.get_metric_values("ready")[rows]
    published = 60 * np.nan_to_num(table.get_metric_values("publish_rate")[rows])
    is_still = np.where(np.isnan(hour_low), published == 0, ready - hour_low <= _STRAY_MESSAGES)
    # A cache or ring buffer sheds about as many messages as it gets.
    is_level = ready - minute_low <= published / 2
    full = analyze_snapshot(snapshot).lost
    found = {}
    for index, queue in enumerate(queues):
        traits = get_queue_traits(queue)
        is_full = queue.slot in full
        if traits.last_consumers or (is_full and traits.loses_above and traits.loses_above.refuses):
            continue
        sheds = b"message-ttl" in queue.detail or published[index] > 4 * _STRAY_MESSAGES
        if is_full or is_still[index] or (sheds and is_level[index]):
            has_whole_history = snapshot.at_ms - queue.first_seen_ms < HOUR_MS / 2
            is_untouched = has_whole_history and get_queue_work(snapshot, queue.slot).worked_ms is None
            found[queue.slot] = queue.first_seen_ms if is_untouched and hour_low[index] > 0 else None
    return found
