"""Estimates consumer lag, which is the age of a queue's oldest message.

The estimate is based on the queue's depth and the history of when messages arrived.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, fmin, maximum, minimum
from brokers.metrics.counters.statistics_interval import BEAT_MS, SAMPLED_MS, QueueCounters
from brokers.metrics.lag.arrivals import HORIZON_MS, SPACING, ArrivalHistory, Counts, wrap_to_uint32
from brokers.metrics.lag.counter_readings import compute_extrapolation_limit_ms
from brokers.metrics.lag.flow import QueueFlow, update_flow_estimates
from brokers.metrics.lag.overtaking import Overtaking


class LagSource(IntEnum):
    """The method by which a queue's consumer lag was determined."""

    COUNTERS = 0
    HEAD_TIMESTAMP = 1
    STREAM_OFFSETS = 2
    # A lower bound, because the oldest message predates the queue's known history or messages are out of order.
    AT_LEAST = 3
    # An estimate that may be off by more than one poll interval plus 5%, because the counters are too old.
    ABOUT = 4


@dataclass(frozen=True, slots=True)
class Lag:
    """Each queue's consumer lag in seconds, and the method that determined it. NaN means unknown."""

    time_lag: Floats
    source: Floats


@dataclass(slots=True)
class _Head:
    """The timestamp of a queue's oldest message, and the queue's total outflow when it was first and last read."""

    stamp_ms: float
    first_left: float
    left: float = 0.0
    read_ms: int = 0


@dataclass(slots=True)
class LagModel:
    """The data that is kept between polls to estimate the consumer lag of one broker's queues."""

    flow: QueueFlow = field(default_factory=QueueFlow)
    arrivals: ArrivalHistory = field(default_factory=ArrivalHistory)
    heads: dict[int, _Head] = field(default_factory=dict)
    overtaking: Overtaking = field(default_factory=Overtaking)


# The tolerance within which a publisher's timestamp agrees with the counter-based estimate.
_HEAD_SLACK_S, _HEAD_SLACK_SHARE = 30.0, 0.5
# For how long after its last reading a message that others overtake is assumed to be still there.
_HELD_HEAD_MS = 60_000


