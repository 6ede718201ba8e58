"""A stretch of history at one level, and what it holds of some objects: from blocks, from snapshots, or from both."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import numpy as np
from numpy.typing import NDArray

from brokers.series import blocks, snapshots
from brokers.series.codec import Packed
from brokers.series.columns import CorruptBlockError, Floats
from brokers.series.coverage import Stretch
from brokers.series.current import common
from brokers.series.levels import Level
from brokers.series.metrics import SELDOM, Kind, Shape
from brokers.series.rates import HOLDS_LONGEST_MS, HOLDS_MS
from brokers.series.samples import (
    FIELDS,
    MetricSamples,
    SampleTimes,
    joined_ticks,
    of_counter,
    of_seldom,
    of_values,
    reduce_cells,
    shape_of,
    steps_of,
)
from brokers.series.snapshots import SnapshotRow
from brokers.series.spans import SpanRow

logger = logging.getLogger(__name__)

# How far before a stretch of single polls samples are read, so that its first rates are known.
CONTEXT_MS = HOLDS_MS + 60_000
# And before one of figures that are read seldom.
LONG_CONTEXT_MS = HOLDS_LONGEST_MS + 60_000
# What is kept of each shape in a roll-up; a state's least is its last, and it has no mean.
KEPT = {Shape.GAUGE: FIELDS, Shape.COUNTER: FIELDS, Shape.STATE: ("last", "high")}
ALL_FIELDS = frozenset(FIELDS)

OpenBlocks = Mapping[tuple[int, int], blocks.OpenBlock]
Tables = Sequence[tuple[int, Packed]]


@dataclass(frozen=True, slots=True)
class SampleRange:
    """Samples of a span: which of its own, and where they stand in the segment."""

    span_id: int
    samples: NDArray[np.intp]
    places: NDArray[np.intp]

    @property
    def where(self) -> slice | NDArray[np.intp]:
        """Return `places` as a slice where they are neighbours, which nearly all are."""
        return run(self.places)

    def fits(self, block: blocks.OpenBlock) -> bool:
        """Tell whether a block has the samples that its span says it has."""
        return len(self.samples) > 0 and int(self.samples[-1]) < block.samples


@dataclass(frozen=True, slots=True)
class Segment:
    """The samples of one stretch; `first` is the first that lies in it, those before only give the first rates."""

    level: Level
    ticks: SampleTimes
    first: int
    sources: Sequence[SampleRange]
    rows: Sequence[SnapshotRow]
    # Where each of `rows` stands among the samples.
    row_places: NDArray[np.intp]

    @property
    def inside(self) -> SampleTimes:
        """Return the samples of the stretch itself."""
        return self.ticks.part(slice(self.first, None))

    def read(
        self,
        kind: Kind,
        slots: NDArray[np.uint32],
        metrics: Sequence[str],
        open_blocks: OpenBlocks,
        tables: Tables,
        fields: frozenset[str] = ALL_FIELDS,
        step_ms: int = 0,
    ) -> tuple[Floats, dict[str, MetricSamples]]:
        """Return in how many polls the objects (slots ascending) were there, and the metrics' cells.

        With `step_ms` the samples of each step, counted from 1970, as one.
        """
        inside = slice(self.first, None)
        begins = steps_of(self.inside, 0, step_ms) if step_ms else None
        stored = self._known(metrics, open_blocks, tables)
        if self.level is not Level.RAW:
            presence, cells = self._rolled(kind, slots, stored, open_blocks, fields)
            if begins is not None:
                cells = {name: reduce_cells(samples, begins, fields) for name, samples in cells.items()}
        else:
            presence, values = self.raw(slots, stored, open_blocks, tables)
            if begins is None:
                cells = {name: raw_cells(kind, name, self.ticks, column, presence) for name, column in values.items()}
                cells = {name: samples.part(inside) for name, samples in cells.items()}
            else:
                cells = {name: self._stepped(kind, name, column, presence, begins) for name, column in values.items()}
        presence = presence[:, inside]
        if begins is not None:
            presence = np.add.reduceat(presence, begins, axis=1)
        nothing = _cells({}, presence.shape)
        return presence, {name: cells.get(name, nothing) for name in metrics}

    def _known(self, metrics: Sequence[str], open_blocks: OpenBlocks, tables: Tables) -> list[str]:
        """Return the metrics of which something is stored in what was opened."""
        names = ("",) if self.level is Level.RAW else (":last", ":high")
        return [
            metric
            for metric in metrics
            if any(block.has(metric + name) for name in names for block in open_blocks.values())
            or any(table.columns.get(metric) is not None for _, table in tables)
        ]

    def _stepped(
        self, kind: Kind, name: str, values: Floats, presence: Floats, begins: NDArray[np.intp]
    ) -> MetricSamples:
        """Return the samples from each of `begins` on as one, of a metric's values at single polls."""
        still = np.flatnonzero((values == values[:, :1]).all(axis=1) & presence.all(axis=1))
        # Objects that stand still differ in their value alone: the first of them tells of all.
        alone = np.setdiff1d(np.arange(len(values)), still[1:])
        cells = raw_cells(kind, name, self.ticks, values[alone], presence[alone]).part(slice(self.first, None))
        cells = reduce_cells(cells, begins)
        if len(still) < 2:
            return cells
        like = np.arange(len(values))
        like[still] = still[0]
        cells = cells.rows(np.searchsorted(alone, like))
        cells.last[still] = values[still, :1]
        if shape_of(kind, name) is not Shape.COUNTER:
            cells.low[still] = cells.high[still] = values[still, :1]
            cells.total[still] = values[still, :1] * cells.weight[still]
        return cells

    def raw(
        self, slots: NDArray[np.uint32], metrics: Sequence[str], open_blocks: OpenBlocks, tables: Tables
    ) -> tuple[Floats, dict[str, Floats]]:
        """Return the objects' presence and the metrics' values in a segment of single polls, its context included."""
        presence = np.zeros((len(slots), len(self.ticks)))
        values = {name: np.full(presence.shape, np.nan) for name in metrics}
        self._scatter(slots, open_blocks, {blocks.PRESENCE: presence, **values})
        if self.rows:
            at, figures = snapshots.matrix(len(self.rows), tables, slots, metrics)
            where = run(self.row_places)
            presence[:, where] = at
            for name in metrics:
                values[name][:, where] = figures[name]
        return presence, values

    def _rolled(
        self,
        kind: Kind,
        slots: NDArray[np.uint32],
        metrics: Sequence[str],
        open_blocks: OpenBlocks,
        fields: frozenset[str],
    ) -> tuple[Floats, dict[str, MetricSamples]]:
        count = (len(slots), len(self.ticks))
        by_metric = {
            name: {field: np.full(count, np.nan) for field in KEPT[shape_of(kind, name)] if field in fields}
            for name in metrics
        }
        presence = np.zeros(count)
        into = {f"{name}:{field}": values for name, columns in by_metric.items() for field, values in columns.items()}
        self._scatter(slots, open_blocks, {blocks.PRESENCE: presence, **into})
        return presence, {name: _cells(columns, count) for name, columns in by_metric.items()}

    def _scatter(self, slots: NDArray[np.uint32], open_blocks: OpenBlocks, into: Mapping[str, Floats]) -> None:
        """Fill matrices (slots × samples) with the columns of the blocks that hold them."""
        if len(slots) == 1:
            self._scatter_one(int(slots[0]), open_blocks, into)
            return
        numbers = np.unique(slots // blocks.GROUP).tolist()
        for source in self.sources:
            for group in numbers:
                block = open_blocks.get((source.span_id, group))
                if block is None or not source.fits(block):
                    continue
                targets, rows = common(slots, block.slots)
                if not len(rows):
                    continue
                where, block_rows = source.where, rows.tolist()
                for values, column in _columns(source, block, into, partial(block.column, rows=block_rows)):
                    if isinstance(where, slice):
                        values[run(targets), where] = column
                    else:
                        values[np.ix_(targets, where)] = column

    def _scatter_one(self, slot: int, open_blocks: OpenBlocks, into: Mapping[str, Floats]) -> None:
        """Do the same for one object, of which the most is asked by far, without what only many need."""
        group = slot // blocks.GROUP
        for source in self.sources:
            block = open_blocks.get((source.span_id, group))
            if block is None or not source.fits(block):
                continue
            row = int(block.slots.searchsorted(slot))
            if row == len(block.slots) or block.slots[row] != slot:
                continue
            where = source.where
            for values, column in _columns(source, block, into, partial(block.of_object, row=row)):
                values[0, where] = column


def _columns(
    source: SampleRange, block: blocks.OpenBlock, into: Mapping[str, Floats], read: Callable[[str], Floats | float]
) -> Iterator[tuple[Floats, Floats | float]]:
    """Yield each matrix with the samples of a source in its column of a block, where that can be read."""
    takes_all = len(source.samples) == block.samples
    for name, values in into.items():
        if not block.has(name):
            continue
        try:
            column = read(name)
        except CorruptBlockError as error:
            # A gap, as if nothing had been stored.
            logger.warning("A block of span %s: %s", source.span_id, error)
            continue
        yield values, column if takes_all or isinstance(column, float) else column[..., source.samples]


def _cells(columns: Mapping[str, Floats], count: tuple[int, ...]) -> MetricSamples:
    """Return the cells of a roll-up's columns, by field; those that are not there stand for unknown, or none."""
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


def run(places: NDArray[np.intp]) -> slice | NDArray[np.intp]:
    """Return ascending places as a slice where they are neighbours."""
    count = len(places)
    if count and places[-1] - places[0] == count - 1:
        return slice(int(places[0]), int(places[0]) + count)
    return places


def raw_cells(kind: Kind, metric: str, ticks: SampleTimes, values: Floats, presence: Floats) -> MetricSamples:
    """Return the cells of a stored metric at single polls."""
    if shape_of(kind, metric) is Shape.COUNTER:
        return of_counter(ticks, values, presence)
    # All else is read in every tick: what is unknown is not waiting for its next reading.
    return of_seldom(ticks, values, presence) if metric in SELDOM else of_values(values)


def ticks_of(rows: Sequence[SnapshotRow]) -> SampleTimes:
    """Return snapshots as samples."""
    count = len(rows)
    return SampleTimes(
        np.fromiter((row.at_ms for row in rows), np.int64, count),
        np.fromiter((row.cadence_ms for row in rows), np.int64, count),
        np.fromiter((row.complete for row in rows), np.bool_, count),
        np.ones(count, dtype=np.int64),
        np.zeros(count, dtype=np.int64),
    )


def segment_of(
    stretch: Stretch, spans: Sequence[SpanRow], rows: Sequence[SnapshotRow], context_ms: int = CONTEXT_MS
) -> Segment:
    """Return the segment that tells of a stretch, from the spans and snapshots that are there.

    Samples are ordered by time. A poll that was moved into a block between two queries is taken from its snapshot.
    """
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
        ticks = span.ticks
        samples = _chosen(ticks.times_ms, since_ms, stretch.end_ms, newer)
        chosen.append(samples)
        parts.append(ticks if len(samples) == len(ticks) else ticks.part(samples))
    ticks = joined_ticks([*parts, ticks_of(rows)])
    places = np.arange(len(ticks))
    if (ticks.times_ms[1:] < ticks.times_ms[:-1]).any():
        order = np.argsort(ticks.times_ms, kind="stable")
        places[order] = np.arange(len(order))
        ticks = ticks.part(order)
    sources, begin = [], 0
    for span, samples in zip(spans, chosen, strict=True):
        sources.append(SampleRange(span.id, samples, places[begin : begin + len(samples)]))
        begin += len(samples)
    first = int(np.searchsorted(ticks.times_ms, stretch.start_ms))
    return Segment(stretch.level, ticks, first, sources, rows, places[begin:])


def _chosen(times_ms: NDArray[np.int64], since_ms: int, end_ms: int, newer: NDArray[np.int64]) -> NDArray[np.intp]:
    """Return which of a span's samples, ascending, lie in [since_ms, end_ms) and are not in `newer`, ascending too."""
    begin, end = times_ms.searchsorted((since_ms, end_ms)).tolist()
    samples = np.arange(begin, end)
    if end > begin and len(newer) and newer[0] <= times_ms[end - 1] and newer[-1] >= times_ms[begin]:
        return samples[~np.isin(times_ms[begin:end], newer)]
    return samples
