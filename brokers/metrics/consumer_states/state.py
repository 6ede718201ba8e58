"""Classifies how well each queue's consumers are keeping up, based on recent trends.

Each queue is compared with its own history, so there are no thresholds to configure. For example, a consumer that
always acks once a minute is not reported as stalled. A state shows within a few polls, but is *tentative*, and not yet
a problem, until it has outlasted what a restart, a first job or a burst would explain.

One poll without acks is not enough to report a problem, unless the queue depth confirms it. RabbitMQ updates its
statistics only every 5 s, so even a steady rate of 50 messages per second can show up as 50, 0, 100, 50.
"""

from enum import IntEnum

import numpy as np

from brokers.core.arrays import Flags, Floats, fmax, maximum, minimum
from brokers.metrics.consumer_states.pace import PaceVerdict, keep_missing_queues, select_pace_columns, update_paces
from brokers.metrics.consumer_states.queue_trends import (
    COUNTERS,
    QueueChanges,
    QueuePoll,
    QueueTrends,
    get_typical_peak,
    save_poll_values,
    update_trends,
)
from brokers.metrics.series.codec import Table
from brokers.metrics.series.rates import HOLDS_LONGEST_MS, HOLDS_MS, HOLDS_READINGS


class ConsumerState(IntEnum):
    """How well a queue's consumers are keeping up.

    Higher values are worse. The numbers are stored in snapshots, so don't change them.
    """

    IDLE = 0
    OK = 1
    FALLING_BEHIND = 2
    STARVED = 3
    STALLED = 4
    STOPPED = 5


# Messages held no longer than this are limited by the network round trip rather than by processing. The first limit is
# for a prefetch of one or two, and the second for up to FEW. Above FEW, the round trip hardly matters.
ROUND_TRIP_S, SHORT_S, FEW = 0.2, 0.1, 20
# Consumers count as starved only if the backlog is at least this many seconds of work.
WORTH_S = 1.0
# How long a fall or rise counts as recent, and how long a backlog must grow if only its depth is known.
SEEN_MS, GROWS_MS = 60_000, 180_000


def update_consumer_states(memory: QueueTrends, poll: QueuePoll) -> tuple[QueueTrends, Floats]:
    """Return the updated queue trends and each queue's `ConsumerState` after a new poll.

    An unknown state is NaN. The trends are reset if there was a long gap since the previous poll. The paces in
    `memory` are updated in place.
    """
    with np.errstate(invalid="ignore", divide="ignore", over="ignore"):
        m, now = update_trends(memory, poll)
        paces = select_pace_columns(memory.paces, poll.slots)
        named, tentative = _classify_queues(m, now, update_paces(paces, m, now))
        m["tentative"] = tentative.astype(np.float64)
        save_poll_values(m, now, named)
    span_ms = poll.at_ms - memory.at_ms if memory.at_ms else 0
    trends = QueueTrends(
        poll.at_ms, poll.slots, m, span_ms, keep_missing_queues(memory.paces, Table(poll.slots, paces), poll.at_ms)
    )
    return trends, np.where(now.has_figures, named, np.nan)


def _classify_queues(m: dict[str, Floats], now: QueueChanges, pace: PaceVerdict) -> tuple[Floats, Flags]:
    """Return each queue's consumer state (NaN if it is unknown), and whether the state is tentative."""
    before, poll = m["state"], now.tick
    alone = _find_queues_without_consumers(now)
    named = np.full(len(poll.slots), np.nan)
    named[_find_healthy_queues(m, now) | (pace.may_be_busy & (now.unacked > 0) & ~now.blind)] = ConsumerState.OK
    named[_find_idle_queues(m, now)] = ConsumerState.IDLE
    named[_find_queues_falling_behind(m, now, before) & ~pace.may_grow] = ConsumerState.FALLING_BEHIND
    named[_find_prefetch_limited_queues(m, now, before)] = ConsumerState.STARVED
    named[_find_stalled_queues(m, now, before) & ~pace.may_be_busy] = ConsumerState.STALLED
    named = np.where(alone, _classify_queues_without_consumers(m, now, pace), named)

    is_open = alone & np.isnan(named)
    # If the outflow isn't counted, an offline client and a slow one look the same, so the consumer count decides.
    growing = pace.growing & ~(now.blind & alone) & ~(poll.streams & (now.consumers == 0))
    stalled = pace.stalled & ~poll.streams
    abandoned = pace.abandoned & ~(poll.streams | poll.dead_letters | poll.waits | is_open)
    named[growing & (named != ConsumerState.STARVED)] = ConsumerState.FALLING_BEHIND
    named[stalled] = ConsumerState.STALLED
    named[abandoned] = ConsumerState.STOPPED
    named[(pace.parked & ~poll.streams) | (alone & (poll.dead_letters | poll.waits))] = ConsumerState.IDLE
    if poll.worker_delays is not None:
        named[poll.worker_delays & (now.consumers > 0)] = ConsumerState.IDLE
    is_trouble = is_open | (named >= ConsumerState.FALLING_BEHIND)
    return named, is_trouble & ~(growing | stalled | abandoned)


