"""Detects full queues that are losing messages, and estimates the loss as inflow minus outflow.

The problem has no timeout. It is reported until the queue has room again, publishing stops or consumers catch up.
"""

from collections.abc import Mapping

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Flags, Floats, maximum
from brokers.messages.models import RefusedPublishes
from brokers.messages.sending.publishing.refusal_log import SAVE_EVERY_MS
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.reduced_snapshots import TOTAL
from brokers.registry.slots import KnownObject
from brokers.status.details import get_queue_traits
from brokers.status.queue_capacity import LengthLimit

Rows = NDArray[np.intp]
# A queue this close to its limit counts as full, because consumers briefly make room between readings.
_SLACK, _LEAST_SLACK = 0.02, 10
# A full quorum queue keeps rejecting messages until it is back at 80% of its limit.
_REFUSING_SLACK = 0.25
# The minimum window for measuring a loss, and the window that is sufficient if counters are read often.
_LEAST_MS, _ENOUGH_MS = 15_000, 120_000
# Each channel updates its counters on its own 5 s cycle, so two counters can differ by this much traffic.
_BEAT_MS = 6_000


def compute_loss_rates(snapshot: LatestSnapshot, before: Mapping[int, float] | None = None) -> dict[int, float]:
    """Return how many messages each full queue loses per second, by row. Dead-lettered overflow is no loss.

    A loss that can't be measured now keeps its rate from `before`, or is omitted if it has none.
    """
    table = snapshot.table(Kind.QUEUE)
    ready, size = table.get_metric_values("ready"), table.get_metric_values("message_bytes")
    rows, slack = [], []
    for row in np.flatnonzero(ready > 0).tolist():
        queue = table.objects[row]
        limit = get_queue_traits(queue).loses_above
        if limit is None:
            continue
        room = _compute_length_limit_tolerance(limit)
        if (limit.messages is not None and ready[row] >= limit.messages - room) or limit.is_byte_limit_reached(
            size[row]
        ):
            rows.append(row)
            slack.append(room)
    if not rows:
        return {}
    rates = _estimate_loss_from_counters(snapshot, np.array(rows), np.array(slack, dtype=np.float64))
    last = np.array([(before or {}).get(int(slot), 0.0) for slot in table.slots[rows]])
    rates = np.where(np.isnan(rates), last, rates)
    return {row: rate for row, rate in zip(rows, rates.tolist(), strict=True) if rate > 0}


def flag_overflowing_queues(snapshot: LatestSnapshot) -> Flags:
    """Return a mask of the full queues that are measurably losing messages."""
    key = Kind.QUEUE, "overflowing"
    if key not in snapshot.memo:
        flags = np.zeros(len(snapshot.table(Kind.QUEUE).slots))
        flags[list(compute_loss_rates(snapshot))] = 1
        snapshot.memo[key] = flags
    return snapshot.memo[key] > 0


def _compute_length_limit_tolerance(limit: LengthLimit) -> float:
    if limit.messages is None:
        return _LEAST_SLACK
    slack = _REFUSING_SLACK if limit.refuses and limit.headers else _SLACK
    # An empty queue is never full, however small its limit is.
    return min(max(limit.messages * slack, _LEAST_SLACK), limit.messages / 2)


class _OwnRefusals:
    """Warren's own publishes that full queues refused. They aren't lost, because Warren reported each of them."""

    def __init__(self, snapshot: LatestSnapshot, rows: Rows) -> None:
        queues = [snapshot.table(Kind.QUEUE).objects[row] for row in rows.tolist()]
        refusing = {(one.vhost, one.name): place for place, one in enumerate(queues) if _refuses_when_full(one)}
        stored = RefusedPublishes.objects.filter(broker_id=snapshot.broker_id)
        records = stored.values_list("vhost", "queue", "at_ms", "count") if refusing else ()
        own = [(refusing[vhost, name], *rest) for vhost, name, *rest in records if (vhost, name) in refusing]
        self._places, self._times_ms, self._counts = np.array(own, np.int64).reshape(-1, 3).T
        self._size = len(rows)
        interval_s = snapshot.table(Kind.BROKER).get_value(0, "statistics_interval") if own else np.nan
        self._delay_ms = 2 * np.fmax(1000 * interval_s, _BEAT_MS)

    def count_since(self, readings_ms: NDArray[np.number]) -> Floats:
        """Return how many refusals each queue's counter may have gained since a reading, which can be out of date."""
        is_later = self._times_ms > readings_ms[self._places] - self._delay_ms
        return np.bincount(self._places, self._counts * is_later, self._size).astype(np.float64)

    def find_incomplete(self, reading_ms: float) -> Rows:
        """Return the queues whose counters may include refusals that Warren hasn't stored yet."""
        return self._places[abs(self._times_ms - reading_ms) <= 2 * SAVE_EVERY_MS]


