"""Reads a broker's stored metric history for a time range, a batch of objects at a time."""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.core.versions import recheck_caches
from brokers.metrics.series import block_totals, blocks, snapshots
from brokers.metrics.series.blob_cache import iter_blobs
from brokers.metrics.series.columns import CorruptBlockError
from brokers.metrics.series.coverage import TimeRangeWithResolution, choose_resolution_per_subrange
from brokers.metrics.series.history_segment import (
    ALL_FIELDS,
    CONTEXT_MS,
    LONG_CONTEXT_MS,
    HistorySegment,
    OpenBlocks,
    Tables,
    build_segment,
)
from brokers.metrics.series.index import SpanRow, load_history_index
from brokers.metrics.series.levels import Level, choose_resolution_for_interval
from brokers.metrics.series.metrics import RATES, SELDOM, WITH_COUNTERS, Kind, MetricType
from brokers.metrics.series.models import Block
from brokers.metrics.series.samples import (
    MetricSamples,
    MetricSum,
    SampleTimes,
    aggregate_samples,
    concatenate_sample_times,
    concatenate_samples,
    get_metric_type,
)
from brokers.metrics.series.snapshots import HistoryMovedError
from brokers.metrics.series.spans import (
    check_history_periods_exist,
    iter_blocks,
    load_sample_times,
)
from brokers.metrics.series.store import load_metric_intervals

logger = logging.getLogger(__name__)

# The maximum number of samples in memory across all metrics. Each takes five floats, and twice that during computation.
_CELLS_AT_ONCE = 2_000_000
_ATTEMPTS = 6


@dataclass(frozen=True, slots=True)
class HistoryChunk:
    """The metric samples of one batch of objects.

    A sample can summarize several polls. For each object and sample, `presence` is the number of those polls in which
    the object existed.
    """

    slots: NDArray[np.uint32]
    presence: Floats
    cells: dict[str, MetricSamples]


