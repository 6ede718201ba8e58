"""Array functions that compute derived metrics, such as ratios, slopes and drain time.

In every array, NaN means unknown and the last axis is time. A ratio over several objects or samples is computed by
dividing their totals, never by averaging their ratios.
"""

import numpy as np
from numpy.typing import NDArray

Values = NDArray[np.float64]

# A change of less than this many messages over a slope's whole window counts as no change.
_STILL = 0.5
# After late polls, a slope can reach this far back. The slowest polls are five minutes apart and can be a minute late.
LATE_SLOPE_MS = 360_000


def compute_ratio(part: Values, total: Values) -> Values:
    """Return `part / total`, or NaN if `total` is zero or unknown."""
    part, total = np.broadcast_arrays(np.asarray(part, np.float64), np.asarray(total, np.float64))
    ratios = np.full(total.shape, np.nan)
    with np.errstate(invalid="ignore"):
        np.divide(part, total, out=ratios, where=total > 0)
    return ratios


def compute_rolling_slope(times_ms: NDArray[np.int64] | Values, values: Values, span_ms: float) -> Values:
    """Return the rate of change per second at each point of a time series.

    Each rate is the slope of a least-squares fit over the preceding `span_ms`, which smooths out sawtooth patterns. If
    the samples span less than half of that window, the rate is the change since the last sample before the window. It
    is NaN if there is no such sample within `LATE_SLOPE_MS`. The last axis of `values` is time.
    """
    slopes = np.full(values.shape, np.nan)
    count = len(times_ms)
    if count < 2:
        return slopes
    # Rescale the times so that the sums of squares keep their precision.
    at = (np.asarray(times_ms, np.float64) - float(times_ms[0])) / span_ms
    is_known = ~np.isnan(values)
    # Subtract the minimum so that rounding doesn't give a deep, constant queue a slope.
    y = np.where(is_known, values - np.fmin.reduce(values, axis=-1, keepdims=True), 0.0)
    first = np.searchsorted(at, at - 1.0 - 1e-9, side="left")

    def sum_over_window(terms: Values) -> Values:
        total = np.concatenate((np.zeros((*terms.shape[:-1], 1)), np.cumsum(terms, axis=-1)), axis=-1)
        window: Values = total[..., 1:] - total[..., first]
        return window

    n = sum_over_window(is_known.astype(np.float64))
    t, tt = sum_over_window(is_known * at), sum_over_window(is_known * at * at)
    spread = n * tt - t * t
    next_known = _find_next_known_index(is_known)[..., first]
    earliest = np.minimum(next_known, count - 1)
    enough = (n >= 2) & is_known & (at - at[earliest] >= 0.5 - 1e-9) & (spread > 0)
    lean = n * sum_over_window(y * at) - t * sum_over_window(y)
    np.divide(lean, spread, out=slopes, where=enough)
    # Long cumulative sums leave rounding errors, so set the slope of constant values to exactly zero.
    changes = _count_value_changes(y, is_known)
    slopes[enough & (changes == np.take_along_axis(changes, earliest, axis=-1))] = 0.0
    before = _find_last_known_index(is_known)[..., np.maximum(first - 1, 0)]
    elapsed = np.where(np.take_along_axis(is_known, before, axis=-1), at - at[before], 0.0)
    is_late = is_known & ~enough & (elapsed > 1) & (elapsed <= LATE_SLOPE_MS / span_ms)
    rise = y - np.take_along_axis(y, before, axis=-1)
    np.divide(rise, elapsed, out=slopes, where=is_late)
    return np.asarray(slopes / span_ms * 1000.0)


def compute_latest_slope(
    times_ms: NDArray[np.int64], values: Values, span_ms: float, since_ms: Values | float = -np.inf
) -> Values:
    """Return the current slope of each row of `values`, per second, from a least-squares fit.

    The fit uses the samples from the last `span_ms`, except those before `since_ms`.
    """
    at = (times_ms - times_ms[-1]) / span_ms
    inside = at >= -1.0 - 1e-9
    since = np.broadcast_to(since_ms, len(values))
    later = times_ms[inside] >= since[:, None]
    at, values = at[inside], values[:, inside]
    is_known = ~np.isnan(values) & later
    n, t, tt = is_known.sum(axis=1), is_known @ at, is_known @ (at * at)
    # Subtract the minimum so that constant values have a slope of exactly zero.
    least = np.where(is_known, values, np.inf).min(axis=1, keepdims=True)
    y = np.where(is_known, values - least, 0.0)
    spread = n * tt - t * t
    earliest = at[np.argmax(is_known, axis=1)]
    covers = (-earliest >= 0.5 - 1e-9) | ~later.all(axis=1)
    enough = (n >= 2) & is_known[:, -1] & covers & (spread > 0)
    slopes = np.full(len(values), np.nan)
    np.divide(n * (y @ at) - t * y.sum(axis=1), spread, out=slopes, where=enough)
    return np.asarray(slopes / span_ms * 1000.0)


def _find_next_known_index(is_known: NDArray[np.bool_]) -> NDArray[np.intp]:
    """For each position, return the index of the first known value from there on, or the length if there is none."""
    count = is_known.shape[-1]
    place = np.where(is_known, np.arange(count), count)
    return np.minimum.accumulate(place[..., ::-1], axis=-1)[..., ::-1]


def _find_last_known_index(is_known: NDArray[np.bool_]) -> NDArray[np.intp]:
    """For each position, return the index of the last known value up to it, or 0 if there is none."""
    return np.maximum.accumulate(np.where(is_known, np.arange(is_known.shape[-1]), 0), axis=-1)


def _count_value_changes(values: Values, is_known: NDArray[np.bool_]) -> NDArray[np.intp]:
    """Return a running count of how often the value has changed, skipping unknown values."""
    if not is_known.all():
        values = np.take_along_axis(values, _find_last_known_index(is_known), axis=-1)
    moved = np.zeros(values.shape, np.bool_)
    moved[..., 1:] = values[..., 1:] != values[..., :-1]
    return np.cumsum(moved, axis=-1)


def convert_to_per_minute_rate(pace: Values) -> Values:
    return pace * 60.0


def compute_drain_time(total: Values, pace: Values, span_s: float) -> Values:
    """Return the estimated number of seconds until a queue is empty.

    `pace` is the queue's growth in messages per second, measured over the last `span_s` seconds. The result is zero for
    an empty queue, and infinite for a queue that is not shrinking.
    """
    total, pace = np.broadcast_arrays(np.asarray(total, np.float64), np.asarray(pace, np.float64))
    seconds = np.full(total.shape, np.nan)
    with np.errstate(invalid="ignore"):
        falls = pace * span_s < -_STILL
        np.divide(total, -pace, out=seconds, where=falls)
        seconds = np.where(~falls & (total > 0) & ~np.isnan(pace), np.inf, seconds)
        return np.where(total == 0, 0.0, seconds)
