"""Builds 1-minute, 10-minute and hourly rollups, each from the next finer resolution."""

from dataclasses import replace

import numpy as np

from brokers.metrics.series import blocks, spans
from brokers.metrics.series.history import History, HistoryChunk, open_history_at_resolution
from brokers.metrics.series.history_segment import KEPT
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import METRICS, Kind
from brokers.metrics.series.samples import aggregate_sample_times, find_interval_start_indexes, get_metric_type
from brokers.metrics.series.spans import NewBlock, NewHistoryPeriod


def write_rollup(broker_id: int, level: Level, start_ms: int, end_ms: int) -> None:
    """Aggregate a time range of history to a coarser resolution, and store the result.

    Raises `WindowConflictError` or `HistoryMovedError` if another process did so first.
    """
    history = open_history_at_resolution(broker_id, level.next_finer_level, start_ms, end_ms)
    polls = aggregate_sample_times(
        history.ticks, find_interval_start_indexes(history.ticks, start_ms, level.resolution_ms)
    )
    polls = replace(polls, resolution_ms=np.full(len(polls), level.resolution_ms))
    new = [block for kind in Kind for block in _build_blocks(history, kind, level)] if len(polls) else []
    spans.save_history_period(broker_id, NewHistoryPeriod(level, start_ms, end_ms, polls, new))


def _build_blocks(history: History, kind: Kind, level: Level) -> list[NewBlock]:
    metrics = [metric.name for metric in METRICS[kind]]
    return [
        _build_block(kind, group, part)
        # Windows are nested, so no step crosses a segment boundary.
        for part in history.iter_chunks(kind, None, metrics, step_ms=level.resolution_ms)
        for group in np.unique(part.slots // blocks.GROUP).tolist()
    ]


def _build_block(kind: Kind, group: int, part: HistoryChunk) -> NewBlock:
    rows = slice(*np.searchsorted(part.slots, (group * blocks.GROUP, (group + 1) * blocks.GROUP)))
    builder = blocks.BlockBuilder(part.slots[rows], part.presence.shape[1])
    builder.add(blocks.PRESENCE, part.presence[rows])
    for name, cells in part.cells.items():
        if np.isnan(cells.last[rows]).all() and np.isnan(cells.high[rows]).all():
            continue
        for field in KEPT[get_metric_type(kind, name)]:
            builder.add(f"{name}:{field}", getattr(cells, field)[rows])
    return NewBlock(kind, group, builder.to_bytes(), builder.known)
