"""Measures how many messages each queue is missing for one dead-letter reason, and the measurement's error.

Sampling error moves a balance up and down, or shifts it by a few seconds of traffic. Real exits raise it for good.
"""

import math
from dataclasses import dataclass

import numpy as np

from brokers.core.arrays import Flags, Floats, fmax, maximum, minimum
from brokers.metrics.exits.ledger import Ledger, count_waiting_requeues
from brokers.rabbitmq.dead_letters.routes import Reason

# Without a queue TTL, messages must leave in this many steps to show that they have their own TTL and weren't purged.
_STEADY_STEPS = 4


@dataclass(frozen=True, slots=True)
class Shortfalls:
    """`totals` has a row per reading, starts at 0 and never falls. The other arrays have one element per queue."""

    totals: Floats
    # How far the balance fell, which a true total never does.
    noise: Floats
    # How far late statistics can shift the balance.
    error: Floats
    # The shortfall stands out from the queue's own fluctuation.
    is_distinct: Flags
    # The queue's settings and traffic allow this reason.
    is_possible: Flags
    # The queue's own counters prove the shortfall.
    is_certain: Flags


def measure_shortfalls(ledger: Ledger, reason: Reason, beat_s: float, ceiling: Floats) -> Shortfalls:
    """Return the shortfalls. `ceiling` is the largest step for which there is evidence."""
    refused = ledger.returned - ledger.redelivered
    is_blind = ledger.receives_dead_letters | ~ledger.has_inflow_count
    error = _bound_error(ledger, beat_s)
    if reason in {Reason.REJECTED, Reason.DELIVERY_LIMIT}:
        # A requeued message that is still waiting looks refused, so the depth must confirm that it left. That is
        # inexact, so the messages that a consumer may have held when it left don't count at all.
        left = np.where(is_blind, maximum(refused - ledger.ready, 0), ledger.removed)
        rejected = refused - count_waiting_requeues(ledger.ready, ledger.unacked)
        balances = [left, rejected if reason is Reason.REJECTED else np.where(is_blind, left, ledger.returned)]
    else:
        balances = [ledger.removed, ledger.removed - refused]
    totals = np.minimum(*map(_keep_lasting_rises, balances))
    noise = np.minimum(*((np.maximum.accumulate(one) - one).max(axis=0) for one in balances))
    if reason is Reason.EXPIRED:
        totals = np.where(is_blind, maximum(totals, _count_overdue_messages(ledger)), totals)
        noise = np.where(is_blind & (ledger.delivered[-1] == 0), 0, noise)
    # A larger step had another cause, such as a purge or a wrong depth.
    steps = np.diff(totals, axis=0, prepend=0)
    totals = np.cumsum(np.where(steps <= ceiling, steps, 0), axis=0)
    if reason is Reason.DELIVERY_LIMIT:
        totals *= _count_laps(ledger) >= totals[-1] * _count_least_laps(ledger)
    if reason in {Reason.REJECTED, Reason.DELIVERY_LIMIT}:
        is_possible, is_typical = _match_failure(ledger, reason, totals)
        is_typical &= ~is_blind | _is_steady(totals)
    else:
        is_possible, is_typical = _match_limit(ledger, reason, totals)
    count = totals[-1]
    is_certain = is_typical & (count > error + noise)
    if reason is Reason.DELIVERY_LIMIT:
        # The redeliveries are a second, independent count.
        limit = ledger.get_setting("delivery_limit")
        laps = _count_laps(ledger) / maximum(count, 1)
        is_certain |= is_typical & (limit >= 5) & (laps <= 1.5 * limit) & (count >= 3 + noise)
        is_distinct = count >= maximum(noise, 1)
    else:
        # The balance is off for as long as the depth is changing, because the depth is reported late.
        changes = fmax(abs(np.diff(ledger.total, axis=0)), abs(np.diff(ledger.unacked, axis=0)))
        is_distinct = count > 2 * noise + maximum(changes[:2].max(axis=0), changes[-2:].max(axis=0))
    if reason in {Reason.EXPIRED, Reason.MAXLEN}:
        is_distinct &= ledger.ready.any(axis=0) | (count > error)
    return Shortfalls(totals * is_possible, noise, error, is_distinct, is_possible, is_certain & is_possible)


def count_unacked_exits(ledger: Ledger, beat_s: float) -> tuple[Floats, Flags]:
    """Return how many messages left each queue without an ack, and whether that exceeds any sampling error."""
    count = _keep_lasting_rises(ledger.removed)[-1]
    noise = (np.maximum.accumulate(ledger.removed) - ledger.removed).max(axis=0)
    return count, count > _bound_error(ledger, beat_s) + noise


def _keep_lasting_rises(balance: Floats) -> Floats:
    """Return how far a balance has risen and stayed. A rise in the last reading isn't known to stay."""
    floor = np.minimum.accumulate(balance[::-1])[::-1]
    floor[-1] = floor[-2]
    rises: Floats = maximum(floor - balance[:2].max(axis=0), 0)
    return rises