def compute_lag(
    ages: LagModel,
    reading: QueueCounters,
    *,
    offsets: Floats | None = None,
    streams: NDArray[np.bool_] | None = None,
    heads: Mapping[int, float] | None = None,
    unordered: NDArray[np.bool_] | None = None,
    expires_s: Floats | None = None,
) -> Lag:
    """Update the lag model (`ages`) with a new poll, and return each queue's consumer lag.

    - `streams` marks the queues that are streams.
    - `offsets` holds the offset lag of each stream's slowest consumer, which determines the stream's lag.
    - `heads` holds the timestamp of each queue's oldest message in Unix seconds, if known.
    - `unordered` marks the queues that put requeued messages at the back. For these, the result may be only a lower
      bound.
    - `expires_s` holds each queue's message TTL in seconds, or infinity if it has none.
    """
    add_poll_to_lag_model(ages, reading)
    flow, arrivals = ages.flow, ages.arrivals
    state = flow.state
    entered = flow.total_inflow
    behind = flow.estimated_backlog
    is_stream = streams if streams is not None else np.zeros(len(behind), dtype=np.bool_)
    if offsets is not None:
        behind = np.where(is_stream, offsets, behind)
    if reading.live:
        # If the counters only suggest that the queue may be empty, trust its recently reported depth.
        reported, upper_bound = np.nan_to_num(reading.total), np.floor(flow.backlog_bounds[1])
        most = minimum(reported, upper_bound)
        behind = np.where((behind < 0.5) & (most >= 1) & ~is_stream, most, behind)
    # Empty queues have no oldest message to look up.
    has_head = ~(behind < 0.5) | is_stream
    counts, places = wrap_to_uint32(entered), np.flatnonzero(has_head)
    entry_ms, older = np.full(len(behind), float(reading.at_ms)), np.zeros(len(behind), dtype=np.bool_)
    # Subtract half a message to get the midpoint of the oldest message's arrival.
    entry_ms[places], older[places] = arrivals.estimate_arrival_times(
        counts[places], maximum(behind[places], 1.0) - 0.5, places
    )
    # Uncounted arrivals and management API counters are seen half a statistics interval late on average.
    untold = (state.published.total == 0) & ~is_stream
    late_ms = np.where(untold, reading.every_ms / 2, 0.0 if reading.live else BEAT_MS / 2)
    entry_ms = np.where(~older, entry_ms - late_ms, entry_ms)
    # No message can predate the last time that the queue was empty, whatever the counters say.
    emptied = np.isfinite(state.empty_ms)
    at_least = (older | (entry_ms < state.since_ms - reading.every_ms)) & ~emptied & (state.born == 0)
    entry_ms = _clamp_to_known_history(ages, reading, entry_ms, at_least, emptied)
    with_consumers = (state.acked.total < state.held_until) & (reading.total > 0)
    perhaps = ~with_consumers & (state.acked.total < state.held_perhaps) & (reading.total > 0)
    oldest_held_ms = fmin(entry_ms, state.held_ms)
    entry_ms = np.where(with_consumers, oldest_held_ms, entry_ms)
    state.head_ms = np.where(behind < 0.5, np.nan, entry_ms)
    lag = maximum(reading.at_ms - entry_ms, 0.0) / 1000.0
    about = ~with_consumers & _find_queues_with_uncertain_lag(
        ages, reading, counts, entry_ms, late_ms, emptied, has_head
    )
    # A single counter reading confirms nothing.
    about |= (state.published.span_ms == 0) & (lag > reading.every_ms / 1000)
    source = np.where(about, float(LagSource.ABOUT), float(LagSource.COUNTERS))
    source = np.where(at_least | perhaps, float(LagSource.AT_LEAST), source)
    source = np.where(is_stream & ~at_least, float(LagSource.STREAM_OFFSETS), source)
    unknown = (
        np.isnan(behind)
        | np.isnan(state.surplus)
        | (state.published.read_ms < reading.at_ms - compute_extrapolation_limit_ms(state.published.span_ms))
    )
    unknown |= np.isnan(reading.total)
    # A queue that reports no messages has no lag, whatever the counters suggest.
    empty = (behind < 0.5) | ((reading.total == 0) & ~is_stream)
    lag = np.where(unknown, np.nan, lag)
    lag = np.where(empty & ~np.isnan(reading.total), 0.0, lag)
    if unordered is not None:
        returned = unordered & (state.redelivered_ms >= state.empty_ms) & np.isfinite(state.redelivered_ms)
        source = np.where(returned, float(LagSource.AT_LEAST), source)
    source = np.where(empty & ~is_stream, float(LagSource.COUNTERS), source)
    source = np.where(np.isnan(lag), np.nan, source)
    if expires_s is not None:
        # Unacked messages don't expire, nor do messages that arrived before a policy set the TTL.
        over = (lag > expires_s) & (np.nan_to_num(reading.unacked if reading.unacked is not None else 0.0) == 0)
        lag, source = np.where(over, expires_s, lag), np.where(over, float(LagSource.ABOUT), source)
    lag, source = _compute_lag_from_timestamps(ages, reading, entered - flow.depth, lag, source, heads or {})
    overtaken = ages.overtaking.suspected & ~is_stream & ~np.isnan(lag) & (source != LagSource.HEAD_TIMESTAMP)
    return Lag(lag, np.where(overtaken, float(LagSource.AT_LEAST), source))


