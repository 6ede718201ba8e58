"""What is stored of a broker between two moments, as samples: which rows to open, and what they hold of objects."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import TypeVar

import numpy as np
from numpy.typing import NDArray

from brokers.series import block_totals, blocks, snapshots, sql
from brokers.series.columns import CorruptBlockError, Floats
from brokers.series.coverage import Stretch, Window, cover
from brokers.series.history_segment import (
    ALL_FIELDS,
    CONTEXT_MS,
    LONG_CONTEXT_MS,
    OpenBlocks,
    Segment,
    Tables,
    segment_of,
)
from brokers.series.levels import Level, preferred
from brokers.series.metrics import RATES, SELDOM, WITH_COUNTERS, Kind, Shape
from brokers.series.models import Block
from brokers.series.samples import MetricSamples, SampleTimes, Sum, joined_cells, joined_ticks, reduce_cells, shape_of
from brokers.series.snapshots import MovedError
from brokers.series.spans import spans_between
from brokers.series.store import read_intervals

logger = logging.getLogger(__name__)

# Cells of all metrics of a part in memory: each takes its five figures, and as much again while they are computed.
_CELLS_AT_ONCE = 2_000_000
_ATTEMPTS = 6

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Part:
    """Some objects' cells over all samples of a history: `presence`: in how many polls of a sample an object was."""

    slots: NDArray[np.uint32]
    presence: Floats
    cells: dict[str, MetricSamples]


