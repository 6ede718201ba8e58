"""Merges short windows of raw history into two-hour windows, which take less space and are faster to read.

Each merged window replaces the original ones in a single transaction.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise

import numpy as np

from brokers.metrics.series import blocks, spans
from brokers.metrics.series.compact import KEEP_MS
from brokers.metrics.series.coverage import TimeRangeWithResolution
from brokers.metrics.series.history import History
from brokers.metrics.series.history_segment import build_segment
from brokers.metrics.series.levels import MERGED_WINDOW_MS, Level, get_window_start
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.spans import HistoryPeriodRow, NewBlock, NewHistoryPeriod


def iter_mergeable_ranges(stored: Sequence[HistoryPeriodRow], newest_ms: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each time range whose raw history can be merged, oldest first."""
    by_window: defaultdict[int, list[HistoryPeriodRow]] = defaultdict(list)
    for span in sorted(stored, key=lambda span: span.start_ms):
        if span.level is Level.RAW:
            by_window[get_window_start(span.start_ms, MERGED_WINDOW_MS)].append(span)
    for start_ms, run in by_window.items():
        is_finished = start_ms + MERGED_WINDOW_MS + KEEP_MS <= newest_ms
        if is_finished and len(run) > 1 and all(one.end_ms <= later.start_ms for one, later in pairwise(run)):
            yield run[0].start_ms, run[-1].end_ms


def merge_raw_history_windows(broker_id: int, start_ms: int, end_ms: int) -> None:
    """Merge all stored windows of raw history between `start_ms` and `end_ms` into a single window.

    Raises `WindowConflictError` or `HistoryMovedError` if another process merged them first.
    """
    touching = spans.list_history_periods(broker_id, start_ms, end_ms, (Level.RAW,))
    sources = [span for span in touching if start_ms <= span.start_ms and span.end_ms <= end_ms]
    segment = build_segment(TimeRangeWithResolution(Level.RAW, start_ms, end_ms), sources, (), 0)
    history = History(broker_id, segment.ticks, [segment])
    merged = [block for kind in Kind for block in _merge_blocks(history, kind)] if len(segment.ticks) else []
    span = NewHistoryPeriod(Level.RAW, start_ms, end_ms, segment.ticks, merged)
    spans.save_history_period(broker_id, span, replaces=[source.id for source in sources])


def _merge_blocks(history: History, kind: Kind) -> Iterator[NewBlock]:
    (segment,) = history.segments
    for group, open_blocks in history.iter_storage_blocks(kind):
        slots = np.unique(np.concatenate([block.slots for block in open_blocks.values()]))
        names = sorted(
            {name for block in open_blocks.values() for name in block.list_column_names()} - {blocks.PRESENCE}
        )
        presence, columns = segment.read_raw_values(slots, names, open_blocks, ())
        builder = blocks.BlockBuilder(slots, len(segment.ticks))
        for name, values in {blocks.PRESENCE: presence, **columns}.items():
            builder.add(name, values)
        yield NewBlock(kind, group, builder.to_bytes(), builder.known)
