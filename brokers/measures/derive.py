"""Derived measures as pure functions on arrays of stored ones: sums, gaps, ratios, pace. NaN is *unknown* throughout.

All of them work on one moment of many objects as well as on many moments of one: the last axis is time where one is
meant. A measure of several objects, or of a step that sums many readings up, is computed from the sums of what it
needs, so that a ratio is a ratio of sums and never a mean of ratios.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

Values = NDArray[np.float64]

# A change of less than this many messages over the whole span of a slope is no change: half a message can't go.
_STILL = 0.5


def ratio(part: Values, total: Values) -> Values:
    """Return part / whole; unknown where the whole is zero or unknown."""
    part, total = np.broadcast_arrays(np.asarray(part, np.float64), np.asarray(total, np.float64))
    ratios = np.full(total.shape, np.nan)
    with np.errstate(invalid="ignore"):
        np.divide(part, total, out=ratios, where=total > 0)
    return ratios


def slope(times_ms: NDArray[np.int64] | Values, values: Values, span_ms: float) -> Values:
    """Return at each time the least-squares slope per second of the values over the last `span_ms`.

    `values` has time as its last axis. A line through all readings is moved little by the teeth of a saw, where a
    difference of two of them is. Unknown where the readings known in the span are fewer than two, or cover less
    than half of it.
    """
    slopes = np.full(values.shape, np.nan)
    count = len(times_ms)
    if count < 2:
        return slopes
    # In units of the span and from its beginning, so that sums of squares keep their digits.
    at = (np.asarray(times_ms, np.float64) - float(times_ms[0])) / span_ms
    is_known = ~np.isnan(values)
    # From the least one, so that a deep queue that stands still has no slope by rounding.
    y = np.where(is_known, values - np.fmin.reduce(values, axis=-1, keepdims=True), 0.0)
    first = np.searchsorted(at, at - 1.0 - 1e-9, side="left")

    def sums(terms: Values) -> Values:
        total = np.concatenate((np.zeros((*terms.shape[:-1], 1)), np.cumsum(terms, axis=-1)), axis=-1)
        window: Values = total[..., 1:] - total[..., first]
        return window

    n = sums(is_known.astype(np.float64))
    t, tt = sums(is_known * at), sums(is_known * at * at)
    spread = n * tt - t * t
    earliest = np.minimum(_next_known(is_known)[..., first], count - 1)
    enough = (n >= 2) & is_known & (at - at[earliest] >= 0.5 - 1e-9) & (spread > 0)
    lean = n * sums(y * at) - t * sums(y)
    np.divide(lean, spread, out=slopes, where=enough)
    # Sums over a long time leave a rest, and a queue that stands still is not one that grows.
    changes = _changes(y, is_known)
    slopes[enough & (changes == np.take_along_axis(changes, earliest, axis=-1))] = 0.0
    return slopes / span_ms * 1000.0


def slope_now(
    times_ms: NDArray[np.int64], values: Values, span_ms: float, since_ms: Values | float = -np.inf
) -> Values:
    """Return `slope` at the last time alone, for a row of values an object.

    `since_ms`: what an object did before that is another story; two readings since are enough then.
    """
    at = (times_ms - times_ms[-1]) / span_ms
    inside = at >= -1.0 - 1e-9
    since = np.broadcast_to(since_ms, len(values))
    later = times_ms[inside] >= since[:, None]
    at, values = at[inside], values[:, inside]
    is_known = ~np.isnan(values) & later
    n, t, tt = is_known.sum(axis=1), is_known @ at, is_known @ (at * at)
    # From the least one: zero all along is a slope of zero, without a rest.
    least = np.where(is_known, values, np.inf).min(axis=1, keepdims=True)
    y = np.where(is_known, values - least, 0.0)
    spread = n * tt - t * t
    earliest = at[np.argmax(is_known, axis=1)]
    covers = (-earliest >= 0.5 - 1e-9) | ~later.all(axis=1)
    enough = (n >= 2) & is_known[:, -1] & covers & (spread > 0)
    slopes = np.full(len(values), np.nan)
    np.divide(n * (y @ at) - t * y.sum(axis=1), spread, out=slopes, where=enough)
    return slopes / span_ms * 1000.0


def _next_known(is_known: NDArray[np.bool_]) -> NDArray[np.intp]:
    """Return where the next known reading is from each place on; where there is none, the number of places."""
    count = is_known.shape[-1]
    place = np.where(is_known, np.arange(count), count)
    return np.minimum.accumulate(place[..., ::-1], axis=-1)[..., ::-1]


def _changes(values: Values, is_known: NDArray[np.bool_]) -> NDArray[np.intp]:
    """Return how often the known values had changed by each place."""
    if not is_known.all():
        last = np.maximum.accumulate(np.where(is_known, np.arange(is_known.shape[-1]), 0), axis=-1)
        values = np.take_along_axis(values, last, axis=-1)
    moved = np.zeros(values.shape, np.bool_)
    moved[..., 1:] = values[..., 1:] != values[..., :-1]
    return np.cumsum(moved, axis=-1)


def growth(pace: Values) -> Values:
    """Return messages per minute from messages per second."""
    return pace * 60.0


def drain_time(total: Values, pace: Values, span_s: float) -> Values:
    """Return how many seconds it takes to empty at this pace (messages per second over the last `span_s`).

    Zero where it is empty, infinite (never) where it grows or stands still with messages in it.
    """
    total, pace = np.broadcast_arrays(np.asarray(total, np.float64), np.asarray(pace, np.float64))
    seconds = np.full(total.shape, np.nan)
    with np.errstate(invalid="ignore"):
        falls = pace * span_s < -_STILL
        np.divide(total, -pace, out=seconds, where=falls)
        seconds = np.where(~falls & (total > 0) & ~np.isnan(pace), np.inf, seconds)
        return np.where(total == 0, 0.0, seconds)
