"""Reads the activity of queues that are falling behind, before and since their onset."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import batched

from brokers.core.clock import MINUTE_MS
from brokers.metrics.consumer_states.activity import ACTIVITY_METRICS, Activity, measure_activity
from brokers.metrics.read import read_metrics_by_object
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import decode_queue_detail
from brokers.registry.slots import BATCH

type Activities = dict[int, Activity | None]
_MOST_REFRESHED = 200


def read_baselines(
    snapshot: LatestSnapshot, onsets: Mapping[int, int], known: Activities, blocked_s: Sequence[float]
) -> Activities:
    """Return each queue's activity before its onset, by ID. The history is read only for those that aren't known."""
    baselines = {slot: known[slot] for slot in onsets if slot in known}
    new = onsets.keys() - known.keys()
    for onset_ms in {onsets[slot] for slot in new}:
        starts = {slot: onset_ms - 10 * MINUTE_MS for slot in new if onsets[slot] == onset_ms}
        # A change shows in the statistics a little after it happens.
        baselines.update(_iter_activity(snapshot, starts, onset_ms - 15_000, blocked_s))
    return baselines


def read_recent_activity(
    snapshot: LatestSnapshot, onsets: Mapping[int, int], known: Activities, blocked_s: Sequence[float]
) -> Activities:
    """Return each queue's activity since its onset, the latest reading last. Many known queues take turns."""
    waiting = [slot for slot in known if slot in onsets][_MOST_REFRESHED:]
    due = onsets.keys() - waiting
    starts = {slot: max(onsets[slot], snapshot.at_ms - 5 * MINUTE_MS) for slot in due}
    return {slot: known[slot] for slot in waiting} | dict(
        _iter_activity(snapshot, starts, snapshot.at_ms + 1, blocked_s)
    )


def _iter_activity(
    snapshot: LatestSnapshot, starts: Mapping[int, int], end_ms: int, blocked_s: Sequence[float]
) -> Iterator[tuple[int, Activity | None]]:
    table = snapshot.table(Kind.QUEUE)
    for slots in batched(starts, BATCH, strict=False):
        period = min(starts.values()), end_ms
        history = read_metrics_by_object(snapshot.broker_id, Kind.QUEUE, slots, ACTIVITY_METRICS, *period, step_ms=1)
        for index, slot in enumerate(slots):
            is_inside = history.times_ms >= starts[slot]
            series = {name: values[index][is_inside] for name, values in history.values.items()}
            row = table.find_row(slot)
            is_single = row is not None and decode_queue_detail(table.objects[row].detail).has_single_active_consumer
            times_s = history.times_ms[is_inside] / 1000
            yield slot, measure_activity(times_s, series, has_single_active=is_single, blocked_s=blocked_s)
