"""Queues that will soon reach their length limit and then lose messages."""

from __future__ import annotations

import math
from collections.abc import Collection

import numpy as np

from brokers.health.details import traits
from brokers.health.queue_capacity import Limit
from brokers.measures.current_values import column
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind

# The forecast extends the last minute's growth, which says little about a more distant future.
HORIZON_S = 30 * 60
CRITICAL_S = 10 * 60


def seconds_until_full(limit: Limit, ready: float, size: float, growth_per_minute: float) -> float:
    """Return when a queue reaches its limit, or infinity. `size` is the bytes of its message bodies, NaN if unknown."""
    capacity = math.inf if limit.messages is None else float(limit.messages)
    if limit.size is not None and size > 0:
        capacity = min(capacity, ready * limit.size / size)
    return 60 * (capacity - ready) / growth_per_minute if growth_per_minute > 0 and ready < capacity else math.inf


def filling_queues(snapshot: LatestSnapshot, intended: Collection[tuple[str, str]] = ()) -> dict[int, float]:
    """Return the seconds until full by row of the queue table, for queues that fill up within the horizon.

    Queues that dead-letter their overflow are left out, and so are the `intended` ones (vhost and name).
    """
    table = snapshot.table(Kind.QUEUE)
    ready, size = table.column("ready"), table.column("message_bytes")
    filling = {}
    for row in np.flatnonzero(ready > 0).tolist():
        queue = table.objects[row]
        limit = traits(queue).loses_above
        if limit is not None and (queue.vhost, queue.name) not in intended:
            growth = column(snapshot, Kind.QUEUE, "growth")[row]
            seconds = seconds_until_full(limit, float(ready[row]), float(size[row]), float(growth))
            if seconds <= HORIZON_S:
                filling[row] = seconds
    return filling
