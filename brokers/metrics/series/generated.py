"""Stores synthetic metric history for the demo and for simulations."""

from collections.abc import Mapping

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series import blocks, spans
from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import RATES, Kind
from brokers.metrics.series.samples import SampleTimes

_CADENCE_MS = 5_000
# Sorted object IDs, and for each metric a matrix with one row per object and one column per sample.
Objects = tuple[NDArray[np.uint32], Mapping[str, Floats]]


def get_sample_interval_ms(level: Level) -> int:
    return level.resolution_ms or _CADENCE_MS


def write_synthetic_window(
    broker_id: int, level: Level, start_ms: int, end_ms: int, objects: Mapping[Kind, Objects]
) -> None:
    """Store one window of generated values. Rollups require gauges and rates, and RAW requires gauges and counters."""
    [count] = {values.shape[1] for _, metrics in objects.values() for values in metrics.values()}
    new = [
        _build_block(kind, group, slots, slots // blocks.GROUP == group, level, metrics)
        for kind, (slots, metrics) in objects.items()
        for group in np.unique(slots // blocks.GROUP).tolist()
    ]
    polls = _build_sample_times(level, start_ms, count)
    spans.save_history_period(broker_id, spans.NewHistoryPeriod(level, start_ms, end_ms, polls, new))


def _build_sample_times(level: Level, start_ms: int, count: int) -> SampleTimes:
    interval_ms = get_sample_interval_ms(level)
    return SampleTimes(
        times_ms=start_ms + np.arange(1, count + 1) * interval_ms - _CADENCE_MS,
        cadences_ms=np.full(count, _CADENCE_MS),
        complete=np.ones(count, np.bool_),
        polls=np.full(count, interval_ms // _CADENCE_MS),
        resolution_ms=np.full(count, level.resolution_ms),
    )


def _build_block(
    kind: Kind,
    group: int,
    slots: NDArray[np.uint32],
    rows: NDArray[np.bool_],
    level: Level,
    averages: Mapping[str, Floats],
) -> spans.NewBlock:
    shape = next(iter(averages.values()))[rows].shape
    polls = get_sample_interval_ms(level) // _CADENCE_MS
    builder = blocks.BlockBuilder(slots[rows], shape[1])
    builder.add(blocks.PRESENCE, np.full(shape, float(polls)))
    for name, all_values in averages.items():
        values = all_values[rows]
        if level is Level.RAW:
            builder.add(name, values)
            continue
        weight = np.where(np.isnan(values), 0.0, level.resolution_ms if name in RATES else polls)
        total = np.nan_to_num(values) * (weight / 1000 if name in RATES else weight)
        last = np.cumsum(total, axis=1) if name in RATES else values
        for field, column in {"last": last, "low": values, "high": values, "total": total, "weight": weight}.items():
            builder.add(f"{RATES.get(name, name)}:{field}", column)
    return spans.NewBlock(kind, group, builder.to_bytes(), builder.known)
