"""Estimates the values of queue counters for polls in which the counters were not fetched."""

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, maximum, minimum
from brokers.metrics.counters.statistics_interval import BEAT_MS, QueueCounters
from brokers.metrics.lag.flow_state import CounterState

# A counter that was not read is extrapolated at its last rate for this long, or for 1.5 times its reading interval if
# that is longer. After that it is unknown.
GUESSED_MS = 150_000
_GUESSED_SPANS = 1.5
# The longest normal interval between readings. A longer gap is treated as a pause in polling.
LONGEST_SPAN_MS = 300_000
# A timestamp with the net (in - out) and gross (in + out) counts of all queues.
Counted = tuple[int, Floats, Floats]


def compute_extrapolation_limit_ms(span_ms: Floats) -> Floats:
    """Return how long a counter may be extrapolated, given the time between its last two readings."""
    return maximum(GUESSED_MS, _GUESSED_SPANS * minimum(span_ms, LONGEST_SPAN_MS))


def update_or_extrapolate_counter(
    counter: CounterState,
    now: Floats,
    at_ms: int,
    born_ms: Floats,
    ignored: NDArray[np.bool_] | None = None,
) -> NDArray[np.bool_]:
    """Update one message counter for every queue, and return a mask of the queues that reported a value.

    `now` holds the reported values. If a queue's value is missing, it is extrapolated from the previous rate. If a
    counter was reset or its queue is new, the counter is assumed to have started from zero.

    - `born_ms` holds the creation time of each new queue, and NaN for existing queues.
    - `ignored` marks the queues whose counter is unreliable. Their counter is treated as unchanged.
    """
    last, read_ms = counter.raw, counter.read_ms
    if ignored is not None:
        now = np.where(ignored, np.nan_to_num(last), now)
    is_read, anew = ~np.isnan(now), ~np.isnan(born_ms)
    passed = np.where(np.isfinite(read_ms), at_ms - read_ms, np.where(anew, at_ms - born_ms, 0.0))
    with np.errstate(invalid="ignore"):
        grown = np.where(now >= last, now - last, now)
    grown = np.where(is_read & ~np.isnan(last), grown, np.where(is_read & anew, now, 0.0))
    # An old rate eventually stops predicting the present.
    guess = counter.rate * minimum(passed, compute_extrapolation_limit_ms(counter.span_ms))
    counted = counter.total_read + grown
    counter.total = np.where(is_read, counted, np.rint(counter.total_read + guess))
    counter.previous_rate = np.where(is_read, counter.rate, counter.previous_rate)
    counter.rate = np.where(is_read, grown / maximum(passed, 1.0), counter.rate)
    counter.total_read = np.where(is_read, counted, counter.total_read)
    counter.span_ms = np.where(is_read, passed, counter.span_ms)
    counter.read_ms = np.where(is_read, float(at_ms), read_ms)
    counter.raw = np.where(is_read, now, last)
    if ignored is not None:
        # When the counter is trusted again, its increase in the meantime must not be counted.
        counter.raw = np.where(ignored, np.nan, counter.raw)
    return is_read


def correct_extrapolated_counts(
    recent: list[Counted], restated: NDArray[np.bool_], since_ms: Floats, net_then: Floats, net: Floats, at_ms: int
) -> None:
    """Replace the extrapolated counts in `recent` by interpolating between the last two real readings."""
    if not restated.any():
        return
    since_ms = np.where(restated, since_ms, float(at_ms))
    for place, (moment, guessed_net, gross) in enumerate(recent):
        span_ms = maximum(at_ms - since_ms, 1.0)
        share = np.clip((moment - since_ms) / span_ms, 0.0, 1.0)
        right = restated & (moment > since_ms)
        recent[place] = (moment, np.where(right, net_then + share * (net - net_then), guessed_net), gross)


def compute_net_inflow_range(
    recent: list[Counted], reading: QueueCounters, net: Floats, gross: Floats
) -> tuple[Floats, Floats, Floats]:
    """Return how `published - acknowledged` varied for each queue during the last statistics interval.

    Return the difference's minimum and maximum, followed by the number of publishes and acks in the interval. A
    queue's reported depth is compared with this range, because the broker may have measured the depth at any time in
    the interval.
    """
    if not recent:
        return net, net, np.zeros(len(net))
    begin = reading.at_ms - reading.max_depth_age_ms
    points = [*recent, (reading.at_ms, net, gross)]
    moments = [moment for moment, _, _ in points]
    inside = [values for moment, values, _ in points if moment >= begin]
    place = next(index for index, moment in enumerate(moments) if moment >= begin)
    flowed = gross - points[place][2]
    if place > 0:
        share = (begin - moments[place - 1]) / (moments[place] - moments[place - 1])
        inside.append(points[place - 1][1] + share * (points[place][1] - points[place - 1][1]))
        flowed = flowed + (1.0 - share) * (points[place][2] - points[place - 1][2])
    if not reading.live:
        # The counters may be older than the depth, so extrapolate the net count.
        inside.append(net + (net - points[-2][1]) * (BEAT_MS / (moments[-1] - moments[-2])))
    lowest, highest = inside[0], inside[0]
    for values in inside[1:]:
        lowest, highest = minimum(lowest, values), maximum(highest, values)
    # The traffic can be negative after an estimate was revised.
    return lowest, highest, maximum(flowed, 0.0)
