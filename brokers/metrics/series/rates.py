"""Computes per-second rates from counters. Rates are unknown across counter resets and gaps."""

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats

# Polls that are more than this many intervals apart are late, or some have failed.
GAP_CADENCES = 2.5
# Polls on an overloaded machine can be this far apart without leaving a gap.
LATE_POLL_MS = 60_000
# Expensive counters are read at most once a minute, so a rate stays valid until the next reading is due.
HOLDS_MS = 130_000
# With longer intervals, a rate stays valid for this many reading intervals, up to this maximum.
HOLDS_LONGEST_MS, HOLDS_READINGS = 900_000, 2.0
# RabbitMQ updates per-object statistics every 5 s. A rate over a shorter span would show that cycle rather than the
# traffic.
MIN_RATE_SPAN_MS = 9_000


def compute_rates(times_ms: NDArray[np.int64], counter: Floats, gap_ms: float | Floats) -> Floats:
    """Return a counter's per-second rate at each sample time.

    `counter` is either a single series or a matrix with one series per row. Each rate is measured over at least 9
    seconds, if there are enough earlier samples.

    The rate is NaN for the first sample, and wherever a value that it needs is unknown. It is also NaN across a counter
    reset or a gap longer than `gap_ms`.
    """
    per_second = np.full(counter.shape, np.nan)
    count = len(times_ms)
    if count < 2:
        return per_second
    here, base = np.arange(1, count), find_baseline_sample_indexes(times_ms)[1:]
    with np.errstate(invalid="ignore"):
        falls = np.cumsum(np.diff(_forward_fill(counter), axis=-1, prepend=counter[..., :1]) < 0, axis=-1)
    broken = count_gaps_before_each_sample(
        times_ms, np.maximum(gap_ms, MIN_RATE_SPAN_MS * 2) if np.isscalar(gap_ms) else gap_ms
    )
    span = (times_ms[here] - times_ms[base]).astype(np.float64)
    difference = counter[..., here] - counter[..., base]
    ok = (span > 0) & (broken[here] == broken[base]) & (falls[..., here] == falls[..., base])
    with np.errstate(invalid="ignore"):
        ok &= difference >= 0
    divisor = np.where(span > 0, span, 1)
    per_second[..., 1:] = np.where(ok, difference / divisor * 1000.0, np.nan)
    return per_second


def _forward_fill(counter: Floats) -> Floats:
    """Replace each NaN with the previous known value, so that a NaN can't hide a counter reset."""
    unknown = np.isnan(counter)
    if not unknown.any():
        return counter
    place = np.maximum.accumulate(np.where(unknown, 0, np.arange(counter.shape[-1])), axis=-1)
    return np.take_along_axis(counter, place, axis=-1)


def find_baseline_sample_indexes(times_ms: NDArray[np.int64]) -> NDArray[np.intp]:
    """Return, for each sample, the index of the earlier sample from which its rate is measured.

    The earlier sample is the most recent one that is at least 9 seconds older. If there is none, index 0 is used.
    """
    back = np.searchsorted(times_ms, times_ms - MIN_RATE_SPAN_MS, side="right") - 1
    previous = np.arange(len(times_ms)) - 1
    latest = np.maximum(previous, 0)
    return np.clip(back, 0, latest)


def count_gaps_before_each_sample(times_ms: NDArray[np.int64], gap_ms: float | Floats) -> NDArray[np.int64]:
    if len(times_ms) == 0:
        return np.empty(0, dtype=np.int64)
    return np.concatenate(([0], np.cumsum(np.diff(times_ms) > gap_ms)))


def compute_gap_limit_ms(cadence_ms: int | NDArray[np.int64]) -> Floats:
    """Return the time between two polls beyond which there is a gap, even if no poll failed."""
    return np.maximum(np.asarray(cadence_ms, np.float64) * GAP_CADENCES, LATE_POLL_MS)


def compute_gap_thresholds_ms(cadences_ms: NDArray[np.int64]) -> Floats:
    """Return the gap limit between each pair of adjacent samples, for the longer of their poll intervals."""
    later, earlier = cadences_ms[1:], cadences_ms[:-1]
    return compute_gap_limit_ms(np.maximum(later, earlier))


