"""Full queues that lose messages, and how many a second: what is published to them less what is taken from them.

A queue loses messages from the reading that shows it until one shows that it is over: that it has room again, that
nothing is published, or that all is taken. How far readings lie apart makes no difference.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import numpy as np
from numpy.typing import NDArray

from brokers.health.details import traits
from brokers.health.queue_capacity import Limit
from brokers.series.current import aligned
from brokers.series.latest_snapshot import TOTAL, LatestSnapshot, LatestTable
from brokers.series.metrics import Kind

Floats = NDArray[np.float64]
Flags = NDArray[np.bool_]
Rows = NDArray[np.intp]
# Between two readings a consumer takes some, and the queue is full again before the next: so much may be missing.
_SLACK, _LEAST_SLACK = 0.02, 10
# What is lost is counted over so long at least. Of counters that are read often, so long is enough.
_LEAST_MS, _ENOUGH_MS = 15_000, 120_000
# Each channel tells its counters every 5 s, at a moment of its own: two of them differ by so much of a flow.
_BEAT_MS = 6_000


def loss_rates(
    snapshot: LatestSnapshot, intended: Collection[tuple[str, str]] = (), before: Mapping[int, float] | None = None
) -> dict[int, float]:
    """Return the queues that are full and lose messages, by their row in the present's queue table: messages a second.

    Not those that dead-letter what they don't keep, nor those that keep only their newest messages on purpose:
    `intended` has their vhosts and names. Where RabbitMQ does not count what enters or leaves, nothing is claimed.
    `before`: what was lost by queue slot as far as it was known last; it holds for full queues whose counters are
    unknown now.
    """
    table = snapshot.table(Kind.QUEUE)
    ready, size = table.column("ready"), table.column("message_bytes")
    rows, slack = [], []
    for row in np.flatnonzero(ready > 0).tolist():
        queue = table.objects[row]
        limit = traits(queue).loses_above
        if limit is None or (queue.vhost, queue.name) in intended:
            continue
        room = _slack(limit)
        if (limit.messages is not None and ready[row] >= limit.messages - room) or limit.full_by_size(size[row]):
            rows.append(row)
            slack.append(room)
    if not rows:
        return {}
    rates = _lost(snapshot, np.array(rows), np.array(slack, dtype=np.float64))
    last = np.array([(before or {}).get(int(slot), 0.0) for slot in table.slots[rows]])
    rates = np.where(np.isnan(rates), last, rates)
    return {row: rate for row, rate in zip(rows, rates.tolist(), strict=True) if rate > 0}


def _slack(limit: Limit) -> float:
    if limit.messages is None:
        return _LEAST_SLACK
    # An empty queue is not full, however small it is.
    return min(max(limit.messages * _SLACK, _LEAST_SLACK), limit.messages / 2)


def _lost(snapshot: LatestSnapshot, rows: Rows, slack: Floats) -> Floats:
    """Return how many messages a second each full queue has lost since it is full, NaN for *unknown*."""
    table = snapshot.table(Kind.QUEUE)
    counted = [frame for frame in snapshot.recent if "published" in frame.table(Kind.QUEUE).columns]
    # Two readings at least, be they ever so old: nothing newer says that it is over.
    late = [frame for frame in counted if frame.at_ms >= counted[-1].at_ms - _ENOUGH_MS]
    frames = late if len(late) > 1 else counted[-2:]
    by_rate = _by_rate(snapshot, table, rows)
    if len(frames) < 2:
        return by_rate
    slots = table.slots[rows]
    times = np.array([frame.at_ms for frame in frames], dtype=np.float64)
    entered, delivered, again, depth = (
        np.stack([aligned(frame.table(Kind.QUEUE), slots, name) for frame in frames], axis=1)
        for name in ("published", "delivered", "redelivered", TOTAL)
    )
    taken = delivered - again
    alone = table.column("consumers")[rows] == 0
    # Nobody takes anything where nobody is subscribed and no delivery was ever counted.
    taken[alone & np.isnan(taken).all(axis=1)] = 0.0
    with np.errstate(invalid="ignore", divide="ignore"):
        # Since when it has not grown: while it fills, what enters is not lost.
        stands = np.logical_and.accumulate((depth >= depth[:, -1:] - slack[:, None])[:, ::-1], axis=1)[:, ::-1]
        start = np.argmax(stands & ~np.isnan(entered + taken), axis=1)
        each = np.arange(len(rows))
        span_ms = times[-1] - times[start]
        came, went = entered[:, -1] - entered[each, start], taken[:, -1] - taken[each, start]
        # What it still had room for is not lost.
        missing = came - went - np.maximum(depth[:, -1] - depth[each, start], 0.0)
        # What the counters' beat can make of a flow that is even is no loss.
        sure = np.where(went > 0, (came + went) / 2 * _BEAT_MS / span_ms, 0.0)
        lost = np.where((went >= 0) & (missing > sure), missing / span_ms * 1000.0, 0.0)
        return np.where((span_ms >= _LEAST_MS) & ~np.isnan(missing), lost, np.where(alone, by_rate, 0.0))


def _by_rate(snapshot: LatestSnapshot, table: LatestTable, rows: Rows) -> Floats:
    """Return the same from the last known rates: of queues that nobody consumes, or whose counters are read seldom."""
    delivered, again = table.column("deliver_rate")[rows], table.column("redeliver_rate")[rows]
    alone = table.column("consumers")[rows] == 0
    taken = np.where(alone, np.nan_to_num(delivered), delivered) - np.nan_to_num(again)
    lost = np.maximum(table.column("publish_rate")[rows] - np.maximum(taken, 0.0), 0.0)
    return np.where(_grows(snapshot, table, rows), 0.0, lost)


def _grows(snapshot: LatestSnapshot, table: LatestTable, rows: Rows) -> Flags:
    """Tell which queues hold more than at the poll before."""
    if len(snapshot.recent) < 2:
        return np.zeros(len(rows), dtype=np.bool_)
    before, now = (aligned(frame.table(Kind.QUEUE), table.slots[rows], TOTAL) for frame in snapshot.recent[-2:])
    grows: Flags = now > before
    return grows