def _clamp_to_known_history(
    ages: LagModel, reading: QueueCounters, entry_ms: Floats, at_least: NDArray[np.bool_], emptied: NDArray[np.bool_]
) -> Floats:
    """Move arrival times up to when each queue was first seen, last empty or declared."""
    state = ages.flow.state
    history_start_ms = maximum(state.since_ms, float(ages.arrivals.times_ms[0]))
    entry_ms = np.where(at_least, history_start_ms, entry_ms)
    last_empty_ms = state.empty_ms - reading.every_ms
    after_empty_ms = maximum(entry_ms, last_empty_ms)
    entry_ms = np.where(emptied, after_empty_ms, entry_ms)
    after_creation_ms = maximum(entry_ms, state.since_ms)
    return np.where(state.born > 0, after_creation_ms, entry_ms)


def _find_queues_with_uncertain_lag(
    ages: LagModel,
    reading: QueueCounters,
    counts: Counts,
    entry_ms: Floats,
    late_ms: Floats,
    emptied: NDArray[np.bool_],
    has_head: NDArray[np.bool_],
) -> NDArray[np.bool_]:
    """Return a mask of the queues whose depth is too uncertain for a lag that is accurate to 5 s plus 5%."""
    state, at_ms = ages.flow.state, reading.at_ms
    least, most = ages.flow.backlog_bounds
    uncertain = np.zeros(len(counts), dtype=np.bool_)
    # If the depth was at most one second of inflow, no message is much older than one statistics interval.
    into = state.published.recent_rate
    flows = (reading.total <= into * 1_000) & (at_ms - entry_ms <= BEAT_MS)
    where = np.flatnonzero((most - least > 1.0) & ~flows & has_head)
    # A report made at an unknown point in the statistics interval is assumed to be from its middle.
    allowed = BEAT_MS + 0.05 * (at_ms - entry_ms[where])
    is_late = late_ms[where] > 0
    allowed -= np.where(is_late, BEAT_MS / 2 if ages.flow.live else SAMPLED_MS, 0.0)
    for bound in (least[where], most[where]):
        bound_ms, older = ages.arrivals.estimate_arrival_times(counts[where], maximum(bound, 1.0) - 0.5, where)
        bound_ms = np.where(~older, bound_ms - late_ms[where], bound_ms)
        last_empty_ms = state.empty_ms[where] - reading.every_ms
        after_empty_ms = maximum(bound_ms, last_empty_ms)
        bound_ms = np.where(emptied[where], after_empty_ms, bound_ms)
        bound_ms = np.where(bound < 0.5, float(at_ms), bound_ms)
        uncertain[where] |= np.abs(bound_ms - entry_ms[where]) > allowed
    return uncertain


def rebuild_arrival_history(ages: LagModel, lag: Floats, source: Floats) -> None:
    """Reconstruct when each queue's messages arrived, from the consumer lag that was stored before a restart.

    Messages are assumed to have arrived at a constant rate. Raises ValueError unless the model contains exactly one
    poll.
    """
    flow, arrivals = ages.flow, ages.arrivals
    if len(arrivals) != 1:
        raise ValueError("seeded after the first reading, and only then")
    has_lag = ~np.isnan(lag) & (lag > 0) & (flow.depth > 0)
    age_ms = np.where(has_lag, lag * 1000.0, np.inf)
    depth = np.where(has_lag, flow.depth, 0.0)
    entered = flow.total_inflow
    seeded = ArrivalHistory()
    seeded.set_tracked_queues(flow.slots, wrap_to_uint32(entered))
    moments = []
    back = BEAT_MS
    while back < min(HORIZON_MS, float(age_ms[has_lag].max(initial=0.0)) * 1.1 + BEAT_MS):
        moments.append(back)
        back = int(back * (1.0 + SPACING)) + BEAT_MS // 5
    for ago in reversed(moments):
        share = np.clip(ago / age_ms, 0.0, 1.0)
        seeded.append(flow.at_ms - ago, wrap_to_uint32(entered - depth * share))
    seeded.append(flow.at_ms, wrap_to_uint32(entered))
    ages.arrivals = seeded
    sure = has_lag & (source != float(LagSource.AT_LEAST))
    empty = (flow.depth == 0) & ~np.isnan(flow.state.surplus)
    since = np.where(empty, flow.at_ms - BEAT_MS, flow.state.since_ms)
    flow.state.since_ms = np.where(has_lag, flow.at_ms - age_ms, since)
    # No message is older than its queue's stored lag, even if other queues have a longer history.
    flow.state.born = np.where(sure | empty, 1.0, flow.state.born)


