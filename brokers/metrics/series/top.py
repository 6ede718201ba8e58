"""Ranks objects by a stored metric over a time range."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series.codec import Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.history import History, compute_lookback_ms, open_history, retry_read_if_history_compacted
from brokers.metrics.series.history_segment import ALL_FIELDS
from brokers.metrics.series.metrics import RATES, Kind
from brokers.metrics.series.samples import MetricSamples, aggregate_samples, compute_display_values

By = Literal["mean", "max", "min", "last"]
# Sorted object IDs, and the value that ranks each object.
RankingValues = tuple[NDArray[np.uint32], Floats]
# The sample fields that each ranking needs. A mean needs the bounds because it is clipped to them.
_FIELDS: dict[By, frozenset[str]] = {
    "mean": ALL_FIELDS,
    "max": frozenset(("last", "high", "total", "weight")),
    "min": ALL_FIELDS,
    "last": frozenset(("last",)),
}
# Rank from as few as this many samples if rollups are available.
_SAMPLES = 60
# The window at the end of the range that is searched first for the last rate.
_LATE_MS = 300_000


@dataclass(frozen=True, slots=True)
class RankedObject:
    """One entry in a ranking. `slot` is the numeric ID of the ranked object, such as a queue."""

    slot: int
    value: float


def read_stored_ranking_values(
    broker_id: int, kind: Kind, metric: str, start_ms: int, end_ms: int, by: By, slots: Sequence[int] | None
) -> RankingValues:
    found, values = retry_read_if_history_compacted(
        lambda: _load_ranking_values(broker_id, kind, metric, start_ms, end_ms, by, slots)
    )
    order = np.argsort(found, kind="stable")
    return found[order], values[order]


def select_values(ranking: RankingValues, slots: NDArray[np.uint32]) -> Floats:
    """Return the values of the objects in `slots`, with NaN for objects that the ranking lacks."""
    return get_metric_values_for_objects(Table(ranking[0], {"value": ranking[1]}), slots, "value")


def select_highest(ranking: RankingValues, n: int) -> list[RankedObject]:
    ranked, values = ranking
    is_known = ~np.isnan(values)
    ranked, values = ranked[is_known], values[is_known]
    order = np.lexsort((ranked, -values))[: max(0, n)]
    return [RankedObject(int(slot), float(value)) for slot, value in zip(ranked[order], values[order], strict=True)]


def _load_ranking_values(
    broker_id: int, kind: Kind, metric: str, start_ms: int, end_ms: int, by: By, slots: Sequence[int] | None
) -> tuple[NDArray[np.uint32], Floats]:
    step_ms = max(1, (end_ms - start_ms) // _SAMPLES)
    context_ms = compute_lookback_ms(broker_id, [metric])

    def load_values_since(begin_ms: int, slots: Sequence[int] | None) -> tuple[NDArray[np.uint32], Floats]:
        history = open_history(broker_id, begin_ms, end_ms, step_ms, context_ms=context_ms)
        return _aggregate_history(history, kind, metric, by, slots)

    # The last rate can't be computed from a whole-segment aggregate. Nearly all objects have one near the end of the
    # range.
    late_ms = end_ms - max(_LATE_MS, step_ms)
    if by != "last" or metric not in RATES or late_ms <= start_ms:
        return load_values_since(start_ms, slots)
    late_slots, values = load_values_since(late_ms, slots)
    is_known = ~np.isnan(values)
    late_slots, values = late_slots[is_known], values[is_known]
    if slots is None:
        slots = open_history(broker_id, start_ms, late_ms - 1, step_ms, context_ms=0).list_object_ids(kind).tolist()
    others, theirs = load_values_since(start_ms, np.setdiff1d(slots, late_slots).tolist())
    return np.concatenate((late_slots, others)), np.concatenate((values, theirs))


def _aggregate_history(
    history: History, kind: Kind, metric: str, by: By, slots: Sequence[int] | None
) -> tuple[NDArray[np.uint32], Floats]:
    stored = RATES.get(metric, metric)
    slots_found: list[NDArray[np.uint32]] = [np.empty(0, dtype=np.uint32)]
    values: list[Floats] = [np.empty(0)]
    if len(history.ticks):
        as_one = not (by == "last" and metric in RATES)
        for part in history.iter_chunks(kind, slots, [stored], _FIELDS[by] if as_one else ALL_FIELDS, as_one=as_one):
            slots_found.append(part.slots)
            values.append(_compute_ranking_value(part.cells[stored], kind, metric, by))
    return np.concatenate(slots_found), np.concatenate(values)


def _compute_ranking_value(cells: MetricSamples, kind: Kind, metric: str, by: By) -> Floats:
    if by == "last":
        values = cells.last if metric not in RATES else compute_display_values(cells, kind, metric).values
        place = np.where(np.isnan(values), -1, np.arange(values.shape[1])).max(axis=1)
        return np.where(place >= 0, values[np.arange(len(values)), np.maximum(place, 0)], np.nan)
    summary = compute_display_values(aggregate_samples(cells, np.zeros(1, dtype=np.intp), _FIELDS[by]), kind, metric)
    return {"mean": summary.values, "min": summary.low, "max": summary.high}[by][:, 0]