def _find_healthy_queues(m: dict[str, Floats], now: QueueChanges) -> Flags:
    """Return a mask of the queues that are being consumed or have no waiting messages.

    A queue that was consumed in a recent poll also qualifies, because not every poll fetches the ack counters.
    """
    at_ms = now.tick.at_ms
    current = at_ms - m["told_ms"] <= np.clip(HOLDS_READINGS * m["apart_ms"], HOLDS_MS, HOLDS_LONGEST_MS)
    leave = (current | now.counted) & (at_ms - m["left_ms"] <= HOLDS_LONGEST_MS) & ~now.blind
    expires = now.tick.expires if now.tick.expires is not None else np.zeros(len(now.tick.slots), dtype=np.bool_)
    falls = (at_ms - m["fell_ms"] <= SEEN_MS) & ~expires
    nothing_waits = (now.ready == 0) & (now.unacked <= now.consumers)
    well: Flags = now.has_figures & (leave | falls | nothing_waits | now.tick.streams)
    return well


def _find_queues_without_consumers(now: QueueChanges) -> Flags:
    alone: Flags = now.has_figures & (now.consumers == 0) & (now.ready > 0) & ~now.tick.streams
    return alone


def _classify_queues_without_consumers(m: dict[str, Floats], now: QueueChanges, pace: PaceVerdict) -> Floats:
    """Return the consumer states of queues that have no consumers.

    Such a queue is normally `STOPPED`. It is `OK` if a client has fetched a message, or the next poll or batch is not
    due yet.
    """
    poll, at_ms = now.tick, now.tick.at_ms
    alone = _find_queues_without_consumers(now)
    # Half the backlog is gone, through a new consumer or through expiry. The next counter reading will show which.
    emptied = alone & (now.level <= m["most"] / 2) & (m["most"] - now.level >= FEW)
    m["emptied_ms"] = np.where(emptied, at_ms, m["emptied_ms"])
    m["most"] = np.where(alone & ~emptied, fmax(m["most"], now.level), now.level)
    open_ = (at_ms - m["emptied_ms"] <= SEEN_MS) & ~(now.counted | (m["told_ms"] > m["emptied_ms"]))
    named = np.where(open_, np.nan, float(ConsumerState.STOPPED))
    if poll.undefined is not None:
        named[poll.undefined] = np.nan
    named[pace.may_be_away | (now.unacked > 0)] = ConsumerState.OK
    return named


def _find_idle_queues(m: dict[str, Floats], now: QueueChanges) -> Flags:
    empty = now.has_figures & (now.level == 0)
    uncounted = np.isnan(m["told_ms"])
    # Distinguish idle counters from two readings within one statistics interval.
    little = (np.nan_to_num(m["last_in"]) <= 0.75 * np.nan_to_num(m["in_pace"])) & (
        np.nan_to_num(m["last_out"]) <= 0.75 * np.nan_to_num(m["out_pace"])
    )
    # Two readings within one statistics interval add one spurious idle poll.
    typical_rest = get_typical_peak(m, "rest")
    needed = np.where(typical_rest > 0, 1.5 * typical_rest + 1, 0)
    needed = maximum(2, needed)
    rests = (m["quiet"] >= needed) | ((m["quiet"] >= 1) & little & (m["streak"] >= 4) & (typical_rest < 1))
    # An idle queue is assumed to stay idle until its counters are read again.
    stays = (m["state"] == ConsumerState.IDLE) & ((m["quiet"] > 0) | (~now.counted & ~uncounted))
    never = np.all([now.tick.figures.get(name, uncounted * np.nan) == 0 for name in COUNTERS[:2]], axis=0)
    first = (np.isnan(now.grew) & (now.consumers == 0)) | never
    # Held-back messages can't be consumed yet.
    later = now.has_figures & (now.ready == 0) & (now.unacked == 0) & (now.held_back > 0)
    idle: Flags = later | (empty & (rests | stays | first | (uncounted & (now.consumers == 0))))
    return idle


