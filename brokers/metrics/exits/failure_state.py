"""Decides whether a queue's work is failing, looping or expiring.

A state needs more evidence to begin than to continue, so that it doesn't flap.
"""

from enum import IntEnum

import numpy as np

from brokers.core.arrays import Flags, Floats, maximum, minimum
from brokers.metrics.exits.counts import SPAN_S, ExitCounts, count_exits
from brokers.metrics.exits.ledger import Ledger, Starts, compute_increase, find_last, pick


class FailureState(IntEnum):
    """Whether a queue's messages are being processed successfully. The numbers are stored, so don't change them."""

    NONE = 0
    EXPIRING = 1
    REDELIVERY_LOOP = 2
    FAILING = 3


# The shares of a queue's messages at which a state begins, and down to which it continues.
_FAILED, _STILL_FAILED = 0.1, 0.075
_RETRIED, _STILL_RETRIED = 0.5, 0.35
_REQUEUED, _STILL_REQUEUED = 0.15, 0.05
# A loop is judged over at least this long, and over at least this many readings with redeliveries.
_LOOP_S, _LOOP_STEPS = 60, 4
# A restart returns each unacked message once. A loop returns them at least this often.
_LAPS = 3
# Warren's own reads can reach the counters this long after they were recorded.
_OWN_READ_S = 15


def is_significant(count: Floats | float, total: Floats | float) -> Flags:
    """Return whether `count` exceeds a tenth of `total` by two standard deviations. That takes a count of 5."""
    significant: Flags = count - 2 * np.sqrt(count) >= _FAILED * maximum(total, 1)
    return significant


def classify_failures(ledger: Ledger, before: Floats, own_read_s: Floats) -> tuple[Floats, Floats]:
    """Return each queue's `FailureState` and failure ratio, or NaN if unknown.

    `before` holds the previous states, and `own_read_s` the Unix time when Warren last read each queue's messages.
    """
    counts = count_exits(ledger)
    own_read_s = own_read_s + _OWN_READ_S
    is_worked = ledger.get_setting("is_work_queue") > 0
    is_archive = np.array([own.detail.is_dead_letter_queue for own in ledger.settings], dtype=np.bool_)
    was_failing = before == FailureState.FAILING
    state = np.zeros(len(before))
    state[_find_expiring(ledger, counts, before == FailureState.EXPIRING) & ~is_archive] = FailureState.EXPIRING
    state[_find_loops(ledger, before == FailureState.REDELIVERY_LOOP, own_read_s)] = FailureState.REDELIVERY_LOOP
    failing = _find_failing(ledger, counts, was_failing, own_read_s) | _find_retry_cycles(ledger, counts, was_failing)
    state[failing] = FailureState.FAILING
    # Dead letters arrive uncounted, so the requeues of a scan look like rejections. A scan is also a consumer.
    is_only_scanned = (own_read_s > ledger.times_s[counts.start]) & (counts.acked == 0)
    is_worked &= ~is_archive | ((ledger.consumers > 0) & ~is_only_scanned)
    state[~is_worked] = FailureState.NONE
    # Restarts and peeks requeue messages, and some queues expire them by design, so neither counts on its own.
    failed = counts.failed + counts.retried
    failed += counts.requeued * (state == FailureState.REDELIVERY_LOOP)
    failed += counts.expired * (state == FailureState.EXPIRING)
    attempts = maximum(failed + counts.acked, 1)
    ratio = np.round(is_worked * failed / attempts, 3)
    # Missing counters are no evidence of a recovery, so a state lasts as long as its evidence is in the ledger.
    has_evidence = (before > 0) & (ledger.delivered[-1] + ledger.removed[-1] > 0)
    return np.where(ledger.is_known, state, np.where(has_evidence, before, np.nan)), np.where(
        ledger.is_known, ratio, np.nan
    )


def _find_failing(ledger: Ledger, counts: ExitCounts, was_failing: Flags, own_read_s: Floats) -> Flags:
    start, failed = counts.start, counts.failed
    first_deliveries = compute_increase(ledger.delivered - ledger.redelivered, start)
    total = maximum(failed + counts.acked, first_deliveries - counts.retried)
    # When Warren moves messages to an error queue, it acks and republishes them just as a library does.
    was_read_by_warren = own_read_s > ledger.times_s[start]
    by_consumers = failed - counts.moved * was_read_by_warren
    all_fail = (counts.acked == 0) & (by_consumers >= maximum(3, 0.75 * total))
    begins = (is_significant(by_consumers, total) | all_fail) & ledger.is_sustained(
        ledger.returned + ledger.moved, start
    )
    # Late statistics can hide rejections in the sampling error, but only acks show that the failures have ended.
    not_redelivered = compute_increase(ledger.returned - ledger.redelivered, start)
    at_most = maximum(failed, not_redelivered - counts.retried)
    failing: Flags = begins | (was_failing & (at_most > 0) & (at_most >= _STILL_FAILED * total))
    return failing


