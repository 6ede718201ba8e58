"""Roll-ups: what minutes, ten minutes and hours say of the polls in them. Each level is made of the finer one."""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from brokers.series import blocks, spans
from brokers.series.history import History, Part, level_of
from brokers.series.history_segment import KEPT
from brokers.series.levels import Level
from brokers.series.metrics import METRICS, Kind
from brokers.series.samples import reduce_ticks, shape_of, steps_of
from brokers.series.spans import NewBlock, NewSpan


def roll_up(broker_id: int, level: Level, start_ms: int, end_ms: int) -> None:
    """Write one window of a level. Raises ReplacedError and MovedError where another process was faster."""
    history = level_of(broker_id, level.finer, start_ms, end_ms)
    ticks = reduce_ticks(history.ticks, steps_of(history.ticks, start_ms, level.resolution_ms))
    ticks = replace(ticks, resolution_ms=np.full(len(ticks), level.resolution_ms))
    new = [block for kind in Kind for block in _blocks_of(history, kind, level)] if len(ticks) else []
    spans.write(broker_id, NewSpan(level, start_ms, end_ms, ticks, new))


def _blocks_of(history: History, kind: Kind, level: Level) -> list[NewBlock]:
    metrics = [metric.name for metric in METRICS[kind]]
    return [
        _block(kind, group, part)
        # No step reaches beyond a segment: windows nest.
        for part in history.parts(kind, None, metrics, step_ms=level.resolution_ms)
        for group in np.unique(part.slots // blocks.GROUP).tolist()
    ]


def _block(kind: Kind, group: int, part: Part) -> NewBlock:
    rows = slice(*np.searchsorted(part.slots, (group * blocks.GROUP, (group + 1) * blocks.GROUP)))
    builder = blocks.Builder(part.slots[rows], part.presence.shape[1])
    builder.add(blocks.PRESENCE, part.presence[rows])
    for name, cells in part.cells.items():
        if np.isnan(cells.last[rows]).all() and np.isnan(cells.high[rows]).all():
            continue
        for field in KEPT[shape_of(kind, name)]:
            builder.add(f"{name}:{field}", getattr(cells, field)[rows])
    return NewBlock(kind, group, builder.payload(), builder.known)