def compute_rates_with_forward_fill(
    times_ms: NDArray[np.int64],
    counter: Floats,
    gap_ms: float | Floats,
    complete: NDArray[np.bool_],
    presence: Floats | None = None,
) -> Floats:
    """Return the per-second rates of a counter that isn't fetched in every poll.

    A poll that skipped the counter gets the last known rate. It gets NaN instead if that rate is too old, if there is a
    gap in the data in between, or if the poll partly failed.

    `presence` marks the polls in which each object existed. By default, objects are assumed to exist in every poll.
    """
    readings = _find_polls_that_fetched_metric(counter, presence)
    if len(readings) == 0:
        return np.full(counter.shape, np.nan)
    stretch = count_gaps_before_each_sample(times_ms, gap_ms)
    read_ms = times_ms[readings]
    apart = np.where(np.diff(stretch[readings]) == 0, compute_max_value_age_ms(read_ms), 0.0)
    per_second = compute_rates(read_ms, counter[..., readings], apart)
    return _forward_fill_until_stale(times_ms, per_second, readings, stretch, complete)


def forward_fill_gauge(
    times_ms: NDArray[np.int64],
    gauge: Floats,
    gap_ms: float | Floats,
    complete: NDArray[np.bool_],
    presence: Floats | None = None,
) -> Floats:
    """If a poll didn't fetch the gauge, reuse the last known value, unless that value is too old."""
    readings = _find_polls_that_fetched_metric(gauge, presence)
    if len(readings) == 0:
        return gauge
    return _forward_fill_until_stale(
        times_ms, gauge[..., readings], readings, count_gaps_before_each_sample(times_ms, gap_ms), complete
    )


def _find_polls_that_fetched_metric(values: Floats, presence: Floats | None) -> NDArray[np.intp]:
    """Return the indexes of all polls except those that skipped the metric.

    `values` has one row per broker object and one column per poll. A poll counts as having skipped the metric if its
    column is all NaN even though at least one object existed, according to `presence`.
    """
    is_known = np.atleast_2d(~np.isnan(values)).any(axis=0)
    return np.flatnonzero(is_known if presence is None else is_known | ~(presence > 0).any(axis=0))


def compute_max_value_age_ms(read_ms: NDArray[np.int64]) -> float:
    """Return how long a metric's value stays valid, based on the typical interval between the fetches in `read_ms`."""
    pace_ms = float(np.median(np.diff(read_ms))) if len(read_ms) > 1 else 0.0
    return float(np.clip(pace_ms * HOLDS_READINGS, HOLDS_MS, HOLDS_LONGEST_MS))


def _forward_fill_until_stale(
    times_ms: NDArray[np.int64],
    values: Floats,
    readings: NDArray[np.intp],
    stretch: NDArray[np.int64],
    complete: NDArray[np.bool_],
) -> Floats:
    if len(readings) == len(times_ms):
        return values
    read_ms = times_ms[readings]
    last = np.searchsorted(read_ms, times_ms, side="right") - 1
    place = np.maximum(last, 0)
    age_ms = times_ms - read_ms[place]
    holds = (last >= 0) & (age_ms <= compute_max_value_age_ms(read_ms)) & (stretch == stretch[readings][place])
    return np.where(holds & (complete | (age_ms == 0)), values[..., place], np.nan)


def compute_counter_increases(
    times_ms: NDArray[np.int64], counter: Floats, limit_ms: float | Floats
) -> tuple[Floats, Floats]:
    """Return (increase, elapsed milliseconds) for each sample of a counter, relative to the previous known value.

    `counter` has one row per object and one column per sample. Both numbers are 0 for a sample if the counter
    decreased, or if the previous value is older than `limit_ms`.
    """
    is_known = ~np.isnan(counter)
    place = np.where(is_known, np.arange(counter.shape[1]), -1)
    before = np.maximum.accumulate(place, axis=1)
    before = np.concatenate((np.full((len(counter), 1), -1), before[:, :-1]), axis=1)
    at = np.maximum(before, 0)
    over = (times_ms - times_ms[at]).astype(np.float64)
    with np.errstate(invalid="ignore"):
        grown = counter - np.take_along_axis(counter, at, axis=1)
        ok = is_known & (before >= 0) & (over > 0) & (over <= limit_ms) & (grown >= 0)
    return np.where(ok, grown, 0.0), np.where(ok, over, 0.0)