def _find_retry_cycles(ledger: Ledger, counts: ExitCounts, was_failing: Flags) -> Flags:
    """Find the queues whose retries don't succeed: most attempts fail, or messages stay in the retry queue."""
    start, retried = counts.start, counts.retried
    total = retried + counts.acked + counts.failed
    mostly = (retried - 2 * np.sqrt(retried) >= _RETRIED * total) & (retried > 0)
    only = (counts.acked == 0) & is_significant(retried, total)
    # If retries succeed, the retry queue levels off after a few delays, unless the traffic is growing too.
    middle = (start + len(ledger.times_s) - 1) // 2
    first, second, last = pick(ledger.retrying, start), pick(ledger.retrying, middle), ledger.retrying[-1]
    rises = ledger.select_since(np.diff(ledger.retrying, axis=0), start)
    piles_up = (second - first >= 3) & (last - second >= maximum(3, (second - first) / 2)) & (rises.min(axis=0) >= -1)
    piles_up &= (counts.span_s >= 3 * ledger.retry_delay_s) & is_significant(retried, total)
    piles_up &= compute_increase(ledger.acked, middle) <= 0.6 * compute_increase(ledger.acked, start)
    begins = (mostly | only | piles_up | _find_constant_retries(ledger, counts)) & ledger.is_sustained(
        ledger.returned + ledger.republished, start
    )
    is_piled_up = ledger.retrying[-3:].max(axis=0) >= maximum(1, 0.8 * ledger.retrying.max(axis=0))
    continues = was_failing & (retried > 0) & ((retried >= _STILL_RETRIED * total) | is_piled_up)
    cycling: Flags = begins | continues
    return cycling


def _find_constant_retries(ledger: Ledger, counts: ExitCounts) -> Flags:
    """Find the queues whose retry queue holds the same number of messages for ten delays, while the traffic varies.

    If each retry were a new message, that number would vary with the traffic.
    """
    depth, delay_s = ledger.retrying[-1], maximum(ledger.retry_delay_s, 0.1)
    constant_s = ledger.times_s[-1] - ledger.times_s[find_last(ledger.retrying != depth)]
    found: Flags = (depth > 0) & (constant_s >= maximum(SPAN_S, 10 * delay_s))
    found &= counts.retried >= 0.8 * depth * counts.span_s / delay_s
    if not found.any() or len(ledger.times_s) < 10:
        return np.zeros(len(depth), dtype=np.bool_)
    spans_s = np.diff(ledger.times_s)[:, None]
    arrivals = np.rint(np.diff(ledger.published, axis=0) / spans_s * np.median(spans_s))
    changes = abs(np.diff(arrivals, axis=0))
    noise = np.sqrt(arrivals.mean(axis=0)) / 2
    least_change = maximum(2, noise)
    found &= np.median(changes, axis=0) >= least_change
    return found


def find_loop_start(ledger: Ledger) -> Starts:
    """Return the start of the period over which a redelivery loop is judged."""
    return ledger.find_start(_LOOP_S, np.cumsum(_flag_redeliveries(ledger), axis=0, dtype=np.float64), _LOOP_STEPS)


def _flag_redeliveries(ledger: Ledger) -> Flags:
    return np.diff(ledger.redelivered, axis=0, prepend=0) > 0


def _find_loops(ledger: Ledger, was_looping: Flags, own_read_s: Floats) -> Flags:
    start, flags = find_loop_start(ledger), _flag_redeliveries(ledger)
    counts = count_exits(ledger, start)
    attempts = counts.requeued + counts.acked + counts.failed + counts.retried
    share = counts.requeued / maximum(attempts, 1)
    returns = ledger.select_since(np.diff(ledger.returned, axis=0), start) > 0
    steps = compute_increase(np.cumsum(flags, axis=0, dtype=np.float64), start)
    # A crashing consumer is often restarted after ever longer pauses.
    last = find_last(flags)
    silent_s, active_s = ledger.times_s[-1] - ledger.times_s[last], ledger.times_s[last] - ledger.times_s[start]
    is_blocked = counts.acked <= 0.1 * counts.requeued
    is_current = silent_s <= maximum(_LOOP_S, 1.5 * active_s * is_blocked)
    is_constant = (returns.sum(axis=0) >= 0.8 * (len(returns) - start)) & (counts.requeued >= 10)
    redeliveries = minimum(ledger.returned[-1], ledger.redelivered[-1])
    most_unacked = maximum(ledger.unacked.max(axis=0), 1)
    laps = redeliveries / most_unacked
    # A looping message never leaves, so the queue is never empty.
    is_empty = ledger.select_since(ledger.total, start + 1, 1.0) == 0
    begins = (share >= _REQUEUED) & (steps >= _LOOP_STEPS) & (laps >= _LAPS) & (is_blocked | is_constant)
    begins &= ~is_empty.any(axis=0) & flags[-1] & (own_read_s <= ledger.times_s[start])
    looping: Flags = begins | (was_looping & is_current & (share >= _STILL_REQUEUED) & ~is_empty[-2:].all(axis=0))
    return looping


def _find_expiring(ledger: Ledger, counts: ExitCounts, was_expiring: Flags) -> Flags:
    expired, total = counts.expired, counts.expired + counts.acked + counts.failed
    is_abandoned = (ledger.get_setting("is_temporary") > 0) & ~(ledger.consumers > 0)
    is_worked = (ledger.consumers > 0) | (ledger.acked[-1] > 0)
    # A consumer's restart must not count, so messages have to keep expiring for most of a minute.
    rises = np.diff(ledger.removed, axis=0) > 0
    lasted_s = (ledger.select_since(rises.astype(np.float64), counts.start) * np.diff(ledger.times_s)[:, None]).sum(0)
    begins = is_worked & is_significant(expired, total) & rises[-1] & (lasted_s >= 45) & (ledger.ready[-1] > 0)
    gone = expired + counts.other
    expiring: Flags = ~is_abandoned & (begins | (was_expiring & (gone > 0) & (gone >= _STILL_FAILED * total)))
    return expiring
