"""Represents metric samples, and aggregates them over time and across objects.

A sample is either one poll or a rollup of one minute, ten minutes or one hour. The same code builds rollups and chart
points.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series.metrics import METRICS, RATES, Kind, MetricType
from brokers.metrics.series.rates import (
    HOLDS_LONGEST_MS,
    HOLDS_MS,
    MIN_RATE_SPAN_MS,
    compute_counter_increases,
    compute_gap_thresholds_ms,
    compute_rates_with_forward_fill,
    count_gaps_before_each_sample,
    forward_fill_gauge,
)


@dataclass(frozen=True, slots=True)
class SampleTimes:
    """The timestamps of a broker's metric samples, in order, with details about each sample.

    A sample summarizes one or more polls and is timestamped with the last of them.

    - `polls`: the number of polls in each sample.
    - `resolution_ms`: each sample's rollup resolution, or 0 if the sample is a single raw poll.
    """

    times_ms: NDArray[np.int64]
    cadences_ms: NDArray[np.int64]
    complete: NDArray[np.bool_]
    polls: NDArray[np.int64]
    resolution_ms: NDArray[np.int64]

    def __len__(self) -> int:
        return len(self.times_ms)

    def select_samples(self, where: slice | NDArray[np.bool_] | NDArray[np.intp]) -> SampleTimes:
        return SampleTimes(*(getattr(self, name)[where] for name in TIME_FIELDS))


TIME_FIELDS = ("times_ms", "cadences_ms", "complete", "polls", "resolution_ms")


def build_empty_sample_times() -> SampleTimes:
    none = np.empty(0, dtype=np.int64)
    return SampleTimes(none, none, np.empty(0, dtype=np.bool_), none, none)


def concatenate_sample_times(parts: Sequence[SampleTimes]) -> SampleTimes:
    if len(parts) < 2:
        return parts[0] if parts else build_empty_sample_times()
    return SampleTimes(*(np.concatenate([getattr(part, name) for part in parts]) for name in TIME_FIELDS))


@dataclass(frozen=True, slots=True)
class MetricSamples:
    """One metric's samples, as arrays with one row per object and one column per sample.

    A sample summarizes one or more polls, and `last` is its final value. The other fields depend on the metric type:

    - For a gauge, `low` and `high` are the minimum and maximum, `total` is the sum of the values, and `weight` is the
      number of values.
    - For a counter, `low` and `high` are the lowest and highest rate per second, `total` is the increase, and `weight`
      is the milliseconds over which it was measured.

    Unknown values are 0 in `total` and `weight`, and NaN in the other fields.
    """

    last: Floats
    low: Floats
    high: Floats
    total: Floats
    weight: Floats

    def select_samples(self, where: slice | NDArray[np.bool_] | NDArray[np.intp]) -> MetricSamples:
        last = self.last[:, where]
        # For raw polls, the bounds are the same array as the values. Keep them shared.
        low = last if self.low is self.last else self.low[:, where]
        high = last if self.high is self.last else self.high[:, where]
        return MetricSamples(last, low, high, self.total[:, where], self.weight[:, where])

    def select_objects(self, where: NDArray[np.intp]) -> MetricSamples:
        return MetricSamples(self.last[where], self.low[where], self.high[where], self.total[where], self.weight[where])


FIELDS = ("last", "low", "high", "total", "weight")


def concatenate_samples(parts: Sequence[MetricSamples]) -> MetricSamples:
    """Concatenate samples along the time axis."""
    if len(parts) == 1:
        return parts[0]
    done: dict[tuple[int, ...], Floats] = {}
    fields = []
    for name in FIELDS:
        arrays = [getattr(part, name) for part in parts]
        # For raw polls, `last`, `low` and `high` are the same array.
        key = tuple(map(id, arrays))
        if key not in done:
            done[key] = np.concatenate(arrays, axis=1)
        fields.append(done[key])
    return MetricSamples(*fields)


def get_metric_type(kind: Kind, metric: str) -> MetricType:
    """Return whether a stored metric is a gauge, counter or state. Unknown metrics are treated as gauges."""
    return _SHAPES.get((kind, metric), MetricType.GAUGE)


_SHAPES = {(kind, metric.name): metric.shape for kind, metrics in METRICS.items() for metric in metrics}


def build_samples_for_rarely_polled_gauge(polls: SampleTimes, values: Floats, presence: Floats) -> MetricSamples:
    """Build samples for a gauge that isn't fetched in every poll.

    The polls that skipped the gauge get its last known value. Values are NaN wherever `presence` is 0, which means that
    the object didn't exist in that poll.
    """
    held_values = forward_fill_gauge(
        polls.times_ms, values, compute_gap_thresholds_ms(polls.cadences_ms), polls.complete, presence
    )
    return build_gauge_samples(np.where(presence > 0, held_values, np.nan))


def build_gauge_samples(values: Floats) -> MetricSamples:
    """Build samples from a gauge's raw values. Unknown values stay unknown."""
    is_known = ~np.isnan(values)
    return MetricSamples(values, values, values, np.where(is_known, values, 0.0), is_known.astype(np.float64))


