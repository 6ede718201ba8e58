"""Estimates each queue's surplus, defined as `depth - (published - acknowledged)`.

The surplus is the net traffic that the counters missed. It is tracked as a range, which narrows as more polls come in.
If a reported depth is inconsistent with the range, more traffic must have been missed, and the range is reset.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, fmin, maximum, minimum
from brokers.metrics.counters.statistics_interval import BEAT_MS, QueueCounters
from brokers.metrics.lag.counter_readings import Counted, compute_net_inflow_range
from brokers.metrics.lag.flow_state import FlowState

Mask = NDArray[np.bool_]

# The share of a correction that still counts against an opposite correction one reading later.
_FADES = 0.7
# A queue that loses this fraction of its messages between two readings is considered purged.
PURGED = 0.5


@dataclass(frozen=True, slots=True)
class _DepthMismatchRange:
    """Lower and upper bounds, from one poll, on how far each queue's depth is from `published - acknowledged`.

    - `least` and `most` are the bounds.
    - `chance` is an extra margin for random variation.
    - `below` and `above` are extra margins for rates that changed between polls.
    - `flowed` is the number of publishes and acks in the last statistics interval.
    - `leaked` marks the queues from which messages keep leaving without an ack.
    """

    least: Floats
    most: Floats
    chance: Floats
    below: Floats
    above: Floats
    flowed: Floats
    leaked: Mask

    @property
    def interquartile_range(self) -> tuple[Floats, Floats]:
        middle, quarter = (self.least + self.most) / 2.0, (self.most - self.least) / 4.0
        return middle - quarter, middle + quarter


@dataclass(frozen=True, slots=True)
class _DepthCorrection:
    """A correction to the estimated difference between each queue's depth and `published - acknowledged`.

    - `target` is the corrected difference.
    - `agrees` marks the queues whose reported depth is within the expected range.
    - `moves` marks the queues whose reported depth is outside that range but is accepted as correct.
    - `doubt` is 1 if the depth is lower than expected, and -1 if it is higher.
    - `fed` marks the queues that receive messages without any being counted as published.
    - `leaks` marks the queues from which messages keep leaving without an ack.
    """

    target: Floats
    agrees: Mask
    moves: Mask
    doubt: Floats
    fed: Mask
    leaks: Mask


def reconcile_counters_with_depth(
    state: FlowState,
    reading: QueueCounters,
    before_ms: int,
    recent: list[Counted],
    between: tuple[Floats, Floats],
    where: Mask,
) -> Mask:
    """Adjust each queue's estimated inflow and outflow to match the depth that the broker reports.

    `between` holds the lowest and highest values that `published - acknowledged` may have had since the counters were
    last fetched. Return a mask of the queues whose inflow turned out to be overestimated.
    """
    evidence = _estimate_mismatch_between_depth_and_counters(state, reading, recent, between)
    depth_before = maximum(state.published_minus_acked + state.surplus, 0.0)
    decision = _compute_depth_correction(state, reading, evidence, depth_before)
    _record_depth(state, reading, recent, np.where(where, decision.target, state.surplus), evidence.chance)
    _record_depth_mismatch(state, evidence, decision, where, was_extrapolated=np.isfinite(between[0]))
    state.readings = np.where(where, state.readings + 1.0, state.readings)
    was_within_bounds = decision.agrees & (decision.target <= state.high)
    _update_depth_mismatch_bounds(state, reading, evidence, decision, where)
    lost, extra = _apply_depth_correction(state, evidence, decision, where, was_within_bounds)
    track_unacked_after_purge(state, reading, before_ms, depth_before, lost)
    return extra < 0


def estimate_flow_from_depth(
    state: FlowState,
    reading: QueueCounters,
    before_ms: int,
    where: Mask,
    totals_before: tuple[Floats, Floats],
    depth_before: Floats,
) -> None:
    """Estimate inflow from the change in depth, for queues whose counters were not fetched in this poll.

    These estimates are temporary. They are replaced the next time the counters are fetched.
    """
    net = state.published_minus_acked
    rose = np.nan_to_num(reading.total - depth_before)
    came_in, went = state.published.total - totals_before[0], state.acked.total - totals_before[1]
    # Either fewer entered or more left: assume half of each.
    missing = came_in - went - rose
    short = 0.5 * np.clip(missing, 0.0, maximum(came_in, 0.0))
    fed = where & _find_queues_with_acks_but_no_publishes(state, reading, depth_before)
    uncounted = maximum(rose - came_in, 0.0)
    extra = state.extra + uncounted - short
    estimated = np.where(where, extra, state.extra)
    state.extra = np.where(fed, state.extra + (reading.total - net - state.surplus), estimated)
    state.surplus = np.where(where, reading.total - net, state.surplus)
    state.depth_is_newer = np.where(where & ~fed, 1.0, state.depth_is_newer)
    purged = maximum(missing, 0.0)
    track_unacked_after_purge(state, reading, before_ms, depth_before, np.where(where, purged, 0.0))


def _estimate_mismatch_between_depth_and_counters(
    state: FlowState, reading: QueueCounters, recent: list[Counted], between: tuple[Floats, Floats]
) -> _DepthMismatchRange:
    lowest, highest, flowed = compute_net_inflow_range(
        recent, reading, state.published_minus_acked, state.published_plus_acked
    )
    # The net count doesn't move in a straight line between readings. If nothing flowed, the depth is exact.
    rounding = np.where(flowed > 0, 0.5, 0.0)
    chance = np.sqrt(flowed) + rounding
    leaked = (state.moved_down > 2.0 + chance) & (state.moved_up < 1.0)
    strays = chance + maximum(flowed - (highest - lowest), 0.0) / 2.0

    def compute_margin(further: Floats) -> Floats:
        widened = maximum(strays, chance + further)
        return np.where(leaked, strays, widened)

    below, above = compute_margin(lowest - between[0]), compute_margin(between[1] - highest)
    return _DepthMismatchRange(reading.total - highest, reading.total - lowest, chance, below, above, flowed, leaked)


def _compute_depth_correction(
    state: FlowState, reading: QueueCounters, evidence: _DepthMismatchRange, depth: Floats
) -> _DepthCorrection:
    least, most, chance = evidence.least, evidence.most, evidence.chance
    surplus, low, high = state.surplus, state.low, state.high
    lower, upper = least - chance, most + chance
    from_, to = maximum(low, lower), minimum(high, upper)
    agrees = from_ <= to
    too_high = np.where(low > upper, low - upper, 0.0)
    off = np.where(high < lower, high - lower, too_high)
    doubt = np.sign(off)
    # The management API's counters may be older than the depth, so a higher depth may just not be counted yet.
    waits = (off < 0) & (state.published.total > 0) & (not reading.live)
    # A disagreement that a change of rate can explain must occur twice.
    is_large = np.abs(off) > np.where(off > 0, evidence.below, evidence.above) - chance
    moves = ~agrees & ((is_large & ~waits) | (doubt == state.doubt))
    # The further off the old surplus was, the closer to the middle the new one is placed.
    distance = np.where(off > 0, surplus - most, least - surplus)
    into = np.clip(distance, 0.0, (most - least) / 2.0)
    placed = np.where(off > 0, most - into, least + into)
    nearest = np.rint(placed)
    middle = np.rint((least + most) / 2.0)
    refined = np.clip(surplus, np.ceil(from_), maximum(np.floor(to), np.ceil(from_)))
    if_agreed = np.where(state.readings == 1, middle, refined)
    if_disagreed = np.where(moves, nearest, surplus)
    target = np.where(agrees, if_agreed, if_disagreed)
    # Only the depth shows what entered these queues, and it is half a statistics interval old on average.
    fed = _find_queues_with_acks_but_no_publishes(state, reading, depth)
    target = np.where(fed, middle, target)
    # A steady leak is followed without waiting for a disagreement.
    leaks = agrees & ~fed & evidence.leaked & (state.acked.rate > 0)
    plausible = np.clip(surplus, *evidence.interquartile_range)
    target = np.where(leaks, np.rint(plausible), target)
    # The depth can't be negative.
    return _DepthCorrection(maximum(target, -state.published_minus_acked), agrees, moves, doubt, fed, leaks)


def _record_depth(
    state: FlowState, reading: QueueCounters, recent: list[Counted], surplus: Floats, chance: Floats
) -> None:
    """Store each queue's reported depth. It is newer than the counters if it fell by more than they explain."""
    net = state.published_minus_acked
    state.reported_depth = reading.total
    state.depth_is_newer = np.zeros(len(net))
    if reading.live or not recent:
        return
    change = net - recent[-1][1]
    ahead = (reading.total - surplus - net) * np.sign(change)
    state.depth_is_newer = np.where((ahead > chance) & (change < 0) & ~np.isnan(reading.total), 1.0, 0.0)


