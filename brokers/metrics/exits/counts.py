"""Splits the messages that left each queue in a period by outcome."""

from dataclasses import dataclass

import numpy as np

from brokers.core.arrays import Floats, maximum, minimum
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.exits.ledger import MIN_READINGS, Ledger, Starts, build_ledger, compute_increase, pick
from brokers.metrics.exits.readings import load_readings, select_series
from brokers.metrics.exits.routes import ExitRoutes
from brokers.registry.slots import KnownObject

# Outcomes cover this long. On a quiet queue, they reach further back to include this many deliveries.
SPAN_S, _MIN_DELIVERIES = 120, 20
# A queue without a TTL must lose messages in this many steps to show that they have their own TTL.
_STEADY_STEPS = 5


@dataclass(frozen=True, slots=True)
class ExitCounts:
    """Numbers of messages by outcome, with one element per queue. The outcomes don't overlap."""

    start: Starts
    span_s: Floats
    acked: Floats
    requeued: Floats
    rejected: Floats
    # Rejected or republished into a retry queue.
    retried: Floats
    moved: Floats
    expired: Floats
    over_delivery_limit: Floats
    over_length_limit: Floats
    # Left without a delivery for an unknown reason, such as a purge.
    other: Floats

    @property
    def failed(self) -> Floats:
        """The messages that consumers gave up on."""
        return self.rejected + self.moved + self.over_delivery_limit


def count_exits(ledger: Ledger, start: Starts | None = None) -> ExitCounts:
    """Count the outcomes since `start`, or else in each queue's default period."""
    if start is None:
        undelivered = maximum(ledger.removed - ledger.returned, 0)
        start = ledger.find_start(SPAN_S, ledger.delivered + undelivered, _MIN_DELIVERIES)
    span_s = ledger.times_s[-1] - ledger.times_s[start]
    acked, returned = compute_increase(ledger.acked, start), maximum(compute_increase(ledger.returned, start), 0)
    refused = _count_refusals(ledger, start, span_s)
    requeued = np.clip(returned - refused, 0, compute_increase(ledger.redelivered, start))
    retried = np.where(np.isfinite(ledger.retry_delay_s), refused, 0)
    delivery_limit = maximum(ledger.get_setting("delivery_limit"), 1)
    requeues_per_refusal = requeued / maximum(refused, 1)
    is_over_limit = requeues_per_refusal >= 0.8 * delivery_limit
    moved = minimum(compute_increase(ledger.moved, start), acked)
    republished = minimum(compute_increase(ledger.republished, start), acked - moved)
    expired, overflow, other = _split_undelivered(ledger, start, span_s, refused)
    return ExitCounts(
        start,
        span_s,
        acked=acked - moved - republished,
        requeued=requeued,
        rejected=np.where(is_over_limit, 0, refused - retried),
        retried=retried + republished,
        moved=moved,
        expired=expired,
        over_delivery_limit=np.where(is_over_limit, refused - retried, 0),
        over_length_limit=overflow,
        other=other,
    )


def is_expiring(broker_id: int, at_ms: int, queue: KnownObject) -> bool:
    """Return whether messages have steadily been leaving a queue that delivered none."""
    readings = load_readings(broker_id, at_ms)
    slots = np.array([queue.slot], dtype=np.uint32)
    latest = select_series(readings[-1:], slots)
    if len(readings) < MIN_READINGS or not (latest["published"] > latest["total"]).all() or latest["delivered"].any():
        return False
    ledger = build_ledger(readings, ExitRoutes({queue.slot: queue}), slots, {})
    return bool(count_exits(ledger, np.zeros(1, dtype=np.intp)).expired[0] > 0)


