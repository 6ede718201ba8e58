"""Estimates how many messages enter and leave each queue, from its counters and its depth.

The counters alone are not enough. `published` doesn't include messages dead-lettered into the queue (tested on RabbitMQ
3.10, 4.0 and 4.3). `acknowledged` doesn't include messages that expired or were purged, dropped, rejected or
auto-acked. The depth reflects all of these, but can be 5 s out of date.

The two sources are combined as `depth = published - acknowledged + surplus`, where `surplus` is the net traffic that
the counters miss. The surplus is adjusted only when the reported depth contradicts this equation.
"""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, fmax, fmin, maximum, minimum
from brokers.metrics.counters.statistics_interval import BEAT_MS, SAMPLED_MS, QueueCounters
from brokers.metrics.counters.uncounted import MissedTraffic
from brokers.metrics.lag import surplus
from brokers.metrics.lag.counter_readings import (
    Counted,
    compute_extrapolation_limit_ms,
    correct_extrapolated_counts,
    update_or_extrapolate_counter,
)
from brokers.metrics.lag.flow_state import FlowState
from brokers.metrics.series.current import build_reorder_function

# IDs are assigned in order and never reused, so a queue whose ID is further behind than this is not new.
_REMEMBERED_IDS = 100_000


@dataclass(slots=True)
class QueueFlow:
    """The estimated inflow and outflow of all of a broker's queues, with one array element per queue."""

    slots: NDArray[np.uint32] = field(default_factory=lambda: np.empty(0, dtype=np.uint32))
    at_ms: int = 0
    live: bool = True
    state: FlowState = field(default_factory=FlowState)
    # Whether each slot from `seen_from` on was seen, so that a returning queue is not treated as new.
    seen_from: int = 0
    seen: NDArray[np.bool_] = field(default_factory=lambda: np.zeros(0, dtype=np.bool_))
    # The net and gross counts of recent readings, oldest first, covering one statistics interval.
    recent: list[Counted] = field(default_factory=list)

    @property
    def total_inflow(self) -> Floats:
        """The running total of messages that have entered each queue. It doesn't start at zero, so use differences."""
        return np.rint(self.state.published.total + self.state.extra)

    @property
    def depth(self) -> Floats:
        """Each queue's depth, as estimated from its counters. This may be more recent than the reported depth."""
        state = self.state
        return maximum(np.rint(state.published_minus_acked + state.surplus), 0.0)

    @property
    def estimated_backlog(self) -> Floats:
        """The estimated number of messages in each queue. A value below 1 means that the queue is empty.

        If the data comes from the management API, it is a few seconds old. The messages that probably left the queue in
        those seconds are subtracted.
        """
        state = self.state
        # If all outflow is uncounted, the outflow since the last reported depth is unknown.
        uncounted = (state.acked.rate == 0) & (state.moved_down > 1.0) & ~np.isnan(state.reported_depth)
        if self.live:
            return np.where(uncounted, state.reported_depth, self.depth)
        newer = (state.depth_is_newer > 0) | uncounted
        gone = np.where(newer, state.published.rate, state.acked.rate) * (BEAT_MS / 2)
        depth = np.where(newer, state.reported_depth, self.depth)
        remaining = maximum(depth - gone, 1.0)
        return np.where(depth > 0, remaining, 0.0)

    @property
    def backlog_bounds(self) -> tuple[Floats, Floats]:
        """The lowest and highest possible number of messages in each queue."""
        state, behind = self.state, self.estimated_backlog
        net = state.published_minus_acked
        # While the depth and the counters disagree, either may be right.
        least = net + fmin(state.low, state.doubt_low)
        most = net + fmax(state.high, state.doubt_high)
        # Two readings within one statistics interval give no rate, so also consider the previous rate.
        into = state.published.recent_rate
        out = state.acked.recent_rate
        unread = self.at_ms - state.published.read_ms
        late = np.where(state.depth_is_newer > 0, maximum(into, out), out) * (0.0 if self.live else SAMPLED_MS)
        # Since the last reading, a rate may have changed as much as it did before.
        inflow_change = np.abs(state.published.rate - state.published.previous_rate)
        outflow_change = np.abs(state.acked.rate - state.acked.previous_rate)
        changed = maximum(inflow_change, outflow_change)
        late = late + changed * np.clip(unread - BEAT_MS, 0.0, compute_extrapolation_limit_ms(state.published.span_ms))
        least, most = minimum(least, behind - late), maximum(most, behind + late)
        least = minimum(least, behind)
        return maximum(least, 0.0), maximum(most, behind)

    def reset_estimates(self, where: NDArray[np.bool_]) -> None:
        state = self.state
        state.surplus = np.where(where, np.nan, state.surplus)
        state.empty_ms = np.where(where, -np.inf, state.empty_ms)
        state.born = np.where(where, 0.0, state.born)

    def mark_queues_as_seen(self, slots: NDArray[np.uint32]) -> NDArray[np.bool_]:
        """Mark queues so that they are not treated as new later. Return a mask of those that were new."""
        end = int(slots.max(initial=0)) + 1
        if end > self.seen_from + len(self.seen):
            start = max(0, end - _REMEMBERED_IDS)
            kept = self.seen[start - self.seen_from :]
            self.seen = np.concatenate((kept, np.zeros(end - start - len(kept), dtype=np.bool_)))
            self.seen_from = start
        is_recent = slots >= self.seen_from
        positions = slots[is_recent] - self.seen_from
        is_new = np.zeros(len(slots), dtype=np.bool_)
        is_new[is_recent] = ~self.seen[positions]
        self.seen[positions] = True
        return is_new