def build_counter_samples(polls: SampleTimes, counter: Floats, presence: Floats) -> MetricSamples:
    """Build samples from a counter's raw values.

    The polls that skipped the counter get the last known rate. Rates are NaN wherever `presence` is 0, which means that
    the object didn't exist in that poll.
    """
    if len(polls) == 0:
        return MetricSamples(counter, counter, counter, counter, counter)
    gap_ms = compute_gap_thresholds_ms(polls.cadences_ms)
    rate = np.where(
        presence > 0, compute_rates_with_forward_fill(polls.times_ms, counter, gap_ms, polls.complete, presence), np.nan
    )
    # Measure the increase since the previous reading, but not across a gap or a period when the object was absent.
    same = count_gaps_before_each_sample(polls.times_ms, gap_ms)
    began_ms = polls.times_ms[np.searchsorted(same, same)]
    away_ms = np.maximum.accumulate(np.where(presence > 0, began_ms, polls.times_ms + 1), axis=1)
    late_ms = np.concatenate((gap_ms[:1], gap_ms)) if len(gap_ms) else np.zeros(1)
    held_ms = np.minimum(HOLDS_LONGEST_MS, polls.times_ms - away_ms)
    limit_ms: Floats = np.maximum(late_ms, held_ms)
    grown, over_ms = compute_counter_increases(polls.times_ms, counter, limit_ms)
    return MetricSamples(counter, rate, rate, grown, over_ms)


def find_interval_start_indexes(polls: SampleTimes, start_ms: int, step_ms: int) -> NDArray[np.intp]:
    """Return the index of the first sample in each non-empty interval of `step_ms`, aligned to `start_ms`."""
    if len(polls) == 0:
        return np.empty(0, dtype=np.intp)
    step = (polls.times_ms - start_ms) // step_ms
    return np.concatenate(([0], np.flatnonzero(np.diff(step)) + 1))


def aggregate_sample_times(polls: SampleTimes, begins: NDArray[np.intp]) -> SampleTimes:
    """Merge each group of consecutive samples into one. `begins` holds the index at which each group starts."""
    if len(begins) == len(polls):
        return polls
    ends = np.append(begins[1:], len(polls)) - 1
    return SampleTimes(
        polls.times_ms[ends],
        np.maximum.reduceat(polls.cadences_ms, begins),
        np.logical_and.reduceat(polls.complete, begins),
        np.add.reduceat(polls.polls, begins),
        np.maximum.reduceat(polls.resolution_ms, begins),
    )


