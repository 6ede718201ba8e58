"""Reads queue depths and counters from the polls around a moment."""

from collections.abc import Sequence
from itertools import pairwise

import numpy as np

from brokers.core.arrays import Floats, Slots
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.collected import COLLECTED_TOTAL
from brokers.metrics.series.current import compute_total_messages, get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import STOCKS, Kind
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.metrics.series.reduced_snapshots import TOTAL

OUTFLOWS = ("delivered", "acknowledged")
_COUNTERS = (*OUTFLOWS, "published")
_GAUGES = (*STOCKS, COLLECTED_TOTAL, "consumers", "uncounted")


def load_frames(snapshot: LatestSnapshot, since_ms: int) -> list[Snapshot]:
    """Return the recent polls. If these begin after `since_ms`, the polls up to that time come first."""
    frames = list(snapshot.recent)
    if not frames or frames[0].at_ms <= since_ms:
        return frames
    return [*load_stored_frames(snapshot.broker_id, since_ms - 5 * snapshot.cadence_ms, since_ms), *frames]


def load_stored_frames(
    broker_id: int, start_ms: int, end_ms: int, slots: Sequence[int] | None = None
) -> list[Snapshot]:
    """Return the polls of a period, for some or all queues."""
    moments = range(start_ms, end_ms + 1, 1000)
    stored = read_snapshots_at(broker_id, Kind.QUEUE, (*_GAUGES, *_COUNTERS), [*moments, end_ms], slots)
    frames = []
    for past in {one.at_ms: one for one in stored if one}.values():
        table = past.table(Kind.QUEUE)
        is_counted = any((table.column(name) >= 0).any() for name in _COUNTERS)
        columns = {name: values for name, values in table.columns.items() if is_counted or name in _GAUGES}
        queues = Table(table.slots, columns | {TOTAL: compute_total_messages(table.columns)})
        frames.append(Snapshot(past.at_ms, {Kind.QUEUE: queues}, past.complete))
    return frames


def read_queues(frame: Snapshot, slots: Slots, metric: str) -> Floats:
    return get_metric_values_for_objects(frame.table(Kind.QUEUE), slots, metric)


def select_counted(frames: Sequence[Snapshot]) -> list[Snapshot]:
    """Return the polls that have the counters of all their queues."""
    tables = ((frame, frame.table(Kind.QUEUE)) for frame in frames)
    return [frame for frame, table in tables if "delivered" in table.columns or not len(table.slots)]


def select_covering(frames: Sequence[Snapshot], start_ms: int, end_ms: int) -> Sequence[Snapshot]:
    """Return the fewest polls that cover a period, as far as they can."""
    first = max(sum(frame.at_ms <= start_ms for frame in frames) - 1, 0)
    return frames[first : sum(frame.at_ms < end_ms for frame in frames) + 1]


def count_increase(frames: Sequence[Snapshot], slots: Slots, counter: str) -> Floats:
    """Return how much each queue's counter grew, across resets and unknown values."""
    increase = np.zeros(len(slots))
    last = np.full(len(slots), np.nan)
    for frame in frames:
        values = read_queues(frame, slots, counter)
        was_reset = values < last
        step = np.where(was_reset, values, values - last)
        increase += np.nan_to_num(step)
        last = np.where(np.isnan(values), last, values)
    return increase


def count_outflow(frames: Sequence[Snapshot], slots: Slots) -> Floats:
    outflow: Floats = np.maximum(*(count_increase(frames, slots, counter) for counter in OUTFLOWS))
    return outflow


def measure_broker_count(frames: Sequence[Snapshot], counter: str, start_ms: int, end_ms: int) -> tuple[float, float]:
    """Return the part of a broker counter's increase in a period that no queue counted, and its excess over the norm.

    Both are NaN if unknown.
    """
    known = [frame for frame in select_counted(frames) if frame.table(Kind.BROKER).value(0, counter) >= 0]
    if len(known) < 2:
        return np.nan, np.nan
    times_ms = np.array([frame.at_ms for frame in known])
    # A total restarts when its source changes.
    totals = [frame.table(Kind.BROKER).value(0, counter) for frame in known]
    steps = np.maximum(np.diff(totals), 0)
    if counter in OUTFLOWS:
        steps -= [count_increase(pair, pair[1].table(Kind.QUEUE).slots, counter).sum() for pair in pairwise(known)]
    is_since = times_ms[1:] > start_ms
    is_during = is_since & (times_ms[:-1] < end_ms)
    if not is_during.any():
        return np.nan, np.nan
    spans_ms = np.diff(times_ms)
    normal = 0 if is_during.all() else max(np.median((steps / spans_ms)[~is_during]), 0)
    # The queues' counters can lag behind the broker's, so only an excess that lasts until the next reading counts.
    last = is_during.sum() - 1
    surge = np.cumsum((steps - normal * spans_ms)[is_since])[last : last + 2].min()
    return float(max(steps[is_during].sum(), 0)), float(max(surge, 0))