def _count_refusals(ledger: Ledger, start: Starts, span_s: Floats) -> Floats:
    """Count the deliveries that were neither acked nor requeued."""
    totals = ledger.returned - ledger.redelivered
    count, removed = compute_increase(totals, start), compute_increase(ledger.removed, start)
    returned = compute_increase(ledger.returned, start)
    # In a loop, one lap is always waiting for its redelivery. Only a difference that keeps growing is more than that.
    is_one_lap = (compute_increase(ledger.redelivered, start) > 3 * count) & ~ledger.is_sustained(totals, start)
    count = np.where(is_one_lap, 0, count)
    # Messages can have the redelivered flag without a requeue, for example after a broker restart.
    is_flagged = compute_increase(ledger.redelivered, start) >= 0.9 * compute_increase(ledger.delivered, start)
    is_balanced = abs(removed - returned) <= 0.2 * returned
    count = np.where(is_flagged & is_balanced, returned, count)
    # A requeued message that is still waiting looks the same, so the depth must confirm that the messages left. It
    # can't if messages also arrive uncounted, for example by dead-lettering.
    is_blind = ledger.receives_dead_letters | (ledger.published[-1] == 0) | (removed < -count)
    is_confirmed = (removed >= count / 2) | (is_blind & ledger.is_sustained(totals, start))
    count = np.where(is_confirmed, count, removed)
    # Since 4.0, a message can keep that flag on its way through a retry queue. Little's law gives that queue's flow.
    depth = ledger.select_since(ledger.retrying, start).sum(axis=0) / (len(totals) - start)
    delay_s = maximum(ledger.retry_delay_s, 0.1)
    cycled = np.rint(depth * span_s / delay_s)
    count = np.where((2 * cycled >= returned) & ledger.is_sustained(ledger.returned, start), returned, count)
    error = maximum(
        2 * _measure_noise(ledger, ledger.returned, start),
        (ledger.unacked_swing[-1] + pick(ledger.unacked_swing, start)) / 2,
    )
    # A restart disturbs all of that, but not the depth. Without a TTL or limit, only rejections make both balances grow
    # in most readings.
    is_plain = np.isinf(minimum(ledger.get_setting("ttl_s"), ledger.get_setting("max_length")))
    together = minimum(np.diff(totals, axis=0), np.diff(ledger.removed, axis=0)) > 0
    is_plain &= ledger.select_since(together.astype(np.float64), start).sum(axis=0) >= maximum(
        4, 0.65 * (len(together) - start)
    )
    is_plain &= removed > 2 * _measure_noise(ledger, ledger.removed, start)
    significant = np.where(count > error, count, 0)
    matched = minimum(removed, returned)
    plain = np.where(is_plain, matched, 0)
    return maximum(significant, plain)


def _split_undelivered(ledger: Ledger, start: Starts, span_s: Floats, refused: Floats) -> tuple[Floats, Floats, Floats]:
    """Count the messages that left without a delivery: by expiry, by overflow, and for an unknown reason."""
    count = compute_increase(ledger.removed, start) - refused
    # The counters of publishers and consumers can be one statistics interval apart.
    traffic = maximum(compute_increase(ledger.published, start), compute_increase(ledger.acked, start))
    error = maximum(_measure_noise(ledger, ledger.removed, start), traffic * (1.5 * BEAT_MS / 1000) / span_s)
    count = np.where(count > error + ledger.unacked_swing[-1], count, 0)
    most_ready = ledger.select_since(ledger.ready, start).max(axis=0)
    has_ttl, has_byte_limit = np.isfinite(ledger.get_setting("ttl_s")), ledger.get_setting("has_byte_limit") > 0
    is_sustained = ledger.is_sustained(ledger.removed, start)
    is_steady = ledger.is_sustained(ledger.removed, start, _STEADY_STEPS) & (most_ready > 0)
    # With both a TTL and a byte limit, the time that messages spend in the queue shows which one removes them.
    reaches_ttl = most_ready * span_s / maximum(traffic, 1) >= 0.7 * ledger.get_setting("ttl_s")
    overflows = is_sustained & ((most_ready >= 0.9 * ledger.get_setting("max_length")) | has_byte_limit & ~reaches_ttl)
    expires = ~overflows & np.where(has_ttl, is_sustained, is_steady)
    return count * expires, count * overflows, count * ~(expires | overflows)


def _measure_noise(ledger: Ledger, totals: Floats, start: Starts) -> Floats:
    """Return how far a total fell in twice the period. A true total never falls, so this is its sampling error."""
    peaks = np.maximum.accumulate(ledger.select_since(totals, 2 * start - len(totals), -np.inf), axis=0)
    noise: Floats = (peaks - totals).max(axis=0)
    return noise