def aggregate_samples(
    cells: MetricSamples, begins: NDArray[np.intp], fields: frozenset[str] = frozenset(FIELDS)
) -> MetricSamples:
    """Downsample a metric by merging each group of consecutive samples into one.

    `begins` holds the index at which each group starts. `fields` names the statistics to compute, and the others may be
    NaN in the result.
    """
    if len(begins) == cells.last.shape[1]:
        return cells
    unknown = np.broadcast_to(np.nan, (len(cells.last), len(begins)))
    return MetricSamples(
        _find_last_value_per_interval(cells.last, begins) if "last" in fields else unknown,
        np.fmin.reduceat(cells.low, begins, axis=1) if "low" in fields else unknown,
        np.fmax.reduceat(cells.high, begins, axis=1) if "high" in fields else unknown,
        np.add.reduceat(cells.total, begins, axis=1) if "total" in fields else unknown,
        np.add.reduceat(cells.weight, begins, axis=1) if "weight" in fields else unknown,
    )


def _find_last_value_per_interval(values: Floats, begins: NDArray[np.intp]) -> Floats:
    count = values.shape[1]
    if count == 0:
        return values
    place = np.where(np.isnan(values), -1, np.arange(count))
    last = np.maximum.reduceat(place, begins, axis=1)
    return np.where(last >= 0, np.take_along_axis(values, np.maximum(last, 0), axis=1), np.nan)


@dataclass(frozen=True, slots=True)
class DisplayValues:
    """One metric's values for a chart, with their bounds. Each array has a row per object and a column per sample."""

    values: Floats
    low: Floats
    high: Floats


def compute_display_values(cells: MetricSamples, kind: Kind, name: str) -> DisplayValues:
    """Convert a metric's stored samples to the values shown on a chart.

    The value shown for a sample depends on the metric type:

    - A gauge shows its mean.
    - A counter shows its last value.
    - A state shows its last value, and `high` holds its worst value.
    - A rate shows the counter's increase per second. If the sample spans less than 9 seconds, which is too short for a
      stable rate, the rate stored with the sample is shown instead.
    """
    if name in RATES:
        enough = cells.weight >= MIN_RATE_SPAN_MS
        values = np.where(enough, cells.total / np.where(enough, cells.weight, 1) * 1000.0, cells.high)
        # The mean over whole intervals can lie outside the range of the trailing rates.
        return DisplayValues(values, np.fmin(cells.low, values), np.fmax(cells.high, values))
    shape = get_metric_type(kind, name)
    if shape is MetricType.COUNTER:
        return DisplayValues(cells.last, cells.last, cells.last)
    if shape is MetricType.STATE:
        return DisplayValues(cells.last, cells.last, np.fmax(cells.last, cells.high))
    is_known = cells.weight > 0
    values = np.where(is_known, cells.total / np.where(is_known, cells.weight, 1), np.nan)
    # Rounding can put the mean of large numbers slightly outside its bounds.
    return DisplayValues(np.clip(values, cells.low, cells.high), cells.low, cells.high)


