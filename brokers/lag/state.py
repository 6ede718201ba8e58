"""How a queue's consumers keep up, named tick by tick from what its figures did over the last ticks. Pure.

RabbitMQ's figures move in beats of 5 s that are out of phase: a queue tells its depth, each channel its counters, and
3.10's management API adds a beat of its own [measured: steady traffic reads as 50, 0, 100, 50 a tick]. So one tick in
which nothing was acknowledged says little. A state is named when either two such ticks follow each other, or one does
and the queue's depth, which another process tells, says the same. What a queue did before is its own measure: a
consumer that acknowledges once a minute is not stalled between two of its acknowledgements, and a backlog that comes
and goes in bursts does not fall behind with each of them. There is no threshold for a person to set.

`step` takes what is remembered of all queues, and a tick, and returns what is remembered after it and the states. What
is remembered is rebuilt by taking the last frames of the log through it, so a restart loses little.
"""

from __future__ import annotations

from enum import IntEnum

import numpy as np

from brokers.lag.queue_trends import (
    COUNTERS,
    FORGET_MS,
    METRICS,
    Flags,
    Floats,
    QueueChanges,
    QueueTick,
    QueueTrends,
    follow,
    habit,
    remember,
)
from brokers.series.rates import HOLDS_LONGEST_MS, HOLDS_MS, HOLDS_READINGS

__all__ = ["FORGET_MS", "METRICS", "ConsumerState", "QueueTick", "QueueTrends", "step"]


class ConsumerState(IntEnum):
    """The states as they are stored: the worse the higher."""

    IDLE = 0
    OK = 1
    FALLING_BEHIND = 2
    STARVED = 3
    STALLED = 4
    STOPPED = 5


# Held no longer than this, messages wait for the way there and back rather than for work: of a consumer with a prefetch
# of one or two, and of one with a few more. With more than FEW the way hardly limits it.
ROUND_TRIP_S, SHORT_S, FEW = 0.2, 0.1, 20
# Messages wait for at least so long where consumers are starved.
WORTH_S = 1.0
# What fell, rose, or was fetched lately still is; by depth alone a queue falls behind that has only grown for so long.
SEEN_MS, GROWS_MS = 60_000, 180_000


def step(memory: QueueTrends, tick: QueueTick) -> tuple[QueueTrends, Floats]:
    """Take one tick in; return what is remembered from now on, and a ConsumerState a queue, NaN for *unknown*.

    A tick that comes after a long gap begins anew.
    """
    with np.errstate(invalid="ignore", divide="ignore", over="ignore"):
        m, now = follow(memory, tick)
        named = _named(m, now)
        remember(m, now, named)
    span_ms = tick.at_ms - memory.at_ms if memory.at_ms else 0
    return QueueTrends(tick.at_ms, tick.slots, m, span_ms), np.where(now.has_figures, named, np.nan)


def _named(m: dict[str, Floats], now: QueueChanges) -> Floats:
    """Name each queue's state; the later a line stands, the more it counts. What nothing proves is unknown."""
    before = m["state"]
    named = np.full(len(now.tick.slots), np.nan)
    named[_well(m, now)] = ConsumerState.OK
    named[_idle(m, now)] = ConsumerState.IDLE
    named[_behind(m, now, before)] = ConsumerState.FALLING_BEHIND
    named[_starved(m, now, before)] = ConsumerState.STARVED
    named[_stalled(m, now, before)] = ConsumerState.STALLED
    return np.where(_alone(now), _without_consumers(m, now), named)


def _well(m: dict[str, Floats], now: QueueChanges) -> Flags:
    """Tell where messages leave, or none waits.

    That messages left holds as long as the rates do: until the next reading of the counters is overdue.
    """
    at_ms = now.tick.at_ms
    current = at_ms - m["told_ms"] <= np.clip(HOLDS_READINGS * m["apart_ms"], HOLDS_MS, HOLDS_LONGEST_MS)
    leave = (current | now.counted) & (at_ms - m["left_ms"] <= HOLDS_LONGEST_MS) & ~now.blind
    expires = now.tick.expires if now.tick.expires is not None else np.zeros(len(now.tick.slots), dtype=np.bool_)
    falls = (at_ms - m["fell_ms"] <= SEEN_MS) & ~expires
    nothing_waits = (now.ready == 0) & (now.unacked <= now.consumers)
    well: Flags = now.has_figures & (leave | falls | nothing_waits | now.tick.streams)
    return well


def _alone(now: QueueChanges) -> Flags:
    """Tell where messages wait, and nobody was subscribed when consumers were read last."""
    alone: Flags = now.has_figures & (now.consumers == 0) & (now.ready > 0) & ~now.tick.streams
    return alone


def _without_consumers(m: dict[str, Floats], now: QueueChanges) -> Floats:
    """Name the state of queues that nobody is subscribed to: stopped, unless somebody fetches messages, or comes, takes
    what there is and leaves again, as a job does."""
    tick, at_ms = now.tick, now.tick.at_ms
    alone = _alone(now)
    fetched = ((m["fetches"] >= 2) & (m["silent"] < 2)) | (at_ms - m["job_ms"] <= SEEN_MS)
    # Half of it is gone: by a consumer that came since, or because its time was up. The next counters tell.
    emptied = alone & (now.level <= m["most"] / 2) & (m["most"] - now.level >= FEW)
    m["emptied_ms"] = np.where(emptied, at_ms, m["emptied_ms"])
    m["most"] = np.where(alone & ~emptied, np.fmax(m["most"], now.level), now.level)
    open_ = (at_ms - m["emptied_ms"] <= SEEN_MS) & ~(now.counted | (m["told_ms"] > m["emptied_ms"]))
    named = np.where(open_, np.nan, float(ConsumerState.STOPPED))
    if tick.undefined is not None:
        named[tick.undefined] = np.nan
    named[fetched] = ConsumerState.OK
    named[tick.letters | tick.waits] = ConsumerState.IDLE
    return named