def _record_depth_mismatch(
    state: FlowState, evidence: _DepthMismatchRange, decision: _DepthCorrection, where: Mask, *, was_extrapolated: Mask
) -> None:
    state.doubt = np.where(where, np.where(decision.agrees | decision.moves, 0.0, decision.doubt), state.doubt)
    sure = (state.moved_up + state.moved_down <= 1.0) & ~was_extrapolated
    outside = (decision.target < evidence.least) | (decision.target > evidence.most)
    doubted = ~decision.moves & ~sure & outside
    state.doubt_low = np.where(where, np.where(doubted, evidence.least, np.nan), state.doubt_low)
    state.doubt_high = np.where(where, np.where(doubted, evidence.most, np.nan), state.doubt_high)


def _update_depth_mismatch_bounds(
    state: FlowState, reading: QueueCounters, evidence: _DepthMismatchRange, decision: _DepthCorrection, where: Mask
) -> None:
    least, most, chance = evidence.least, evidence.most, evidence.chance
    # An uncounted inflow may lie anywhere in the statistics interval, whatever was known before.
    fed_low, fed_high = (least, most) if reading.live else evidence.interquartile_range

    def compute_new_bound(bound: Floats, if_fed: Floats, if_moved: Floats, narrowed: Floats) -> Floats:
        otherwise = np.where(decision.moves, if_moved, np.where(decision.agrees, narrowed, bound))
        return np.where(where, np.where(decision.fed, if_fed, otherwise), bound)

    state.low = compute_new_bound(state.low, fed_low, least - chance, maximum(state.low, least - evidence.above))
    state.high = compute_new_bound(state.high, fed_high, most + chance, minimum(state.high, most + evidence.below))


