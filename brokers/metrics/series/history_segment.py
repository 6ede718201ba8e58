"""Reads a time range of metric history at one resolution, from compacted blocks and raw snapshots."""

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series import blocks, snapshots
from brokers.metrics.series.codec import PackedTable
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.coverage import TimeRangeWithResolution
from brokers.metrics.series.current import find_common_indexes
from brokers.metrics.series.index import SnapshotRow
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import SELDOM, Kind, MetricType
from brokers.metrics.series.rates import HOLDS_LONGEST_MS, HOLDS_MS
from brokers.metrics.series.samples import (
    FIELDS,
    MetricSamples,
    SampleTimes,
    aggregate_samples,
    build_counter_samples,
    build_gauge_samples,
    build_samples_for_rarely_polled_gauge,
    concatenate_sample_times,
    find_interval_start_indexes,
    get_metric_type,
)
from brokers.metrics.series.snapshots import find_index_of_object_id
from brokers.metrics.series.spans import HistoryPeriodRow

logger = logging.getLogger(__name__)

# How much earlier raw history is read, so that the first rates in a range are known.
CONTEXT_MS = HOLDS_MS + 60_000
# The same for metrics that are collected infrequently.
LONG_CONTEXT_MS = HOLDS_LONGEST_MS + 60_000
# The fields that a rollup stores for each metric shape. A state has no mean, and its low value is its last.
KEPT = {MetricType.GAUGE: FIELDS, MetricType.COUNTER: FIELDS, MetricType.STATE: ("last", "high")}
ALL_FIELDS = frozenset(FIELDS)

OpenBlocks = Mapping[tuple[int, int], blocks.StorageBlock]
Tables = Sequence[tuple[int, PackedTable]]


@dataclass(frozen=True, slots=True)
class SampleRange:
    """Maps the indexes of `samples` in a stored period of history to their `places` in a query result."""

    span_id: int
    span_start_ms: int
    samples: NDArray[np.intp]
    places: NDArray[np.intp]

    @property
    def indexes_in_result(self) -> slice | NDArray[np.intp]:
        """The samples' positions in the result, as a slice if they are contiguous."""
        return to_slice_if_contiguous(self.places)

    def is_within_block(self, block: blocks.StorageBlock) -> bool:
        """Return whether this range is non-empty and `block` contains all of its samples."""
        return len(self.samples) > 0 and int(self.samples[-1]) < block.samples