def _refuses_when_full(queue: KnownObject) -> bool:
    limit = get_queue_traits(queue).loses_above
    return limit is not None and limit.refuses


def _estimate_loss_from_counters(snapshot: LatestSnapshot, rows: Rows, slack: Floats) -> Floats:
    """Estimate how many messages per second each queue has lost since it became full (NaN if unknown)."""
    table = snapshot.table(Kind.QUEUE)
    counted = [snapshot for snapshot in snapshot.recent if "published" in snapshot.table(Kind.QUEUE).columns]
    # Use at least two readings, however old, because nothing newer shows that the loss has ended.
    late = [snapshot for snapshot in counted if snapshot.at_ms >= counted[-1].at_ms - _ENOUGH_MS]
    snapshots = late if len(late) > 1 else counted[-2:]
    refusals = _OwnRefusals(snapshot, rows)
    # A rate is averaged over an unknown time, so Warren's own publishes can't be subtracted from it.
    has_refusals = refusals.count_since(np.full(len(rows), snapshot.at_ms - _ENOUGH_MS)) > 0
    by_rate = np.where(has_refusals, np.nan, _estimate_loss_from_rates(snapshot, table, rows))
    if len(snapshots) < 2:
        return by_rate
    slots = table.slots[rows]
    times = np.array([snapshot.at_ms for snapshot in snapshots], dtype=np.float64)
    entered, delivered, again, depth = (
        np.stack(
            [get_metric_values_for_objects(snapshot.table(Kind.QUEUE), slots, name) for snapshot in snapshots], axis=1
        )
        for name in ("published", "delivered", "redelivered", TOTAL)
    )
    taken = delivered - again
    alone = table.get_metric_values("consumers")[rows] == 0
    # With no consumers and no delivery counter, the outflow is zero.
    taken[alone & np.isnan(taken).all(axis=1)] = 0.0
    with np.errstate(invalid="ignore", divide="ignore"):
        # Find when the queue stopped growing. Messages published while it was filling were not lost.
        lowest = depth[:, -1:] - slack[:, None]
        is_full = depth >= lowest
        stands = np.logical_and.accumulate(is_full[:, ::-1], axis=1)[:, ::-1]
        start = np.argmax(stands & ~np.isnan(entered + taken), axis=1)
        each = np.arange(len(rows))
        span_ms = times[-1] - times[start]
        came = entered[:, -1] - entered[each, start]
        went = taken[:, -1] - taken[each, start]
        growth = depth[:, -1] - depth[each, start]
        # Messages that still fit were not lost.
        kept = maximum(growth, 0.0)
        missing = came - went - kept - refusals.count_since(times[start])
        missing[refusals.find_incomplete(times[-1])] = np.nan
        # Ignore differences that the counters' update cycles could cause in steady traffic.
        sure = np.where(went > 0, (came + went) / 2 * _BEAT_MS / span_ms, 0.0)
        is_losing = (went >= 0) & (missing > sure)
        loss_rate = missing / span_ms * 1000.0
        lost = np.where(is_losing, loss_rate, 0.0)
        rates = np.where((span_ms >= _LEAST_MS) & ~np.isnan(missing), lost, np.where(alone, by_rate, np.nan))
        # The publishes that filled a queue can be counted after it is full. Then every one of them is accounted for.
        return np.where(entered[:, -1] - taken[:, -1] == depth[:, -1], 0.0, rates)


def _estimate_loss_from_rates(snapshot: LatestSnapshot, table: LatestMetrics, rows: Rows) -> Floats:
    """Estimate each queue's loss per second from its rates, if there is too little history to use the counters."""
    delivered, again = table.get_metric_values("deliver_rate")[rows], table.get_metric_values("redeliver_rate")[rows]
    alone = table.get_metric_values("consumers")[rows] == 0
    taken = np.where(alone, np.nan_to_num(delivered), delivered) - np.nan_to_num(again)
    published = table.get_metric_values("publish_rate")[rows]
    surplus = published - maximum(taken, 0.0)
    lost = maximum(surplus, 0.0)
    return np.where(_find_growing_queues(snapshot, table, rows), 0.0, lost)


def _find_growing_queues(snapshot: LatestSnapshot, table: LatestMetrics, rows: Rows) -> Flags:
    """Return a boolean mask of the queues that hold more messages than in the previous poll."""
    if len(snapshot.recent) < 2:
        return np.zeros(len(rows), dtype=np.bool_)
    before, now = (
        get_metric_values_for_objects(snapshot.table(Kind.QUEUE), table.slots[rows], TOTAL)
        for snapshot in snapshot.recent[-2:]
    )
    grows: Flags = now > before
    return grows