@dataclass(frozen=True, slots=True)
class History:
    """One broker's metric history over a time range. The values are loaded on demand."""

    broker_id: int
    ticks: SampleTimes
    segments: Sequence[HistorySegment]

    def iter_chunks(
        self,
        kind: Kind,
        slots: Sequence[int] | None,
        metrics: Sequence[str],
        fields: frozenset[str] = ALL_FIELDS,
        *,
        as_one: bool = False,
        step_ms: int = 0,
    ) -> Iterator[HistoryChunk]:
        """Yield the metric history of the given objects, one batch of objects at a time.

        - `slots`: the object IDs, or None for all objects. A requested object is included even if it has no data.
        - `fields`: the statistics to compute, such as `low` and `high`.
        - `as_one`: if true, each part of the history that has a single resolution is summarized as one sample. The
          batches' `presence` counts are then NaN.
        - `step_ms`: if set, samples are merged into intervals of this length, aligned to the Unix epoch.

        Raises `HistoryMovedError` if the history is compacted during the read.
        """
        tables = [list(snapshots.iter_snapshot_metrics(segment.rows, kind, metrics)) for segment in self.segments]
        chosen = None if slots is None else np.unique(np.asarray(slots, dtype=np.uint32))
        for chunk, open_blocks in self._load_blocks_in_batches(kind, chosen, tables, 1 if as_one else len(metrics)):
            chunk_slots = (
                _list_object_ids_with_data(chunk, open_blocks, tables)
                if chosen is None
                else _select_object_ids_in_groups(chosen, chunk)
            )
            if len(chunk_slots):
                yield self._read_chunk(
                    kind, chunk_slots, metrics, open_blocks, tables, fields, as_one=as_one, step_ms=step_ms
                )

    def list_object_ids(self, kind: Kind) -> NDArray[np.uint32]:
        """Return the sorted IDs of all objects of one kind. May raise `HistoryMovedError`."""
        tables = [list(snapshots.iter_snapshot_metrics(segment.rows, kind, ())) for segment in self.segments]
        chunks = self._load_blocks_in_batches(kind, None, tables, 1)
        by_chunk = [_list_object_ids_with_data(chunk, open_blocks, tables) for chunk, open_blocks in chunks]
        return np.concatenate([np.empty(0, dtype=np.uint32), *by_chunk])

    def iter_storage_blocks(self, kind: Kind) -> Iterator[tuple[int, OpenBlocks]]:
        """Yield the number and the blocks of each group of up to 64 objects. May raise `HistoryMovedError`."""
        for group in self._list_object_group_numbers(kind, ()):
            if open_blocks := self._load_storage_blocks(kind, np.array([group])):
                yield int(group), open_blocks

    def add_metric_values_to_totals(
        self, kind: Kind, slots: Sequence[int], metrics: Sequence[str], sums: Mapping[str, MetricSum]
    ) -> None:
        """Add the objects' metric values to the running totals in `sums`. May raise `HistoryMovedError`."""
        if not sums:
            return
        tables = [list(snapshots.iter_snapshot_metrics(segment.rows, kind, metrics)) for segment in self.segments]
        chosen = np.unique(np.asarray(slots, dtype=np.uint32))
        for chunk, open_blocks in self._load_blocks_in_batches(kind, chosen, tables, len(metrics)):
            chunk_slots = _select_object_ids_in_groups(chosen, chunk)
            for name, total in sums.items():
                stored = RATES.get(name, name)
                left = (
                    block_totals.add_gauge_values_to_total(
                        self.segments, kind, chunk_slots, name, open_blocks, tables, total
                    )
                    if len(chunk_slots) > 1
                    else chunk_slots
                )
                if len(left):
                    part = self._read_chunk(kind, left, [stored], open_blocks, tables)
                    total.add_object_batch(part.cells[stored], part.presence)

    def _load_blocks_in_batches(
        self, kind: Kind, chosen: NDArray[np.uint32] | None, tables: Sequence[Tables], metrics: int
    ) -> Iterator[tuple[NDArray[np.integer], OpenBlocks]]:
        """Load the stored metric data for a few objects at a time, to limit memory use."""
        groups = self._list_object_group_numbers(kind, tables) if chosen is None else np.unique(chosen // blocks.GROUP)
        samples = sum(len(segment.ticks) for segment in self.segments)
        many = max(1, _CELLS_AT_ONCE // max(1, samples * blocks.GROUP * metrics))
        for begin in range(0, len(groups), many):
            chunk = groups[begin : begin + many]
            yield chunk, self._load_storage_blocks(kind, chunk)

    def _read_chunk(
        self,
        kind: Kind,
        slots: NDArray[np.uint32],
        metrics: Sequence[str],
        open_blocks: OpenBlocks,
        tables: Sequence[Tables],
        fields: frozenset[str] = ALL_FIELDS,
        *,
        as_one: bool = False,
        step_ms: int = 0,
    ) -> HistoryChunk:
        if as_one:
            by_piece = [
                _aggregate_metrics_over_segment(segment, kind, slots, metrics, open_blocks, table, fields)
                for segment, table in zip(self.segments, tables, strict=True)
                if len(segment.ticks) > segment.first
            ]
        else:
            by_piece = [
                segment.read_metric_samples(kind, slots, metrics, open_blocks, table, fields, step_ms)
                for segment, table in zip(self.segments, tables, strict=True)
            ]
        return HistoryChunk(
            slots,
            np.concatenate([presence for presence, _ in by_piece], axis=1) if len(by_piece) > 1 else by_piece[0][0],
            {name: concatenate_samples([cells[name] for _, cells in by_piece]) for name in metrics},
        )

    def _list_history_period_ids(self) -> list[int]:
        # Two segments can share a span if the time between them is read at another resolution.
        return list(dict.fromkeys(source.span_id for segment in self.segments for source in segment.sources))

    def _list_object_group_numbers(self, kind: Kind, tables: Sequence[Tables]) -> NDArray[np.int64]:
        stored = Block.objects.filter(span_id__in=self._list_history_period_ids(), kind=str(kind)).values_list(
            "group", flat=True
        )
        groups = set(stored.distinct())
        check_history_periods_exist(self._list_history_period_ids())
        for slots in snapshots.list_object_id_arrays(chain(*tables)):
            groups.update(np.unique(slots // blocks.GROUP).tolist())
        return np.array(sorted(groups), dtype=np.int64)

    def _load_storage_blocks(self, kind: Kind, groups: NDArray[np.integer]) -> OpenBlocks:
        open_blocks: dict[tuple[int, int], blocks.StorageBlock] = {}
        for span_id, group, payload in self._iter_block_payloads(kind, groups.tolist()):
            try:
                open_blocks[span_id, group] = blocks.decode_block(payload, group)
            except CorruptBlockError as error:
                # A corrupt block is treated as a gap.
                logger.warning("A block of span %s can't be read: %s", span_id, error)
        return open_blocks

    def _iter_block_payloads(self, kind: Kind, groups: list[int]) -> Iterable[tuple[int, int, bytes]]:
        """The blocks of a single group are cached, because an object's page reads them several times."""
        if len(groups) != 1:
            return iter_blocks(self._list_history_period_ids(), kind, groups)

        def fetch(ids: list[int]) -> Iterable[tuple[int, bytes]]:
            found = {span_id: payload for span_id, _, payload in iter_blocks(ids, kind, groups)}
            return [(span_id, found.get(span_id, b"")) for span_id in ids]

        sources = [source for segment in self.segments for source in segment.sources]
        keys = {one.span_id: (one.span_id, one.span_start_ms, kind, groups[0]) for one in sources}
        return [(span_id, groups[0], payload) for span_id, payload in iter_blobs(keys, fetch) if payload]


def open_history(
    broker_id: int,
    start_ms: int,
    end_ms: int,
    step_ms: int = 1,
    *,
    context_ms: int = CONTEXT_MS,
) -> History:
    """Return a History for reading a broker's metrics from `start_ms` through `end_ms`.

    - `step_ms`: the desired interval between samples, which determines the resolution.
    - `context_ms`: how much extra history to load before `start_ms`. Rates at the start of the range are computed from
      these earlier samples.
    """
    index = load_history_index(broker_id)
    rows = index.list_snapshots(start_ms - context_ms, end_ms)
    used: dict[int, tuple[Level, SpanRow]] = {}

    def load_windows(level: Level, from_ms: int, until_ms: int) -> list[tuple[int, int]]:
        found = index.list_spans(level, from_ms - (context_ms if level is Level.RAW else 0), until_ms)
        used.update((span.id, (level, span)) for span in found)
        return [(span.start_ms, span.end_ms) for span in found]

    stretches = choose_resolution_per_subrange(
        load_windows, start_ms, end_ms + 1, choose_resolution_for_interval(step_ms)
    )
    spans = load_sample_times(list(used.values()))
    segments = [build_segment(stretch, spans, rows, context_ms) for stretch in stretches]
    return build_history(broker_id, segments)


def build_history(broker_id: int, segments: Sequence[HistorySegment]) -> History:
    """Combine consecutive segments, without the empty ones. If all are empty, the first is kept."""
    kept = [segment for segment in segments if len(segment.ticks) > segment.first] or list(segments[:1])
    return History(broker_id, concatenate_sample_times([segment.times_in_range for segment in kept]), kept)


def compute_lookback_ms(broker_id: int, metrics: Sequence[str]) -> int:
    """Return how much history before the start of a query is needed to compute these metrics, in milliseconds."""
    # Consumer counts and the gauges fetched with counters are in most polls, except on very large brokers.
    if not (SELDOM - WITH_COUNTERS - {"consumers"}).isdisjoint(metrics):
        return LONG_CONTEXT_MS
    slow_metrics = {RATES.get(name, name) for name in metrics if name in RATES or name in SELDOM}
    if not slow_metrics:
        return 0
    intervals = load_metric_intervals(broker_id)
    every_ms = max((every for name, every in intervals.items() if name.partition(".")[2] in slow_metrics), default=0)
    usual_ms = CONTEXT_MS if any(name in RATES for name in metrics) else 0
    return max(usual_ms, min(LONG_CONTEXT_MS, int(2.5 * every_ms)))


def open_history_at_resolution(broker_id: int, level: Level, start_ms: int, end_ms: int) -> History:
    """Open a broker's history in [start_ms, end_ms), using only the resolution `level`."""
    index = load_history_index(broker_id)
    rows = index.list_snapshots(start_ms - LONG_CONTEXT_MS, end_ms - 1) if level is Level.RAW else []
    spans = load_sample_times([(level, span) for span in index.list_spans(level, start_ms - LONG_CONTEXT_MS, end_ms)])
    return build_history(
        broker_id, [build_segment(TimeRangeWithResolution(level, start_ms, end_ms), spans, rows, LONG_CONTEXT_MS)]
    )


def _aggregate_metrics_over_segment(
    segment: HistorySegment,
    kind: Kind,
    slots: NDArray[np.uint32],
    metrics: Sequence[str],
    open_blocks: OpenBlocks,
    tables: Tables,
    fields: frozenset[str],
) -> tuple[Floats, dict[str, MetricSamples]]:
    quick = {
        name: block_totals.aggregate_metric_per_object(segment, kind, name, slots, open_blocks, tables)
        for name in metrics
    }
    by_metric = {name: cells for name, cells in quick.items() if cells is not None}
    others = [name for name in metrics if name not in by_metric]
    # Presence is not computed for a whole range.
    presence = np.full((len(slots), 1), np.nan)
    for name in others:
        # Most counters are constant, so compute one and reuse the result.
        still = np.full(len(slots), np.nan)
        if segment.level is Level.RAW and get_metric_type(kind, name) is MetricType.COUNTER:
            still = block_totals.find_values_constant_over_time(segment, name, slots, open_blocks, tables)
        alike = ~np.isnan(still)
        like = np.where(alike, slots[np.argmax(alike)], slots)
        distinct = np.unique(like)
        _, read = segment.read_metric_samples(kind, distinct, [name], open_blocks, tables, fields)
        cells = aggregate_samples(read[name], np.zeros(1, dtype=np.intp), fields)
        by_metric[name] = cells.select_objects(np.searchsorted(distinct, like))
        by_metric[name].last[alike, 0] = still[alike]
    return presence, by_metric


def _select_object_ids_in_groups(slots: NDArray[np.uint32], groups: NDArray[np.integer]) -> NDArray[np.uint32]:
    """Return the IDs in `slots` whose group is from `groups[0]` through `groups[-1]`. Both must be sorted."""
    begin, end = slots.searchsorted((int(groups[0]) * blocks.GROUP, (int(groups[-1]) + 1) * blocks.GROUP))
    return slots[begin:end]


def _list_object_ids_with_data(
    groups: NDArray[np.integer],
    open_blocks: OpenBlocks,
    tables: Sequence[Tables],
) -> NDArray[np.uint32]:
    parts = [block.slots for block in open_blocks.values()]
    parts += [
        slots[np.isin(slots // blocks.GROUP, groups)] for slots in snapshots.list_object_id_arrays(chain(*tables))
    ]
    return np.unique(np.concatenate(parts)) if parts else np.empty(0, dtype=np.uint32)


def retry_read_if_history_compacted[T](read: Callable[[], T]) -> T:
    """Call `read`, and retry if the history is compacted while it is being read.

    Reads run several queries outside a transaction, so compaction can occasionally replace rows between two queries.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return read()
        except HistoryMovedError:
            recheck_caches()
    return read()
