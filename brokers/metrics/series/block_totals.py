"""Computes totals of stored metrics without decompressing every sample.

Most metrics rarely change, and a constant series is stored as a single number, so its total can be computed directly.
When this shortcut doesn't apply, callers fall back to reading every sample.
"""

from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats, fmax, fmin
from brokers.metrics.series import blocks
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.current import find_common_indexes
from brokers.metrics.series.history_segment import (
    KEPT,
    HistorySegment,
    OpenBlocks,
    SampleRange,
    Tables,
    to_slice_if_contiguous,
)
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import RATES, SELDOM, Kind, MetricType
from brokers.metrics.series.samples import (
    MetricSamples,
    MetricSum,
    aggregate_samples,
    build_gauge_samples,
    get_metric_type,
)

_ONE = np.zeros(1, dtype=np.intp)


def aggregate_metric_per_object(
    segment: HistorySegment, kind: Kind, metric: str, slots: NDArray[np.uint32], open_blocks: OpenBlocks, tables: Tables
) -> MetricSamples | None:
    """Return the minimum, maximum, total and last value of a metric for each object ID in `slots`.

    This is a fast path, and `slots` must be sorted. It returns None if it can't handle the data, in which case the
    caller must read every sample. For example, it can't handle out-of-order samples, or raw samples of counters and
    rarely polled metrics.
    """
    is_raw = segment.level is Level.RAW
    if segment.first or not _are_samples_in_time_order(segment):
        return None
    if is_raw and (metric in SELDOM or get_metric_type(kind, metric) is MetricType.COUNTER):
        return None
    folded = _SampleAccumulator(len(slots))
    certain = 0
    numbers = np.unique(slots // blocks.GROUP).tolist()
    try:
        for source in segment.sources:
            by_block = [
                (open_blocks[key], _aggregate_block(open_blocks[key], source, kind, metric, is_raw))
                for key in _list_block_keys(source, numbers, open_blocks)
            ]
            if not by_block:
                continue
            if any((cells.weight == len(source.samples)).any() for _, cells in by_block):
                certain += len(source.samples)
            targets, rows = find_common_indexes(slots, np.concatenate([block.slots for block, _ in by_block]))
            parts = zip(*(_get_sample_arrays(cells) for _, cells in by_block), strict=True)
            folded.add(targets, MetricSamples(*(np.concatenate(part)[rows] for part in parts)))
    except CorruptBlockError:
        return None
    certain += _add_snapshots_to_accumulator(folded, slots, metric, tables)
    # If only some polls have the metric, its values must be carried forward.
    if is_raw and certain * 2 < len(segment.ticks):
        return None
    return folded.to_samples()


def find_values_constant_over_time(
    segment: HistorySegment, metric: str, slots: NDArray[np.uint32], open_blocks: OpenBlocks, tables: Tables
) -> Floats:
    """Return a metric's value for each object ID in `slots`, with NaN if it isn't constant throughout `segment`.

    `slots` must be sorted, and `segment` must hold raw samples rather than rollups.
    """
    count = len(slots)
    nothing = np.full(count, np.nan)
    value, is_still = nothing.copy(), np.ones(count, dtype=np.bool_)

    def update_constant_mask(targets: NDArray[np.intp], values: Floats) -> None:
        here = np.full(count, np.nan)
        here[targets] = values
        value[:] = np.where(np.isnan(value), here, value)
        # NaN never compares equal, so absent and unknown values are not constant.
        is_still[:] &= here == value

    numbers = np.unique(slots // blocks.GROUP).tolist()
    for source in segment.sources:
        if not len(source.samples):
            continue
        span_blocks = [open_blocks[key] for key in _list_block_keys(source, numbers, open_blocks)]
        if not span_blocks:
            return nothing
        try:
            values = [
                np.where(
                    block.get_values_constant_over_time(blocks.PRESENCE) == 1,
                    block.get_values_constant_over_time(metric),
                    np.nan,
                )
                for block in span_blocks
            ]
        except CorruptBlockError:
            return nothing
        targets, rows = find_common_indexes(slots, np.concatenate([block.slots for block in span_blocks]))
        update_constant_mask(targets, np.concatenate(values)[rows])
    for targets, column in _iter_snapshot_columns(slots, metric, tables):
        update_constant_mask(targets, np.full(len(targets), np.nan) if column is None else column)
    # Corrupt snapshots are missing from `tables`.
    return np.where(is_still, value, np.nan) if len(tables) == len(segment.rows) else nothing


def _iter_snapshot_columns(
    slots: NDArray[np.uint32], metric: str, tables: Tables
) -> Iterator[tuple[NDArray[np.intp], Floats | None]]:
    """Yield an (indexes, values) pair for each snapshot in `tables`.

    `indexes` holds the positions in `slots` of the object IDs that the snapshot contains. `values` holds the metric's
    values for those objects, or is None if the snapshot doesn't have the metric.
    """
    last_slots: NDArray[np.uint32] | None = None
    targets = rows = np.empty(0, dtype=np.intp)
    # Cached snapshots are listed first, but the last value depends on time order.
    for _, table in sorted(tables, key=lambda pair: pair[0]):
        # Most snapshots share the same slot array.
        if table.slots is not last_slots:
            last_slots = table.slots
            targets, rows = find_common_indexes(slots, last_slots)
        yield targets, table.get_values(metric, rows)


def _add_snapshots_to_accumulator(
    folded: _SampleAccumulator, slots: NDArray[np.uint32], metric: str, tables: Tables
) -> int:
    """Add each snapshot's values to `folded`, and return the number of snapshots that had a value for the metric."""
    certain = 0
    for targets, column in _iter_snapshot_columns(slots, metric, tables):
        if column is not None and len(column):
            certain += int(not np.isnan(column).all())
            folded.add(targets, build_gauge_samples(column))
    return certain


class _SampleAccumulator:
    """Tracks the running minimum, maximum, total and last value of a metric for each object."""

    def __init__(self, count: int) -> None:
        self._last, self._low, self._high = (np.full(count, np.nan) for _ in range(3))
        self._total, self._weight = np.zeros(count), np.zeros(count)

    def add(self, places: NDArray[np.intp], later: MetricSamples) -> None:
        targets = to_slice_if_contiguous(places)
        last, low, high = self._last[targets], self._low[targets], self._high[targets]
        is_missing = np.isnan(later.last)
        self._last[targets] = np.where(is_missing, last, later.last)
        self._low[targets] = fmin(low, later.low)
        self._high[targets] = fmax(high, later.high)
        self._total[targets] += later.total
        self._weight[targets] += later.weight

    def to_samples(self) -> MetricSamples:
        return MetricSamples(
            *(part[:, np.newaxis] for part in (self._last, self._low, self._high, self._total, self._weight))
        )


def _get_sample_arrays(cells: MetricSamples) -> tuple[Floats, ...]:
    return cells.last, cells.low, cells.high, cells.total, cells.weight


def _aggregate_block(
    block: blocks.StorageBlock, source: SampleRange, kind: Kind, metric: str, is_raw: bool
) -> MetricSamples:
    """Return each object's minimum, maximum, total and last value of a metric in one storage block."""
    if len(source.samples) < block.samples:
        return _aggregate_partial_block(block, source, kind, metric, is_raw)
    count = len(block.slots)
    unknown, zero = np.full(count, np.nan), np.zeros(count)
    if is_raw:
        reduced = block.aggregate_column_per_object(metric)
        if reduced is None:
            return MetricSamples(unknown, unknown, unknown, zero, zero)
        return MetricSamples(reduced.last, reduced.least, reduced.greatest, reduced.total, reduced.count)
    kept = {
        field: block.aggregate_column_per_object(f"{metric}:{field}") for field in KEPT[get_metric_type(kind, metric)]
    }
    last, low, high = kept["last"], kept.get("low", kept["last"]), kept["high"]
    total, weight = kept.get("total"), kept.get("weight")
    return MetricSamples(
        unknown if last is None else last.last,
        unknown if low is None else low.least,
        unknown if high is None else high.greatest,
        zero if total is None else total.total,
        zero if weight is None else weight.total,
    )


def _aggregate_partial_block(
    block: blocks.StorageBlock, source: SampleRange, kind: Kind, metric: str, is_raw: bool
) -> MetricSamples:
    rows = range(len(block.slots))
    if is_raw:
        cells = build_gauge_samples(block.read_column(metric, rows)[:, source.samples])
    else:
        names = KEPT[get_metric_type(kind, metric)]
        kept = {field: block.read_column(f"{metric}:{field}", rows)[:, source.samples] for field in names}
        last, zero = kept["last"], np.zeros(kept["last"].shape)
        total, weight = (np.nan_to_num(kept[name]) if name in kept else zero for name in ("total", "weight"))
        cells = MetricSamples(last, kept.get("low", last), kept["high"], total, weight)
    return MetricSamples(*(part[:, 0] for part in _get_sample_arrays(aggregate_samples(cells, _ONE))))


def _are_samples_in_time_order(segment: HistorySegment) -> bool:
    places = np.concatenate([*(source.places for source in segment.sources), segment.row_places])
    return bool((places == np.arange(len(places))).all())


def _list_block_keys(source: SampleRange, numbers: Sequence[int], open_blocks: OpenBlocks) -> list[tuple[int, int]]:
    if not len(source.samples):
        return []
    keys = ((source.span_id, group) for group in numbers)
    return [key for key in keys if key in open_blocks and source.is_within_block(open_blocks[key])]


def add_gauge_values_to_total(
    segments: Sequence[HistorySegment],
    kind: Kind,
    slots: NDArray[np.uint32],
    metric: str,
    open_blocks: OpenBlocks,
    tables: Sequence[Tables],
    total: MetricSum,
) -> NDArray[np.uint32]:
    """Add up a gauge metric for the object IDs in `slots`, and add the result to `total`.

    For speed, whole storage blocks are summed at once. A block is skipped if it has unknown values or includes objects
    that aren't in `slots`. Return the IDs of the skipped objects, which the caller must add separately.
    """
    if metric in SELDOM or metric in RATES or get_metric_type(kind, metric) is not MetricType.GAUGE:
        return slots
    if any(not _is_metric_in_most_snapshots(metric, table) for table in tables):
        return slots
    begins = np.cumsum([0, *(len(segment.ticks) - segment.first for segment in segments)]).tolist()
    groups = slots // blocks.GROUP
    left: list[int] = []
    for group in np.unique(groups).tolist():
        span_sums = _sum_metric_per_time_window(segments, begins, group, slots[groups == group], metric, open_blocks)
        if not span_sums:
            left.append(group)
        for places, sums in span_sums:
            total.add_precomputed_sums(places, sums)
    is_left = np.isin(groups, left)
    for segment, table, begin in zip(segments, tables, begins, strict=False):
        _add_snapshots_to_total(segment, table, slots[~is_left], metric, begin, total)
    return slots[is_left]


def _sum_metric_per_time_window(
    segments: Sequence[HistorySegment],
    begins: Sequence[int],
    group: int,
    slots: NDArray[np.uint32],
    metric: str,
    open_blocks: OpenBlocks,
) -> list[tuple[NDArray[np.intp], dict[str, Floats]]]:
    """Return (sample indexes, sums) for each of a group's blocks, or an empty list if any of them can't be summed."""
    span_sums = []
    for segment, begin in zip(segments, begins, strict=False):
        for source in segment.sources:
            block = open_blocks.get((source.span_id, group))
            if block is None or not len(source.samples):
                continue
            try:
                sums = (
                    _sum_metric_over_block(segment, source, block, slots, metric)
                    if source.is_within_block(block)
                    else None
                )
            except CorruptBlockError:
                # The normal read path recovers whatever is readable.
                return []
            if sums is None:
                return []
            inside = source.places >= segment.first
            places = source.places[inside] - segment.first + begin
            span_sums.append((places, {name: part[inside] for name, part in sums.items()}))
    return span_sums


def _is_metric_in_most_snapshots(metric: str, table: Tables) -> bool:
    return sum(snapshot.columns.get(metric) is not None for _, snapshot in table) * 2 >= len(table)


def _sum_metric_over_block(
    segment: HistorySegment, source: SampleRange, block: blocks.StorageBlock, slots: NDArray[np.uint32], metric: str
) -> Mapping[str, Floats] | None:
    """Sum a block's objects at each sample time. Return None if a value is unknown or an object is not in `slots`."""
    if len(find_common_indexes(slots, block.slots)[1]) < len(block.slots):
        return None
    if segment.level is Level.RAW:
        summed = block.sum_column_across_objects(metric)
        return None if summed is None else dict.fromkeys(("total", "low", "high", "last"), summed[source.samples])
    polls = segment.ticks.polls[source.places]
    for name in (blocks.PRESENCE, f"{metric}:weight"):
        same = block.get_samples_if_same_for_all_objects(name)
        if same is None or not (same[source.samples] == polls).all():
            return None
    sums = {}
    for name in ("total", "low", "high", "last"):
        summed = block.sum_column_across_objects(f"{metric}:{name}")
        if summed is None:
            return None
        sums[name] = summed[source.samples]
    sums["total"] = sums["total"] / polls
    return sums


def _add_snapshots_to_total(
    segment: HistorySegment, table: Tables, slots: NDArray[np.uint32], metric: str, begin: int, total: MetricSum
) -> None:
    last_match: tuple[NDArray[np.uint32], NDArray[np.intp]] | None = None
    sums: list[float] = []
    places: list[int] = []
    for index, snapshot in table:
        if last_match is None or last_match[0] is not snapshot.slots:
            last_match = snapshot.slots, find_common_indexes(slots, snapshot.slots)[1]
        place = int(segment.row_places[index]) - segment.first
        if place < 0 or not len(last_match[1]):
            continue
        column = snapshot.get_values(metric, last_match[1])
        sums.append(float("nan") if column is None else float(column.sum()))
        places.append(place + begin)
    if places:
        added = np.array(sums)
        total.add_precomputed_sums(
            np.array(places, dtype=np.intp), dict.fromkeys(("total", "low", "high", "last"), added)
        )
