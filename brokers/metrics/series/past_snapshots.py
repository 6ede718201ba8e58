"""Reconstructs snapshots of past times from stored history."""

from collections.abc import Sequence

import numpy as np

from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.history import compute_lookback_ms, open_history, retry_read_if_history_compacted
from brokers.metrics.series.history_segment import CONTEXT_MS
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.rates import GAP_CADENCES


def read_snapshots_at(
    broker_id: int, kind: Kind, metrics: Sequence[str], at_ms: Sequence[int], chosen: Sequence[int] | None = None
) -> list[Snapshot | None]:
    """Reconstruct a snapshot for each time in `at_ms` from stored history, for the `chosen` object IDs or for all.

    Each snapshot holds the last sample taken at or before its time. The list has None instead if there is no recent
    sample. "Recent" means within 2.5 poll intervals or twice the history's resolution, whichever is longer.
    """
    if not at_ms:
        return []
    return retry_read_if_history_compacted(lambda: _reconstruct_snapshots(broker_id, kind, metrics, at_ms, chosen))


def _reconstruct_snapshots(
    broker_id: int, kind: Kind, metrics: Sequence[str], at_ms: Sequence[int], chosen: Sequence[int] | None
) -> list[Snapshot | None]:
    moments = np.asarray(at_ms, dtype=np.int64)
    # Match the resolution to the spacing of the requested times. Older data may be coarser.
    apart = np.diff(np.unique(moments))
    step_ms = int(np.median(apart)) if len(apart) else 1
    start_ms, end_ms = int(moments.min()) - CONTEXT_MS, int(moments.max())
    history = open_history(broker_id, start_ms, end_ms, step_ms, context_ms=compute_lookback_ms(broker_id, metrics))
    polls = history.ticks
    if len(polls) == 0:
        return [None] * len(moments)
    place = np.searchsorted(polls.times_ms, moments, side="right") - 1
    row = np.maximum(place, 0)
    age_ms = moments - polls.times_ms[row]
    gaps_ms = np.maximum(polls.cadences_ms * GAP_CADENCES, polls.resolution_ms * 2)
    lasts_ms = gaps_ms[row]
    is_known = (place >= 0) & (age_ms <= lasts_ms)
    needed = np.unique(place[is_known])
    slots: dict[int, list[np.ndarray]] = {index: [] for index in needed.tolist()}
    columns: dict[int, dict[str, list[np.ndarray]]] = {index: {name: [] for name in metrics} for index in slots}
    for part in history.iter_chunks(kind, chosen, list(metrics)):
        for index, found_slots in slots.items():
            here = part.presence[:, index] > 0
            found_slots.append(part.slots[here])
            for name in metrics:
                columns[index][name].append(part.cells[name].last[here, index])
    by_sample = {
        index: Snapshot(
            int(polls.times_ms[index]),
            {
                kind: Table(
                    np.concatenate([*slots[index], np.empty(0, dtype=np.uint32)]).astype(np.uint32),
                    {name: np.concatenate([*parts, np.empty(0)]) for name, parts in columns[index].items()},
                )
            },
            bool(polls.complete[index]),
        )
        for index in slots
    }
    return [by_sample[index] if ok else None for index, ok in zip(place.tolist(), is_known.tolist(), strict=True)]
