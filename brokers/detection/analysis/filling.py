"""Finds queues that will soon reach their length limit and start losing messages."""

import math
from collections.abc import Collection

import numpy as np

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.details import get_queue_traits
from brokers.status.queue_capacity import LengthLimit

# The forecast extends the last minute's growth, which says little about a more distant future.
HORIZON_S = 30 * 60
CRITICAL_S = 10 * 60


def estimate_seconds_until_full(limit: LengthLimit, ready: float, size: float, growth_per_minute: float) -> float:
    """Return infinity if the queue is full or isn't growing. `size` is the message bodies' bytes, NaN if unknown."""
    capacity = math.inf if limit.messages is None else float(limit.messages)
    if limit.size is not None and size > 0:
        capacity = min(capacity, ready * limit.size / size)
    return 60 * (capacity - ready) / growth_per_minute if growth_per_minute > 0 and ready < capacity else math.inf


def forecast_seconds_until_full(snapshot: LatestSnapshot, row: int) -> float:
    """Return infinity if the queue isn't approaching a limit at which it loses messages."""
    table = snapshot.table(Kind.QUEUE)
    limit = get_queue_traits(table.objects[row]).loses_above
    if limit is None:
        return math.inf
    ready = float(table.get_metric_values("ready")[row])
    size = float(table.get_metric_values("message_bytes")[row])
    growth = float(get_metric_column(snapshot, Kind.QUEUE, "growth")[row])
    return estimate_seconds_until_full(limit, ready, size, growth)


def find_nearly_full_queues(snapshot: LatestSnapshot, intended: Collection[tuple[str, str]] = ()) -> dict[int, float]:
    """Return the seconds until each queue is full and loses messages, by row, if that is within `HORIZON_S`.

    Temporary queues and those in `intended` are skipped, because they drop messages on purpose.
    """
    table = snapshot.table(Kind.QUEUE)
    ready = table.get_metric_values("ready")
    filling = {}
    for row in np.flatnonzero(ready > 0).tolist():
        queue = table.objects[row]
        limit = get_queue_traits(queue).loses_above
        if limit is not None and (queue.vhost, queue.name) not in intended and not is_known_as_temporary(queue):
            seconds = forecast_seconds_until_full(snapshot, row)
            if seconds <= HORIZON_S and not _is_draining_after_burst(snapshot, queue.slot):
                filling[row] = seconds
    return filling


def _is_draining_after_burst(snapshot: LatestSnapshot, slot: int) -> bool:
    """One burst, which can span two polls, stays in the last minute's growth but is no trend."""
    steps = np.nan_to_num(np.diff([one.table(Kind.QUEUE).value(slot, TOTAL) for one in snapshot.recent]))
    rises = np.flatnonzero(steps > steps.max(initial=0) / 10)
    return bool(len(rises) and rises[-1] - rises[0] < 2 and steps[rises[-1] + 1 :].sum() < 0)