@dataclass(frozen=True, slots=True)
class History:
    """The samples of one broker between two moments, by segment; what they hold is read part by part."""

    broker_id: int
    ticks: SampleTimes
    segments: Sequence[Segment]

    def parts(
        self,
        kind: Kind,
        slots: Sequence[int] | None,
        metrics: Sequence[str],
        fields: frozenset[str] = ALL_FIELDS,
        *,
        as_one: bool = False,
        step_ms: int = 0,
    ) -> Iterator[Part]:
        """Yield the stored metrics of objects (None: of all that are there), whole groups at a time, slots ascending.

        Objects that are asked for and in no sample are not left out. Only `fields` of the cells are wanted. `as_one`:
        each segment as one sample, without `presence`. `step_ms`: the samples of each step of a segment, counted from
        1970, as one. Raises MovedError where a snapshot was moved into a block meanwhile.
        """
        tables = [list(snapshots.opened(segment.rows, kind, metrics)) for segment in self.segments]
        chosen = None if slots is None else np.unique(np.asarray(slots, dtype=np.uint32))
        for chunk, open_blocks in self._chunks(kind, chosen, tables, 1 if as_one else len(metrics)):
            if chosen is None:
                chunk_slots = _slots_in(chunk, open_blocks, tables)
            else:
                chunk_slots = chosen[np.isin(chosen // blocks.GROUP, chunk)]
            if len(chunk_slots):
                yield self._part(
                    kind, chunk_slots, metrics, open_blocks, tables, fields, as_one=as_one, step_ms=step_ms
                )

    def slots(self, kind: Kind) -> NDArray[np.uint32]:
        """Return all objects of a kind that are in any sample, ascending. Raises MovedError like `parts`."""
        tables = [list(snapshots.opened(segment.rows, kind, ())) for segment in self.segments]
        chunks = self._chunks(kind, None, tables, 1)
        by_chunk = [_slots_in(chunk, open_blocks, tables) for chunk, open_blocks in chunks]
        return np.concatenate([np.empty(0, dtype=np.uint32), *by_chunk])

    def add_up(self, kind: Kind, slots: Sequence[int], metrics: Sequence[str], sums: Mapping[str, Sum]) -> None:
        """Add the stored metrics of objects to sums, by the metrics' names or those of their rates.

        Raises MovedError like `parts`.
        """
        if not sums:
            return
        tables = [list(snapshots.opened(segment.rows, kind, metrics)) for segment in self.segments]
        chosen = np.unique(np.asarray(slots, dtype=np.uint32))
        for chunk, open_blocks in self._chunks(kind, chosen, tables, len(metrics)):
            chunk_slots = chosen[np.isin(chosen // blocks.GROUP, chunk)]
            for name, total in sums.items():
                stored = RATES.get(name, name)
                left = (
                    block_totals.add_up(self.segments, kind, chunk_slots, name, open_blocks, tables, total)
                    if len(chunk_slots) > 1
                    else chunk_slots
                )
                if len(left):
                    part = self._part(kind, left, [stored], open_blocks, tables)
                    total.add(part.cells[stored], part.presence)

    def _chunks(
        self, kind: Kind, chosen: NDArray[np.uint32] | None, tables: Sequence[Tables], metrics: int
    ) -> Iterator[tuple[NDArray[np.integer], OpenBlocks]]:
        """Yield groups with their blocks, as many at a time as memory allows."""
        groups = self._groups(kind, tables) if chosen is None else np.unique(chosen // blocks.GROUP)
        samples = sum(len(segment.ticks) for segment in self.segments)
        many = max(1, _CELLS_AT_ONCE // max(1, samples * blocks.GROUP * metrics))
        for begin in range(0, len(groups), many):
            chunk = groups[begin : begin + many]
            yield chunk, self._open(kind, chunk)

    def _part(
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
    ) -> Part:
        if as_one:
            by_piece = [
                _as_one_sample(segment, kind, slots, metrics, open_blocks, table, fields)
                for segment, table in zip(self.segments, tables, strict=True)
                if len(segment.ticks) > segment.first
            ]
        else:
            by_piece = [
                segment.read(kind, slots, metrics, open_blocks, table, fields, step_ms)
                for segment, table in zip(self.segments, tables, strict=True)
            ]
        return Part(
            slots,
            np.concatenate([presence for presence, _ in by_piece], axis=1) if len(by_piece) > 1 else by_piece[0][0],
            {name: joined_cells([cells[name] for _, cells in by_piece]) for name in metrics},
        )

    def _span_ids(self) -> list[int]:
        # Two segments may share a span: what lies between them may be there in another resolution.
        return list(dict.fromkeys(source.span_id for segment in self.segments for source in segment.sources))

    def _groups(self, kind: Kind, tables: Sequence[Tables]) -> NDArray[np.int64]:
        stored = Block.objects.filter(span_id__in=self._span_ids(), kind=str(kind)).values_list("group", flat=True)
        groups = set(stored.distinct())
        for slots in snapshots.distinct_slots(chain(*tables)):
            groups.update(np.unique(slots // blocks.GROUP).tolist())
        return np.array(sorted(groups), dtype=np.int64)

    def _open(self, kind: Kind, groups: NDArray[np.integer]) -> OpenBlocks:
        ids = self._span_ids()
        open_blocks: dict[tuple[int, int], blocks.OpenBlock] = {}
        if not ids or not len(groups):
            return open_blocks
        for span_id, group, payload in sql.block_rows(ids, str(kind), groups.tolist()):
            try:
                open_blocks[span_id, group] = blocks.decode(payload, group)
            except CorruptBlockError as error:
                # A gap, as if nothing had been stored.
                logger.warning("A block of span %s can't be read: %s", span_id, error)
        return open_blocks


def open_history(
    broker_id: int,
    start_ms: int,
    end_ms: int,
    step_ms: int = 1,
    *,
    context_ms: int = CONTEXT_MS,
) -> History:
    """Return what is stored between two moments, both inclusive, of the resolution that is fit for a step.

    Polls from `context_ms` before are read too, for the first rates and for what holds on: see `context_of`.
    """
    rows = snapshots.rows_between(broker_id, start_ms - context_ms, end_ms)
    spans = spans_between(broker_id, start_ms - context_ms, end_ms + 1)
    windows = [Window(span.level, span.start_ms, span.end_ms) for span in spans]
    stretches = cover(windows, start_ms, end_ms + 1, preferred(step_ms))
    segments = [segment_of(stretch, spans, rows, context_ms) for stretch in stretches]
    return history_of(broker_id, segments)


def history_of(broker_id: int, segments: Sequence[Segment]) -> History:
    """Return segments as one history; at least one segment remains, if only an empty one."""
    kept = [segment for segment in segments if len(segment.ticks) > segment.first] or list(segments[:1])
    return History(broker_id, joined_ticks([segment.inside for segment in kept]), kept)


def context_of(broker_id: int, metrics: Sequence[str]) -> int:
    """Return how far before a range polls are needed to tell these metrics at its beginning."""
    # Consumers and what comes with counters are read with most ticks, save of a broker with very many queues.
    if not (SELDOM - WITH_COUNTERS - {"consumers"}).isdisjoint(metrics):
        return LONG_CONTEXT_MS
    slow_metrics = {RATES.get(name, name) for name in metrics if name in RATES or name in SELDOM}
    if not slow_metrics:
        return 0
    intervals = read_intervals(broker_id)
    every_ms = max((every for name, every in intervals.items() if name.partition(".")[2] in slow_metrics), default=0)
    usual_ms = CONTEXT_MS if any(name in RATES for name in metrics) else 0
    return max(usual_ms, min(LONG_CONTEXT_MS, int(2.5 * every_ms)))


def level_of(broker_id: int, level: Level, start_ms: int, end_ms: int) -> History:
    """Return what one level has of [start_ms, end_ms), in blocks or snapshots."""
    rows = snapshots.rows_between(broker_id, start_ms - LONG_CONTEXT_MS, end_ms - 1) if level is Level.RAW else []
    spans = spans_between(broker_id, start_ms - LONG_CONTEXT_MS, end_ms, (level,))
    return history_of(broker_id, [segment_of(Stretch(level, start_ms, end_ms), spans, rows, LONG_CONTEXT_MS)])


def _as_one_sample(
    segment: Segment,
    kind: Kind,
    slots: NDArray[np.uint32],
    metrics: Sequence[str],
    open_blocks: OpenBlocks,
    tables: Tables,
    fields: frozenset[str],
) -> tuple[Floats, dict[str, MetricSamples]]:
    quick = {name: block_totals.as_one_sample(segment, kind, name, slots, open_blocks, tables) for name in metrics}
    by_metric = {name: cells for name, cells in quick.items() if cells is not None}
    others = [name for name in metrics if name not in by_metric]
    # Who was there in how many polls is nothing that a whole range can tell.
    presence = np.full((len(slots), 1), np.nan)
    for name in others:
        # Most counters stand still: one of these tells of all.
        still = np.full(len(slots), np.nan)
        if segment.level is Level.RAW and shape_of(kind, name) is Shape.COUNTER:
            still = block_totals.standing_still(segment, name, slots, open_blocks, tables)
        alike = ~np.isnan(still)
        like = np.where(alike, slots[np.argmax(alike)], slots)
        distinct = np.unique(like)
        _, read = segment.read(kind, distinct, [name], open_blocks, tables, fields)
        cells = reduce_cells(read[name], np.zeros(1, dtype=np.intp), fields)
        by_metric[name] = cells.rows(np.searchsorted(distinct, like))
        by_metric[name].last[alike, 0] = still[alike]
    return presence, by_metric


def _slots_in(
    groups: NDArray[np.integer],
    open_blocks: OpenBlocks,
    tables: Sequence[Tables],
) -> NDArray[np.uint32]:
    parts = [block.slots for block in open_blocks.values()]
    parts += [slots[np.isin(slots // blocks.GROUP, groups)] for slots in snapshots.distinct_slots(chain(*tables))]
    return np.unique(np.concatenate(parts)) if parts else np.empty(0, dtype=np.uint32)


def consistent(read: Callable[[], T]) -> T:
    """Call `read`, and again where compaction moved what it was about to open.

    The tables are asked in several queries that see different moments; a move takes milliseconds and is minutes apart.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return read()
        except MovedError:
            continue
    return read()