@dataclass(slots=True)
class MetricSum:
    """Sums a metric across objects for each sample, one batch of objects at a time."""

    ticks: SampleTimes
    is_rate: bool
    is_gauge: bool
    _sums: dict[str, Floats]
    _weight: Floats
    _present: NDArray[np.bool_]
    _broken: NDArray[np.bool_]

    @classmethod
    def create_empty(cls, polls: SampleTimes, kind: Kind, name: str) -> MetricSum:
        count = len(polls)
        return cls(
            polls,
            name in RATES,
            name not in RATES and get_metric_type(kind, name) is MetricType.GAUGE,
            {field: np.zeros(count) for field in ("last", "low", "high", "total", "grown")},
            np.zeros(count),
            np.zeros(count, dtype=np.bool_),
            np.zeros(count, dtype=np.bool_),
        )

    def add_object_batch(self, cells: MetricSamples, presence: Floats) -> None:
        """`presence` has, for each object and sample, the number of that sample's polls in which the object existed."""
        present = presence > 0
        self._present |= present.any(axis=0)
        part = presence / np.maximum(self.ticks.polls, 1)
        if self.is_rate:
            counted = cells.weight > 0
            rate = np.where(counted, cells.total / np.where(counted, cells.weight, 1), cells.high / 1000.0)
            unknown = np.isnan(rate) | np.isnan(cells.high)
            self._broken |= (present & unknown & ~self._find_objects_too_new_for_rate(part)).any(axis=0)
            # For raw polls, sum the rates, whose periods may differ. For rollups, sum the increases.
            self._sums["total"] += np.where(counted & ~unknown, rate, 0.0).sum(axis=0)
            self._sums["grown"] += cells.total.sum(axis=0)
            self._weight = np.fmax(self._weight, cells.weight.max(axis=0, initial=0.0))
            self._sums["low"] += np.nansum(np.where(present, cells.low, 0.0), axis=0)
            self._sums["high"] += np.nansum(np.where(present, cells.high, 0.0), axis=0)
        elif self.is_gauge and cells.low is cells.last:
            # These are raw polls, whose bounds equal their values.
            added = np.where(present, cells.last, 0.0).sum(axis=0)
            self._broken |= np.isnan(added)
            for field in ("total", "low", "high"):
                self._sums[field] += np.nan_to_num(added)
        elif self.is_gauge:
            is_known = cells.weight > 0
            self._broken |= (present & ~is_known).any(axis=0)
            mean = np.where(is_known, cells.total / np.where(is_known, cells.weight, 1), 0.0)
            self._sums["total"] += (mean * part).sum(axis=0)
            low = np.where(part < 1, np.fmin(cells.low, 0.0), cells.low)
            self._sums["low"] += np.where(is_known, low, 0.0).sum(axis=0)
            self._sums["high"] += np.where(is_known, cells.high, 0.0).sum(axis=0)
        else:
            self._broken |= (present & np.isnan(cells.last)).any(axis=0)
        self._sums["last"] += np.nansum(np.where(present, cells.last, 0.0), axis=0)

    def add_precomputed_sums(self, places: NDArray[np.intp], sums: Mapping[str, Floats]) -> None:
        """Add gauge values that have already been summed across objects.

        - `places`: the indexes of the samples to update.
        - `sums`: the values to add, keyed by statistic, such as `low` or `high`. Unknown values are NaN.

        Use this only for objects that existed in every poll that these samples cover.
        """
        self._present[places] = True
        self._broken[places] |= np.isnan(sums["total"])
        for field, values in sums.items():
            self._sums[field][places] += np.nan_to_num(values)

    def to_samples(self) -> MetricSamples:
        """Return the sum as one row. A sample is NaN if no object existed or any object's value is unknown."""
        unknown = self._broken | ~self._present
        weight = self._weight if self.is_rate else self.ticks.polls.astype(np.float64)
        total = self._sums["total"] * weight
        if self.is_rate:
            total = np.where(self.ticks.polls > 1, self._sums["grown"], total)
        sums = {name: np.where(unknown, np.nan, self._sums[name])[np.newaxis] for name in ("last", "low", "high")}
        if not (self.is_rate or self.is_gauge):
            sums["low"] = sums["high"] = sums["last"]
        return MetricSamples(
            sums["last"],
            sums["low"],
            sums["high"],
            np.where(unknown, 0.0, total)[np.newaxis],
            np.where(unknown, 0.0, weight)[np.newaxis],
        )

    def _find_objects_too_new_for_rate(self, part: Floats) -> NDArray[np.bool_]:
        absent = np.cumsum(np.maximum(1.0 - part, 0.0), axis=1)
        since = np.searchsorted(self.ticks.times_ms, self.ticks.times_ms - HOLDS_MS)
        previous = np.maximum(since - 1, 0)
        before = np.where(since > 0, absent[:, previous], 0.0)
        return absent - before > 0