def _idle(m: dict[str, Floats], now: QueueChanges) -> Flags:
    empty = now.has_figures & (now.level == 0)
    uncounted = np.isnan(m["told_ms"])
    # Whether counters stand still, or were only read twice within one of their beats.
    little = (np.nan_to_num(m["last_in"]) <= 0.75 * np.nan_to_num(m["in_pace"])) & (
        np.nan_to_num(m["last_out"]) <= 0.75 * np.nan_to_num(m["out_pace"])
    )
    # Two readings within one beat of the broker are one rest more than there was.
    needed = np.maximum(2, np.where(habit(m, "rest") > 0, 1.5 * habit(m, "rest") + 1, 0))
    rests = (m["quiet"] >= needed) | ((m["quiet"] >= 1) & little & (m["streak"] >= 4) & (habit(m, "rest") < 1))
    # Between two readings of counters, be they read seldom or this one missing, what stood still is taken to do so.
    stays = (m["state"] == ConsumerState.IDLE) & ((m["quiet"] > 0) | (~now.counted & ~uncounted))
    never = np.all([now.tick.figures.get(name, uncounted * np.nan) == 0 for name in COUNTERS[:2]], axis=0)
    first = (np.isnan(now.grew) & (now.consumers == 0)) | never
    # What is held back is for nobody to consume yet.
    later = now.has_figures & (now.ready == 0) & (now.unacked == 0) & (now.held_back > 0)
    idle: Flags = later | (empty & (rests | stays | first | (uncounted & (now.consumers == 0))))
    return idle


def _behind(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    flows = now.has_figures & ((now.consumers > 0) | (m["fetches"] > 1) | now.tick.streams)
    # What grows in the consumers' hands alone is sooner a burst than what they have no hands for.
    rise = (m["high"] - m["low"]) / np.where(now.ready > 0, 1.0, 4.0)
    begins = (
        (m["rising"] > 0)
        & (m["ups"] >= 2)
        & (rise > now.noise)
        & (rise > 1.5 * habit(m, "swing"))
        & now.waiting
        & ~(m["in_pace"] <= m["out_pace"])
    )
    falls = now.grew < 0
    much = -now.grew > np.maximum(2 * now.noise, 0.5 * np.nan_to_num(m["climb"]))
    ends = (m["downs"] >= 2) | (falls & much) | (m["since_high"] >= 3) | ~(now.waiting | now.tick.streams)
    was_behind = (before == ConsumerState.FALLING_BEHIND) | (before >= ConsumerState.STARVED)
    behind: Flags = flows & (begins | (was_behind & ~ends & (m["rising"] > 0) & (m["ups"] > 0)))
    # Where consumers are not counted the depth alone tells: it has done nothing but grow for so long.
    grows_ms = now.tick.at_ms - np.fmax(m["begun_ms"], m["fell_ms"])
    only = (grows_ms >= GROWS_MS) & (now.tick.at_ms - m["rose_ms"] <= SEEN_MS) & (now.consumers > 0) & (now.ready > 0)
    return np.where(now.blind, only, behind)


def _starved(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    each = now.unacked / now.consumers
    held_s = now.unacked / m["rate"]
    calm_s = now.unacked / np.maximum(m["rate"], m["out_pace"])
    few = each <= 2
    short = np.where(few, held_s <= ROUND_TRIP_S, (held_s <= SHORT_S) & (each <= FEW) & (now.grew >= 0))
    # What chance brings together is worked off at once, whatever the prefetch.
    waits = now.ready >= WORTH_S * m["rate"]
    begins = (m["full"] >= 1) & (m["rate"] > 0) & short & waits & ((m["full"] >= 2) | (now.grew >= 0))
    limit = 2 * np.where(few, ROUND_TRIP_S, SHORT_S)
    stays = (before == ConsumerState.STARVED) & (m["unfilled"] < 2) & (now.consumers > 0) & ~(calm_s > limit)
    starved: Flags = now.attended & ~now.tick.streams & ~now.blind & (begins | stays)
    return starved


def _stalled(m: dict[str, Floats], now: QueueChanges, before: Floats) -> Flags:
    able = now.attended & ~now.tick.streams & ~now.blind
    span_s = now.span_s
    entered = np.nan_to_num(now.in_before) * span_s
    # Where fewer are published than before; none at all may be a channel that has not told yet.
    entered = np.where(now.counted & (now.entered > 0), np.minimum(entered, now.entered), entered)
    left = np.nan_to_num(m["out_pace"]) * span_s
    # The depth, told by another process, says that nothing left either; of what enters one reading tells too little.
    stands = (m["streak"] >= 2) & (left >= 3) & (now.grew >= entered - 0.5 * left)
    # Nobody has ever acknowledged anything: the same messages are held, or all that enters is.
    frozen = (now.delivered == 0) & (now.unacked == m["unacked"]) & (now.unacked > 0) & (now.ready > 0)
    never = np.isnan(m["out_pace"]) & (frozen | ((entered >= 3) & (now.grew >= 0.8 * entered)))
    short = habit(m, "pause") <= 1
    begins = (m["silent"] >= np.maximum(2, 1.5 * habit(m, "pause"))) | ((m["silent"] >= 1) & short & (stands | never))
    stays = (before == ConsumerState.STALLED) & (m["silent"] > 0)
    stalled: Flags = able & now.waiting & (begins | stays)
    return stalled