@dataclass(frozen=True, slots=True)
class FlowUpdate:
    """Describes how a poll changed the inflow estimates. Each field has one element per queue.

    - `born` marks the queues that were just created.
    - `restated` marks the queues whose publish counter was fetched again after a period of extrapolation.
    - `restated_ms` is when that counter was previously fetched, and `entered_then` is the total inflow at that time.
    - `lowered` marks the queues whose recent inflow turned out to be overestimated.
    """

    born: NDArray[np.bool_]
    restated: NDArray[np.bool_]
    restated_ms: Floats
    entered_then: Floats
    lowered: NDArray[np.bool_]


def update_flow_estimates(flow: QueueFlow, reading: QueueCounters) -> FlowUpdate:
    """Update each queue's estimated inflow and outflow. Raises ValueError unless the poll is newer than the last."""
    if reading.at_ms <= flow.at_ms:
        raise ValueError("readings must ascend")
    first, before_ms = not flow.at_ms, flow.at_ms
    new = _update_tracked_queues(flow, reading.slots) & (not first)
    state, published, acked = flow.state, flow.state.published, flow.state.acked
    has_depth = ~np.isnan(reading.total)

    read_ms, totals_before, depth_before = published.read_ms, (published.total, acked.total), state.reported_depth
    entered_then = np.rint(published.total_read + state.extra_read)
    net_then, gross_then = published.total_read - acked.total_read, published.total_read + acked.total_read
    is_read = _update_publish_and_ack_counters(state, reading, np.where(new, float(before_ms), np.nan))
    restated = is_read & np.isfinite(read_ms) & (read_ms < before_ms)
    _restore_saved_estimates(state, restated)
    net, gross = state.published_minus_acked, state.published_plus_acked
    correct_extrapolated_counts(flow.recent, restated, read_ms, net_then, net, reading.at_ms)

    fresh = np.isnan(state.surplus) & has_depth
    # The timing of traffic during extrapolation is unknown, so bound how far the net count may have deviated.
    net_change = np.abs(net - net_then)
    balanced = gross - gross_then - net_change
    swing = maximum(balanced, 0.0) / 2.0
    between = (
        np.where(restated, minimum(net, net_then) - swing, np.inf),
        np.where(restated, maximum(net, net_then) + swing, -np.inf),
    )
    lowered = surplus.reconcile_counters_with_depth(
        state, reading, before_ms, flow.recent, between, has_depth & ~fresh & is_read
    )
    surplus.estimate_flow_from_depth(
        state, reading, before_ms, has_depth & ~fresh & ~is_read, totals_before, depth_before
    )
    born = fresh & new
    _start_tracking_queues(state, reading, before_ms, fresh, born)
    _save_estimates(state, is_read)
    _record_empty_and_redelivery_times(state, reading)
    flow.at_ms, flow.live = reading.at_ms, reading.live
    flow.recent.append((reading.at_ms, net, gross))
    while len(flow.recent) > 2 and flow.recent[1][0] <= reading.at_ms - reading.max_depth_age_ms:
        flow.recent.pop(0)
    return FlowUpdate(born, restated, read_ms, entered_then, lowered)