def _find_queues_falling_behind(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    flows = now.has_figures & ((now.consumers > 0) | (m["fetches"] > 1) | now.tick.streams)
    # Growth in unacked messages alone is more likely a burst than a lack of capacity.
    damping = np.where(now.ready > 0, 1.0, 4.0)
    rise = (m["high"] - m["low"]) / damping
    begins = (
        (m["rising"] > 0)
        & (m["ups"] >= 2)
        & (rise > now.noise)
        & (rise > 1.5 * get_typical_peak(m, "swing"))
        & now.waiting
        & ~(m["in_pace"] <= m["out_pace"])
    )
    falls = now.grew < 0
    climb = np.nan_to_num(m["climb"])
    large_fall = maximum(2 * now.noise, 0.5 * climb)
    much = -now.grew > large_fall
    ends = (m["downs"] >= 2) | (falls & much) | (m["since_high"] >= 3) | ~(now.waiting | now.tick.streams)
    was_behind = (before == ConsumerState.FALLING_BEHIND) | (before >= ConsumerState.STARVED)
    behind: Flags = flows & (begins | (was_behind & ~ends & (m["rising"] > 0) & (m["ups"] > 0)))
    # If the outflow is not counted, require the depth to have grown continuously for a while.
    grows_ms = now.tick.at_ms - fmax(m["begun_ms"], m["fell_ms"])
    only = (grows_ms >= GROWS_MS) & (now.tick.at_ms - m["rose_ms"] <= SEEN_MS) & (now.consumers > 0) & (now.ready > 0)
    return np.where(now.blind, only, behind)


def _find_prefetch_limited_queues(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    each = now.unacked / now.consumers
    held_s = now.unacked / m["rate"]
    calm_s = now.unacked / maximum(m["rate"], m["out_pace"])
    few = each <= 2
    short = np.where(few, held_s <= ROUND_TRIP_S, (held_s <= SHORT_S) & (each <= FEW) & (now.grew >= 0))
    # A small random backlog clears quickly with any prefetch count.
    waits = now.ready >= WORTH_S * m["rate"]
    begins = (m["full"] >= 1) & (m["rate"] > 0) & short & waits & ((m["full"] >= 2) | (now.grew >= 0))
    limit = 2 * np.where(few, ROUND_TRIP_S, SHORT_S)
    stays = (before == ConsumerState.STARVED) & (m["unfilled"] < 2) & (now.consumers > 0) & ~(calm_s > limit)
    starved: Flags = now.attended & ~now.tick.streams & ~now.blind & (begins | stays)
    return starved


def _find_stalled_queues(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    able = now.attended & ~now.tick.streams & ~now.blind
    span_s = now.span_s
    entered = np.nan_to_num(now.in_before) * span_s
    # Use the current inflow if it is lower. Zero is ignored, because a channel may not have reported yet.
    entered = np.where(now.counted & (now.entered > 0), minimum(entered, now.entered), entered)
    left = np.nan_to_num(m["out_pace"]) * span_s
    # The depth independently confirms that nothing left. This requires more than one reading of the inflow.
    stands = (m["streak"] >= 2) & (left >= 3) & (now.grew >= entered - 0.5 * left)
    # No message was ever acked: consumers hold the same messages, or everything that arrives accumulates.
    frozen = (now.delivered == 0) & (now.unacked == m["unacked"]) & (now.unacked > 0) & (now.ready > 0)
    never = np.isnan(m["out_pace"]) & (frozen | ((entered >= 3) & (now.grew >= 0.8 * entered)))
    begins = (m["silent"] >= 2) | ((m["silent"] >= 1) & (stands | never))
    stays = (before == ConsumerState.STALLED) & (m["silent"] > 0)
    stalled: Flags = able & now.waiting & (begins | stays)
    return stalled