@dataclass(frozen=True, slots=True)
class HistorySegment:
    """A time range of metric history at one resolution.

    A segment can start with a few samples from before the requested range, which are needed to compute rates. `first`
    is the index of the first sample inside the range.
    """

    level: Level
    ticks: SampleTimes
    first: int
    sources: Sequence[SampleRange]
    rows: Sequence[SnapshotRow]
    # The sample index of each snapshot in `rows`.
    row_places: NDArray[np.intp]

    @property
    def times_in_range(self) -> SampleTimes:
        return self.ticks.select_samples(slice(self.first, None))

    def read_metric_samples(
        self,
        kind: Kind,
        slots: NDArray[np.uint32],
        metrics: Sequence[str],
        open_blocks: OpenBlocks,
        tables: Tables,
        fields: frozenset[str] = ALL_FIELDS,
        step_ms: int = 0,
    ) -> tuple[Floats, dict[str, MetricSamples]]:
        """Read the given metrics for the sorted object IDs in `slots`, and return (presence, samples).

        - `presence`: for each object and sample, the number of polls in which the object existed.
        - `samples`: the samples, keyed by metric name.

        If `step_ms` is set, samples are merged into intervals of that length, aligned to the Unix epoch.
        """
        inside = slice(self.first, None)
        begins = find_interval_start_indexes(self.times_in_range, 0, step_ms) if step_ms else None
        stored = self._select_metrics_that_have_data(metrics, open_blocks, tables)
        if self.level is not Level.RAW:
            presence, cells = self._read_rollups(kind, slots, stored, open_blocks, fields)
            if begins is not None:
                cells = {name: aggregate_samples(samples, begins, fields) for name, samples in cells.items()}
        else:
            presence, values = self.read_raw_values(slots, stored, open_blocks, tables)
            if begins is None:
                cells = {
                    name: build_raw_samples(kind, name, self.ticks, column, presence) for name, column in values.items()
                }
                cells = {name: samples.select_samples(inside) for name, samples in cells.items()}
            else:
                cells = {
                    name: self._downsample_raw_values(kind, name, column, presence, begins)
                    for name, column in values.items()
                }
        presence = presence[:, inside]
        if begins is not None:
            presence = np.add.reduceat(presence, begins, axis=1)
        nothing = _build_rollup_samples({}, presence.shape)
        return presence, {name: cells.get(name, nothing) for name in metrics}

    def _select_metrics_that_have_data(
        self, metrics: Sequence[str], open_blocks: OpenBlocks, tables: Tables
    ) -> list[str]:
        names = ("",) if self.level is Level.RAW else (":last", ":high")
        return [
            metric
            for metric in metrics
            if any(block.has_column(metric + name) for name in names for block in open_blocks.values())
            or any(table.columns.get(metric) is not None for _, table in tables)
        ]

    def _downsample_raw_values(
        self, kind: Kind, name: str, values: Floats, presence: Floats, begins: NDArray[np.intp]
    ) -> MetricSamples:
        """Downsample a metric's raw values into intervals that start at the sample indexes in `begins`."""
        still = np.flatnonzero((values == values[:, :1]).all(axis=1) & presence.all(axis=1))
        # Constant objects differ only in their value, so compute the first one and reuse the result.
        alone = np.setdiff1d(np.arange(len(values)), still[1:])
        cells = build_raw_samples(kind, name, self.ticks, values[alone], presence[alone]).select_samples(
            slice(self.first, None)
        )
        cells = aggregate_samples(cells, begins)
        if len(still) < 2:
            return cells
        like = np.arange(len(values))
        like[still] = still[0]
        cells = cells.select_objects(np.searchsorted(alone, like))
        cells.last[still] = values[still, :1]
        if get_metric_type(kind, name) is not MetricType.COUNTER:
            cells.low[still] = cells.high[still] = values[still, :1]
            cells.total[still] = values[still, :1] * cells.weight[still]
        return cells

    def read_raw_values(
        self, slots: NDArray[np.uint32], metrics: Sequence[str], open_blocks: OpenBlocks, tables: Tables
    ) -> tuple[Floats, dict[str, Floats]]:
        """Return, for every poll, which objects existed and what their metric values were.

        The result includes the polls just before the time range, which are needed to compute rates.
        """
        presence = np.zeros((len(slots), len(self.ticks)))
        values = {name: np.full(presence.shape, np.nan) for name in metrics}
        self._copy_values_from_blocks(slots, open_blocks, {blocks.PRESENCE: presence, **values})
        if self.rows:
            at, figures = snapshots.build_metric_matrices(len(self.rows), tables, slots, metrics)
            where = to_slice_if_contiguous(self.row_places)
            presence[:, where] = at
            for name in metrics:
                values[name][:, where] = figures[name]
        return presence, values

    def _read_rollups(
        self,
        kind: Kind,
        slots: NDArray[np.uint32],
        metrics: Sequence[str],
        open_blocks: OpenBlocks,
        fields: frozenset[str],
    ) -> tuple[Floats, dict[str, MetricSamples]]:
        count = (len(slots), len(self.ticks))
        by_metric = {
            name: {field: np.full(count, np.nan) for field in KEPT[get_metric_type(kind, name)] if field in fields}
            for name in metrics
        }
        presence = np.zeros(count)
        into = {f"{name}:{field}": values for name, columns in by_metric.items() for field, values in columns.items()}
        self._copy_values_from_blocks(slots, open_blocks, {blocks.PRESENCE: presence, **into})
        return presence, {name: _build_rollup_samples(columns, count) for name, columns in by_metric.items()}

    def _copy_values_from_blocks(
        self, slots: NDArray[np.uint32], open_blocks: OpenBlocks, into: Mapping[str, Floats]
    ) -> None:
        """Copy stored metric values into the output matrices (`into`), one row per object."""
        if len(slots) == 1:
            self._copy_values_for_one_object(int(slots[0]), open_blocks, into)
            return
        numbers = np.unique(slots // blocks.GROUP).tolist()
        for source in self.sources:
            for group in numbers:
                block = open_blocks.get((source.span_id, group))
                if block is None or not source.is_within_block(block):
                    continue
                targets, rows = find_common_indexes(slots, block.slots)
                if not len(rows):
                    continue
                where, block_rows = source.indexes_in_result, rows.tolist()
                for values, column in _iter_block_columns(
                    source, block, into, partial(block.read_column, rows=block_rows)
                ):
                    if isinstance(where, slice):
                        values[to_slice_if_contiguous(targets), where] = column
                    else:
                        values[np.ix_(targets, where)] = column

    def _copy_values_for_one_object(self, slot: int, open_blocks: OpenBlocks, into: Mapping[str, Floats]) -> None:
        """A fast path of `_copy_values_from_blocks`, for the most common kind of read."""
        group, slots, row = slot // blocks.GROUP, None, -1
        for source in self.sources:
            block = open_blocks.get((source.span_id, group))
            if block is None or not source.is_within_block(block):
                continue
            if block.slots is not slots:
                slots, row = block.slots, find_index_of_object_id(block.slots, slot)
            if row < 0:
                continue
            where = source.indexes_in_result
            for values, column in _iter_block_columns(
                source, block, into, partial(block.read_samples_for_object, row=row)
            ):
                values[0, where] = column


def _iter_block_columns(
    source: SampleRange, block: blocks.StorageBlock, into: Mapping[str, Floats], read: Callable[[str], Floats | float]
) -> Iterator[tuple[Floats, Floats | float]]:
    """Yield each output matrix in `into` with its values from `block`. Missing and corrupt metrics are skipped."""
    takes_all = len(source.samples) == block.samples
    for name, values in into.items():
        if not block.has_column(name):
            continue
        try:
            column = read(name)
        except CorruptBlockError as error:
            # A corrupt column is treated as a gap.
            logger.warning("A block of span %s: %s", source.span_id, error)
            continue
        yield values, column if takes_all or isinstance(column, float) else column[..., source.samples]


def _build_rollup_samples(columns: Mapping[str, Floats], count: tuple[int, ...]) -> MetricSamples:
    """Build MetricSamples from stored rollup columns, filling in defaults for any missing columns."""
    none, zero = np.broadcast_to(np.nan, count), np.broadcast_to(0.0, count)
    for name in columns.keys() & {"total", "weight"}:
        columns[name][np.isnan(columns[name])] = 0.0
    last = columns.get("last", none)
    return MetricSamples(
        last,
        columns.get("low", last),
        columns.get("high", none),
        columns.get("total", zero),
        columns.get("weight", zero),
    )


def to_slice_if_contiguous(places: NDArray[np.intp]) -> slice | NDArray[np.intp]:
    """Return sorted indexes as a slice if they are contiguous, and unchanged otherwise."""
    count = len(places)
    if count and places[-1] - places[0] == count - 1:
        return slice(int(places[0]), int(places[0]) + count)
    return places


def build_raw_samples(kind: Kind, metric: str, polls: SampleTimes, values: Floats, presence: Floats) -> MetricSamples:
    """Convert a metric's per-poll values to MetricSamples, using the conversion for its metric type."""
    if get_metric_type(kind, metric) is MetricType.COUNTER:
        return build_counter_samples(polls, values, presence)
    # Other metrics are read in every poll, so unknown values are not carried forward.
    if metric in SELDOM:
        return build_samples_for_rarely_polled_gauge(polls, values, presence)
    return build_gauge_samples(values)


def build_snapshot_times(rows: Sequence[SnapshotRow]) -> SampleTimes:
    count = len(rows)
    return SampleTimes(
        np.fromiter((row.at_ms for row in rows), np.int64, count),
        np.fromiter((row.cadence_ms for row in rows), np.int64, count),
        np.fromiter((row.complete for row in rows), np.bool_, count),
        np.ones(count, dtype=np.int64),
        np.zeros(count, dtype=np.int64),
    )


def build_segment(
    stretch: TimeRangeWithResolution,
    spans: Sequence[HistoryPeriodRow],
    rows: Sequence[SnapshotRow],
    context_ms: int = CONTEXT_MS,
) -> HistorySegment:
    """Combine compacted history and raw snapshots in time order. If a poll appears in both, the snapshot is used."""
    since_ms = stretch.start_ms - (context_ms if stretch.level is Level.RAW else 0)
    spans = [
        span
        for span in spans
        if span.level is stretch.level and span.end_ms > since_ms and span.start_ms < stretch.end_ms
    ]
    rows = [row for row in rows if since_ms <= row.at_ms < stretch.end_ms] if stretch.level is Level.RAW else []
    newer = np.fromiter((row.at_ms for row in rows), np.int64, len(rows))
    chosen: list[NDArray[np.intp]] = []
    parts: list[SampleTimes] = []
    for span in spans:
        polls = span.sample_times
        samples = _find_sample_indexes_in_time_range(polls.times_ms, since_ms, stretch.end_ms, newer)
        chosen.append(samples)
        parts.append(polls if len(samples) == len(polls) else polls.select_samples(samples))
    polls = concatenate_sample_times([*parts, build_snapshot_times(rows)] if rows else parts)
    places = np.arange(len(polls))
    if (polls.times_ms[1:] < polls.times_ms[:-1]).any():
        order = np.argsort(polls.times_ms, kind="stable")
        places[order] = np.arange(len(order))
        polls = polls.select_samples(order)
    sources, begin = [], 0
    for span, samples in zip(spans, chosen, strict=True):
        sources.append(SampleRange(span.id, span.start_ms, samples, places[begin : begin + len(samples)]))
        begin += len(samples)
    first = int(np.searchsorted(polls.times_ms, stretch.start_ms))
    return HistorySegment(stretch.level, polls, first, sources, rows, places[begin:])


def _find_sample_indexes_in_time_range(
    times_ms: NDArray[np.int64], since_ms: int, end_ms: int, newer: NDArray[np.int64]
) -> NDArray[np.intp]:
    """Return the indexes of the times in [since_ms, end_ms) that are not in `newer`. Both arrays must be sorted."""
    begin, end = times_ms.searchsorted((since_ms, end_ms)).tolist()
    samples = np.arange(begin, end)
    if end > begin and len(newer) and newer[0] <= times_ms[end - 1] and newer[-1] >= times_ms[begin]:
        return samples[~np.isin(times_ms[begin:end], newer)]
    return samples
