"""Resamples time series to the same evenly spaced timestamps.

The last sample in each interval becomes the interval's value. Because polls are not evenly spaced, an interval may have
no sample, and then the previous value is repeated. A NaN sample marks a gap, which extends to both of its neighbors.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray


def build_time_grid(start_ms: int, end_ms: int, step_ms: int) -> NDArray[np.int64]:
    """Return timestamps `step_ms` apart up to `end_ms`. The start is rounded down to a multiple of the step."""
    return np.arange(start_ms // step_ms * step_ms, end_ms + 1, step_ms, dtype=np.int64)


def select_polled_times(
    at_ms: NDArray[np.int64], samples_ms: Sequence[NDArray[np.int64]], step_ms: int
) -> NDArray[np.int64]:
    """Keep the timestamps at which some series has a sample. A late poll would otherwise look like a plateau."""
    return at_ms[np.isin(at_ms // step_ms, np.concatenate(samples_ms) // step_ms)] if samples_ms else at_ms


@dataclass(frozen=True, slots=True)
class GridAlignment:
    """Records which sample of a series to show at each timestamp of a chart.

    `index` holds the sample's position in the series. `filled` is false at timestamps that have no sample to show.
    `following` is the position of the next sample if a value is repeated, and otherwise equals `index`.
    """

    index: NDArray[np.int64]
    following: NDArray[np.int64]
    filled: NDArray[np.bool_]

    def resample(self, values: NDArray[np.float64]) -> NDArray[np.float64]:
        """Return one value for each of the chart's timestamps, with NaN for gaps."""
        if not len(values):
            return np.full(len(self.index), np.nan)
        return np.where(self.filled & ~np.isnan(values[self.following]), values[self.index], np.nan)


def align_to_grid(times_ms: NDArray[np.int64], at_ms: NDArray[np.int64], step_ms: int) -> GridAlignment:
    """Choose the sample to show at each of a chart's evenly spaced times (`at_ms`). `times_ms` must be sorted."""
    steps = times_ms // step_ms * step_ms
    index = np.searchsorted(steps, at_ms, side="right") - 1
    if not len(steps):
        return GridAlignment(index, index, np.zeros(len(at_ms), dtype=np.bool_))
    here = np.maximum(index, 0)
    is_between: NDArray[np.bool_] = at_ms != steps[here]
    following = np.minimum(here + is_between, len(steps) - 1)
    # Don't carry the newest sample forward: later values are not known yet.
    return GridAlignment(here, following, (index >= 0) & (at_ms <= steps[-1]))


def get_length_without_trailing_nans(columns: Sequence[NDArray[np.float64]]) -> int:
    """Return the number of points up to and including the last one at which any column has a value."""
    has_value = np.zeros(max((len(column) for column in columns), default=0), dtype=np.bool_)
    for column in columns:
        has_value |= np.isfinite(column)
    indexes = np.flatnonzero(has_value)
    return int(indexes[-1]) + 1 if len(indexes) else 0