def _update_publish_and_ack_counters(state: FlowState, reading: QueueCounters, born_ms: Floats) -> NDArray[np.bool_]:
    """Update the publish and ack counters, and return a mask of the queues that reported a publish count."""
    was_reset = (reading.published < state.published.raw) | (reading.acknowledged < state.acked.raw)
    state.was_reset = was_reset.astype(np.float64)
    ignored = _find_queues_with_incomplete_counters(reading)
    update_or_extrapolate_counter(state.acked, reading.acknowledged, reading.at_ms, born_ms, ignored[1])
    return update_or_extrapolate_counter(state.published, reading.published, reading.at_ms, born_ms, ignored[0])


def _restore_saved_estimates(state: FlowState, where: NDArray[np.bool_]) -> None:
    """Roll back the estimates of the queues in `where` to their values at the last real counter reading."""
    state.surplus = np.where(where, state.surplus_read, state.surplus)
    state.extra = np.where(where, state.extra_read, state.extra)
    state.low = np.where(where, state.low_read, state.low)
    state.high = np.where(where, state.high_read, state.high)


def _save_estimates(state: FlowState, where: NDArray[np.bool_]) -> None:
    state.surplus_read = np.where(where, state.surplus, state.surplus_read)
    state.extra_read = np.where(where, state.extra, state.extra_read)
    state.low_read = np.where(where, state.low, state.low_read)
    state.high_read = np.where(where, state.high, state.high_read)


def _start_tracking_queues(
    state: FlowState, reading: QueueCounters, before_ms: int, fresh: NDArray[np.bool_], born: NDArray[np.bool_]
) -> None:
    """Initialize the queues that report their first depth (`fresh`). Those in `born` are new since the last poll."""
    net = state.published_minus_acked
    # The messages in an existing queue entered uncounted. In a new queue, only those beyond its counters did.
    begins = np.where(born & (reading.total <= net), 0.0, reading.total - net)
    state.surplus = np.where(fresh, begins, state.surplus)
    state.extra = np.where(fresh, begins, state.extra)
    state.readings = np.where(fresh, np.where(born, 2.0, 1.0), state.readings)
    state.low = np.where(fresh, np.where(born, begins, -np.inf), state.low)
    state.high = np.where(fresh, np.where(born, begins, np.inf), state.high)
    state.since_ms = np.where(fresh, np.where(born, (before_ms + reading.at_ms) / 2, reading.at_ms), state.since_ms)
    state.born = np.where(born, 1.0, state.born)


def _record_empty_and_redelivery_times(state: FlowState, reading: QueueCounters) -> None:
    at_ms = float(reading.at_ms)
    state.empty_ms = np.where(reading.total == 0, at_ms, state.empty_ms)
    if reading.redelivered is not None:
        state.redelivered_ms = np.where(reading.redelivered > state.redelivered, at_ms, state.redelivered_ms)
        state.redelivered = np.where(np.isnan(reading.redelivered), state.redelivered, reading.redelivered)


def _find_queues_with_incomplete_counters(
    reading: QueueCounters,
) -> tuple[NDArray[np.bool_] | None, NDArray[np.bool_] | None]:
    """Return two masks: the queues with incomplete inflow counters, and those with incomplete outflow counters."""
    if reading.uncounted is None or not reading.uncounted.any():
        return None, None
    codes = np.nan_to_num(reading.uncounted).astype(np.int64)
    return (codes & MissedTraffic.ENTERING) > 0, (codes & MissedTraffic.LEAVING) > 0


def _update_tracked_queues(flow: QueueFlow, slots: NDArray[np.uint32]) -> NDArray[np.bool_]:
    """Switch the flow estimates to a new list of queues, and return a mask of the queues never seen before."""
    if np.array_equal(slots, flow.slots):
        return np.zeros(len(slots), dtype=np.bool_)
    align = build_reorder_function(flow.slots, slots)
    flow.state.reorder_arrays(align)
    flow.recent = [(moment, align(net, 0.0), align(gross, 0.0)) for moment, net, gross in flow.recent]
    flow.slots = slots
    return flow.mark_queues_as_seen(slots)