def add_poll_to_lag_model(ages: LagModel, reading: QueueCounters) -> None:
    """Add a poll's queue counters to the model without computing lag. Polls must be added in order."""
    flow, arrivals = ages.flow, ages.arrivals
    ages.overtaking.add_poll(reading)
    done = update_flow_estimates(flow, reading)
    entered = flow.total_inflow
    if arrivals.slots is not flow.slots:
        arrivals.set_tracked_queues(flow.slots, wrap_to_uint32(np.where(done.born, entered - flow.depth, entered)))
    counts = wrap_to_uint32(entered)
    arrivals.append(reading.at_ms, counts)
    lowered = np.flatnonzero(done.lowered)
    if len(lowered):
        arrivals.clamp_history_to_current_counts(lowered, counts[lowered])
    restated = np.flatnonzero(done.restated)
    for since_ms in np.unique(done.restated_ms[restated]):
        where = restated[done.restated_ms[restated] == since_ms]
        then, counted = wrap_to_uint32(done.entered_then[where]), flow.state.published.total[where] > 0
        arrivals.correct_estimated_counts(where, int(since_ms), then, counts[where], counted)


def _compute_lag_from_timestamps(
    ages: LagModel, reading: QueueCounters, left: Floats, lag: Floats, source: Floats, timestamps: Mapping[int, float]
) -> tuple[Floats, Floats]:
    """Replace each queue's estimated lag with the age of its oldest message, if that message has a timestamp.

    A timestamp is reused in later polls until a message leaves the queue. Timestamps that differ too much from the
    estimate are ignored, unless the timestamp stays the same while other messages leave.
    """
    if not timestamps and not ages.heads:
        return lag, source
    lag, source, suspected = lag.copy(), source.copy(), ages.overtaking.suspected
    places = {int(slot): place for place, slot in enumerate(reading.slots.tolist())}
    for slot, seconds in timestamps.items():
        if slot in places and seconds > 0:
            head = ages.heads.get(slot)
            if head is None or head.stamp_ms != seconds * 1000.0:
                head = ages.heads[slot] = _Head(seconds * 1000.0, float(left[places[slot]]))
            head.left, head.read_ms = float(left[places[slot]]), reading.at_ms
    for slot, head in list(ages.heads.items()):
        place = places.get(slot)
        if place is None or reading.total[place] == 0:
            del ages.heads[slot]
            continue
        age = (reading.at_ms - head.stamp_ms) / 1000.0
        is_current = left[place] <= head.left and lag[place] != 0.0
        is_plausible = is_current and _is_timestamp_plausible(age, float(lag[place]), float(source[place]))
        is_held = (
            head.left >= head.first_left + 1
            and reading.at_ms - head.read_ms <= _HELD_HEAD_MS
            and (reading.at_ms == head.read_ms or suspected[place])
            and age >= lag[place]
            # A message can't have arrived before the queue was last empty, whatever its publisher's clock says.
            and not head.stamp_ms < ages.flow.state.empty_ms[place] - 1000 * _HEAD_SLACK_S
        )
        if age >= 0 and (is_plausible or is_held):
            lag[place], source[place] = age, float(LagSource.HEAD_TIMESTAMP)
    return lag, source


def _is_timestamp_plausible(age: float, counted: float, source: float) -> bool:
    """Return whether a message's age according to its timestamp agrees with the age estimated from counters."""
    slack = _HEAD_SLACK_S + counted * _HEAD_SLACK_SHARE
    if np.isnan(counted):
        return True
    if source == LagSource.AT_LEAST:
        return age >= counted - slack
    return abs(age - counted) <= slack