def _bound_error(ledger: Ledger, beat_s: float) -> Floats:
    """Return the traffic of two statistics intervals, at the highest rate near either end of the period."""
    spans_s = np.diff(ledger.times_s)
    outflow = maximum(ledger.acked, ledger.delivered - ledger.redelivered)
    traffic = maximum(ledger.published, outflow)
    rates = maximum(np.diff(traffic, axis=0), np.diff(ledger.acked, axis=0)) / spans_s[:, None]
    near = math.ceil(beat_s / np.median(spans_s)) + 2
    error: Floats = 2 * beat_s * maximum(rates[:near].max(axis=0), rates[-near:].max(axis=0))
    return np.where(error > 0, error + 2, 0)


def _count_overdue_messages(ledger: Ledger) -> Floats:
    """Count the expired messages of queues that deliver nothing, from their depth alone (Little's law)."""
    ttl_s = maximum(ledger.get_setting("ttl_s"), 1)
    totals = np.zeros_like(ledger.ready)
    times_s = ledger.times_s
    is_unread = ledger.is_known & (ledger.delivered[-1] == 0) & ledger.ready.any(axis=0)
    for column in np.flatnonzero(is_unread & np.isfinite(ttl_s)).tolist():
        waited = np.cumsum(ledger.ready[:, column] * np.diff(times_s, prepend=times_s[0])) / ttl_s[column]
        overdue = np.floor(np.interp(times_s - ttl_s[column], times_s, waited))
        removed = ledger.removed[:, column]
        steps = np.diff(removed, prepend=removed[0])
        removals = maximum(steps, 0)
        falls = np.cumsum(removals)
        totals[:, column] = maximum(overdue, falls * (ledger.published[-1, column] == 0))
    return totals


def _count_laps(ledger: Ledger) -> Floats:
    """Count the redeliveries that weren't acked. After a failover or a restart, a whole backlog is redelivered once."""
    unacked = np.diff(ledger.delivered - ledger.acked, axis=0)
    laps: Floats = np.clip(unacked, 0, np.diff(ledger.redelivered, axis=0)).sum(axis=0)
    return laps


def _count_least_laps(ledger: Ledger) -> Floats:
    """Return the redeliveries that each lost message must show. A slow loop may have begun before the period."""
    laps: Floats = 0.7 * minimum(ledger.get_setting("delivery_limit"), 3)
    return laps


def _is_steady(totals: Floats) -> Flags:
    steady: Flags = totals[-1] >= _STEADY_STEPS * maximum(np.diff(totals, axis=0).max(axis=0), 1)
    return steady


def _match_failure(ledger: Ledger, reason: Reason, totals: Floats) -> tuple[Flags, Flags]:
    """Return masks of the queues for which a reason is possible, and for which it is the best explanation."""
    limit = ledger.get_setting("delivery_limit")
    is_uncounted = ~ledger.is_known & (ledger.consumers > 0)
    is_consumed = (ledger.delivered[-1] > 0) | ledger.unacked.any(axis=0) | is_uncounted
    laps = _count_laps(ledger)
    is_over_limit = laps / maximum(totals[-1], 1) >= 0.7 * maximum(limit, 1)
    if reason is Reason.REJECTED:
        return is_consumed & ~(is_over_limit & (totals[-1] > 0)), ~is_over_limit
    is_redelivering = laps >= _count_least_laps(ledger)
    return np.isfinite(limit) & is_consumed & (is_redelivering | is_uncounted), is_over_limit


def _match_limit(ledger: Ledger, reason: Reason, totals: Floats) -> tuple[Flags, Flags]:
    """Like `_match_failure`, for the messages that leave without a delivery."""
    most_ready = ledger.ready.max(axis=0)
    most_offered = most_ready + np.diff(ledger.published, axis=0).max(axis=0)
    max_length = ledger.get_setting("max_length")
    has_ttl = np.isfinite(ledger.get_setting("ttl_s"))
    has_deliveries = ledger.delivered[-1] > 0
    is_active = (most_offered > 0) | has_deliveries | (ledger.consumers > 0)
    is_full = most_ready >= 0.9 * max_length
    is_flooded = most_offered >= 0.9 * max_length
    may_overflow = is_flooded | (ledger.get_setting("has_byte_limit") > 0)
    # A consumer without deliveries or a backlog may be one that RabbitMQ doesn't count, such as a local shovel.
    is_observed = has_deliveries | (most_ready > 0) | (ledger.consumers == 0)
    if reason is Reason.MAXLEN:
        steps = np.diff(totals, axis=0)
        # Each message that overflows is replaced by a new one, unlike in a purge.
        drained_level = ledger.ready[:-1] - steps / 2
        is_drained = ledger.ready[1:] < drained_level
        is_replaced = (steps * is_drained).sum(axis=0) < totals[-1] / 2
        drops = is_active & may_overflow & (ledger.get_setting("rejects_when_full") == 0)
        return drops, is_observed & is_replaced & np.where(has_ttl, is_full, is_flooded)
    has_own_ttl = _is_steady(totals) & ~may_overflow
    return is_active & (has_ttl | ~is_flooded), is_observed & ~is_full & (has_ttl | has_own_ttl)