def _apply_depth_correction(
    state: FlowState, evidence: _DepthMismatchRange, decision: _DepthCorrection, where: Mask, was_within_bounds: Mask
) -> tuple[Floats, Floats]:
    """Correct the flow estimates, and return how many outgoing and incoming messages the counters missed."""
    moves = decision.moves
    moved = np.where(where, decision.target - state.surplus, 0.0)
    state.surplus = state.surplus + moved
    up, down = maximum(moved, 0.0), maximum(-moved, 0.0)
    # A correction soon after an opposite one comes from timing, not from messages, and cancels the earlier one.
    opposed_down, opposed_up = minimum(down, state.moved_up), minimum(up, state.moved_down)
    back_down = np.floor(minimum(opposed_down, evidence.flowed))
    back_up = np.floor(minimum(opposed_up, evidence.flowed))
    state.moved_up = (state.moved_up - back_down) * _FADES + np.where(moves, up - back_up, 0.0)
    state.moved_down = (state.moved_down - back_up) * _FADES + np.where(moves | decision.leaks, down - back_down, 0.0)
    # If the surplus only rose to keep the depth at zero, the messages may have been there all along.
    trickles = (state.moved_up > 2.0 + evidence.chance) & (state.moved_down < 1.0)
    came = moves | trickles | ((decision.target == -state.published_minus_acked) & ~was_within_bounds)
    extra = np.where(came, up - back_up, 0.0) - back_down
    # If no inflow is counted, the inflow is known as well as the surplus is.
    uncounted = decision.fed | ((state.published.total == 0) & decision.agrees & (state.readings > 2))
    extra = np.where(uncounted, moved, extra)
    state.extra = state.extra + extra
    return np.where(moves, down - back_down, 0.0), extra


def _find_queues_with_acks_but_no_publishes(state: FlowState, reading: QueueCounters, depth: Floats) -> Mask:
    """These are typically dead-letter queues, because RabbitMQ doesn't count dead-lettered messages as published."""
    fed: Mask = (state.published.total == 0) & (state.acked.recent_rate > 0) & (reading.total > PURGED * depth)
    return fed


def track_unacked_after_purge(
    state: FlowState, reading: QueueCounters, before_ms: int, depth: Floats, lost: Floats
) -> None:
    """Record the unacked messages that survived a purge, because they still determine the oldest message's age."""
    if reading.unacked is None:
        return
    unacked = np.nan_to_num(reading.unacked)
    purged = (lost >= PURGED * depth) & (lost > 0) & (unacked > 0) & ~np.isnan(state.head_ms)
    # A queue that was deleted and redeclared has no earlier messages.
    purged &= state.was_reset == 0
    if not purged.any():
        return
    ready, into, out = reading.total - unacked, state.published.rate, state.acked.rate
    with np.errstate(divide="ignore", invalid="ignore"):
        latest_ago = np.where(ready > 0, ready / into, 0.0)
        # With consumers at their prefetch limit, ready messages grew at the inflow rate minus the outflow rate.
        grown = np.where(into > out, ready / (into - out), np.inf)
    earliest_ago = minimum(float(reading.at_ms - before_ms + reading.every_ms), reading.max_depth_age_ms + grown)
    latest_ago = minimum(latest_ago, earliest_ago)
    # Management API counters lag by up to one more statistics interval.
    slack = 0.0 if reading.live else out * BEAT_MS
    still_held = state.acked.total < state.held_perhaps
    until = state.acked.total - out * earliest_ago - slack + unacked
    perhaps = state.acked.total - out * latest_ago + slack + unacked
    state.held_until = np.where(purged, np.where(still_held, maximum(until, state.held_until), until), state.held_until)
    later = np.where(still_held, maximum(perhaps, state.held_perhaps), perhaps)
    state.held_perhaps = np.where(purged, later, state.held_perhaps)
    oldest = np.where(still_held, fmin(state.held_ms, state.head_ms), state.head_ms)
    state.held_ms = np.where(purged, oldest, state.held_ms)
