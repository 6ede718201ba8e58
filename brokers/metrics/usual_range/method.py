"""Computes the usual range of a metric for a given time of the week, based on the last six weeks.

Each past week contributes its lowest and highest 10-minute average within 90 minutes of that time. The range runs from
the lowest to the highest of these values. If at least four weeks have data, the single lowest and single highest values
are discarded first, so that one incident or holiday doesn't widen the range.

The 90-minute margin absorbs late-starting jobs and daylight saving time changes, so no time zone is needed.
"""

from dataclasses import dataclass

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view
from numpy.typing import NDArray

from brokers.metrics.derive import Values

STEP_MS = 600_000
WEEKS = 6
# Steps on each side of a time.
MARGIN_STEPS = 9
# A week counts if it has this many of its 19 steps. Otherwise the missing steps could hide a whole batch job.
_MIN_KNOWN_STEPS = 15
_MIN_WEEKS_TO_TRIM = 4

# By unit, the smallest bound that a rule compares with. Without it, one message in an idle queue would be infinitely
# above usual, and a publisher that sends every few minutes would be below usual by chance.
NOISE_FLOORS = {
    "messages": 10.0,
    "offsets": 10.0,
    "s": 60.0,
    "messages/s": 1 / 60,
    "count/s": 1 / 60,
    "count": 0.5,
    "ratio": 0.01,
    "bytes": 2.0**20,
}


@dataclass(frozen=True, slots=True)
class UsualRange:
    """The lower and upper bounds of a metric's usual values over time, for one or more objects such as queues.

    Each array has one row per object and one column per 10-minute interval, starting at `start_ms`.

    - `low`, `high`: the bounds, or NaN if there is too little history.
    - `weeks`: the number of past weeks that the bounds are based on.
    """

    start_ms: int
    low: Values
    high: Values
    weeks: NDArray[np.intp]

    def get_bounds_at(self, times_ms: NDArray[np.int64]) -> tuple[Values, Values]:
        """Return the lower and upper bounds at the given times, with one row per object.

        A time outside the computed period gets the nearest available bounds.
        """
        steps = np.clip((times_ms - self.start_ms) // STEP_MS, 0, self.low.shape[1] - 1)
        return self.low[:, steps], self.high[:, steps]


def compute_usual_range(start_ms: int, averages: Values) -> UsualRange:
    """Compute a metric's usual range from its 10-minute averages in past weeks.

    `averages` has the shape (weeks, objects, times). Each result depends on neighboring times, so the time axis must
    include MARGIN_STEPS extra values before and after the period of interest.
    """
    windows = sliding_window_view(averages, 2 * MARGIN_STEPS + 1, axis=2)
    counts = (~np.isnan(windows)).sum(axis=3) >= _MIN_KNOWN_STEPS
    weeks = counts.sum(axis=0)
    lows = np.where(counts, np.fmin.reduce(windows, axis=3), np.nan)
    highs = np.where(counts, np.fmax.reduce(windows, axis=3), np.nan)
    ignored = (weeks >= _MIN_WEEKS_TO_TRIM).astype(np.intp)[np.newaxis]
    # NaN sorts last.
    low = np.take_along_axis(np.sort(lows, axis=0), ignored, axis=0)[0]
    high = -np.take_along_axis(np.sort(-highs, axis=0), ignored, axis=0)[0]
    return UsualRange(start_ms, low, high, weeks)


def compute_ratio_to_usual_bound(values: Values, bound: Values, unit: str, *, below: bool) -> Values:
    """Divide each value by the upper bound of its usual range, or by the lower bound if `below` is set.

    When a lower bound is near zero, the ratio is raised to at least 1, so that the value isn't reported as unusually
    low.
    """
    floor = NOISE_FLOORS[unit]
    multiples = values / np.maximum(bound, floor)
    return np.where(bound < floor, np.maximum(multiples, 1.0), multiples) if below else multiples
