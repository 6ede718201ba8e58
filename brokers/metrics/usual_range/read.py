"""Reads the usual range of metrics from the 10-minute rollups."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Slots
from brokers.core.by_broker import BrokerCache
from brokers.core.clock import HOUR_MS, WEEK_MS
from brokers.metrics.collected import read_metrics_with_collected
from brokers.metrics.definition import Form
from brokers.metrics.derive import Values
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.index import load_history_index
from brokers.metrics.series.levels import Level, get_window_start
from brokers.metrics.series.metrics import Kind
from brokers.metrics.usual_range.method import (
    MARGIN_STEPS,
    NOISE_FLOORS,
    STEP_MS,
    WEEKS,
    UsualRange,
    compute_usual_range,
)

# Earlier weeks don't change, so ranges are computed and cached for whole hours.
# A backtest's period is not cached: 30 days of 10,000 queues would take 1 GB.
_LONGEST_CACHED_MS = 12 * HOUR_MS
# A queue's page needs all of these, and one read is cheaper than three.
_QUEUE_PAGE_METRICS = ("ready", "time_lag", "publish_rate")
# Objects × steps that are computed at once.
_MAX_CELLS = 100_000


def has_usual_range(kind: Kind, name: str) -> bool:
    """Quantities and rates have a usual range. States, cumulative counters and forecasts don't."""
    metric = get_metric_definition(kind, name)
    return bool(metric and metric.unit in NOISE_FLOORS and metric.form is not Form.COUNTER and not metric.span_s)


def read_usual_ranges(
    broker_id: int, kind: Kind, slots: Sequence[int], names: Sequence[str], start_ms: int, end_ms: int
) -> dict[str, UsualRange]:
    """Return each metric's usual range between two times, with one row per object."""
    first_ms = get_window_start(start_ms, STEP_MS)
    steps = (end_ms - first_ms) // STEP_MS + 1
    weeks = _list_past_weeks_with_history(broker_id, end_ms)
    if not weeks or not len(slots):
        unknown = np.broadcast_to(np.nan, (len(slots), steps))
        return dict.fromkeys(names, UsualRange(first_ms, unknown, unknown, np.zeros(unknown.shape, np.intp)))
    size = max(1, _MAX_CELLS // (steps + 2 * MARGIN_STEPS))
    parts: dict[str, list[UsualRange]] = {name: [] for name in names}
    for offset in range(0, len(slots), size):
        chunk = slots[offset : offset + size]
        earlier = [_read_averages(broker_id, kind, chunk, names, first_ms - week * WEEK_MS, steps) for week in weeks]
        for name in names:
            parts[name].append(compute_usual_range(first_ms, np.stack([averages[name] for averages in earlier])))
    return {name: _concatenate_ranges(ranges) for name, ranges in parts.items()}


def _list_past_weeks_with_history(broker_id: int, end_ms: int) -> list[int]:
    """Return which past weeks have stored history, where 1 means last week."""
    spans = load_history_index(broker_id).spans
    starts = [rows[0].start_ms for level, rows in spans.items() if rows and level <= Level.TEN_MINUTES]
    oldest_ms = min(starts, default=None)
    return [week for week in range(1, WEEKS + 1) if oldest_ms is not None and oldest_ms <= end_ms - week * WEEK_MS]


def _read_averages(
    broker_id: int, kind: Kind, slots: Sequence[int], names: Sequence[str], start_ms: int, steps: int
) -> dict[str, Values]:
    """Return the 10-minute averages of each metric in `names`, as an array with one row per object.

    The columns cover `steps` 10-minute intervals from `start_ms`, plus MARGIN_STEPS intervals before and after.
    """
    start_ms, steps = start_ms - MARGIN_STEPS * STEP_MS, steps + 2 * MARGIN_STEPS
    series = read_metrics_with_collected(
        broker_id, kind, slots, names, start_ms, start_ms + steps * STEP_MS - 1, step_ms=STEP_MS
    )
    columns = (series.times_ms - start_ms) // STEP_MS
    averages = {name: np.full((len(slots), steps), np.nan) for name in names}
    for name, grid in averages.items():
        grid[:, columns] = series.values[name]
    return averages


def _concatenate_ranges(ranges: Sequence[UsualRange]) -> UsualRange:
    return UsualRange(
        ranges[0].start_ms,
        np.concatenate([part.low for part in ranges]),
        np.concatenate([part.high for part in ranges]),
        np.concatenate([part.weeks for part in ranges]),
    )


def _expand_to_whole_hours(start_ms: int, end_ms: int) -> tuple[int, int]:
    return get_window_start(start_ms, HOUR_MS), get_window_start(end_ms, HOUR_MS) + HOUR_MS - 1


_single_objects = BrokerCache(lambda broker_id: lru_cache(maxsize=2_048)(partial(read_usual_ranges, broker_id)))


def get_usual_ranges_for_one_object(
    broker_id: int, kind: Kind, slot: int, names: tuple[str, ...], start_ms: int, end_ms: int
) -> dict[str, UsualRange]:
    """Return the usual range of each of an object's metrics, keyed by metric name. Results are cached."""
    read = _QUEUE_PAGE_METRICS if kind is Kind.QUEUE and {*names} <= {*_QUEUE_PAGE_METRICS} else names
    ranges = _single_objects[broker_id](kind, (slot,), read, *_expand_to_whole_hours(start_ms, end_ms))
    return {name: ranges[name] for name in names}


@dataclass(slots=True)
class _CachedRange:
    hours: tuple[int, int]
    # Ascending slots and their rows, replaced together because threads share the cache.
    rows: tuple[Slots, UsualRange] | None = field(default=None)


_many_objects: BrokerCache[dict[tuple[Kind, str], _CachedRange]] = BrokerCache(lambda _: {})


def get_usual_range_for_objects(
    broker_id: int, kind: Kind, slots: Slots, name: str, start_ms: int, end_ms: int
) -> UsualRange:
    """Return a metric's usual range for the sorted IDs in `slots`. Each object is read at most once per hour."""
    hours = _expand_to_whole_hours(start_ms, end_ms)
    if end_ms - start_ms > _LONGEST_CACHED_MS:
        return read_usual_ranges(broker_id, kind, slots.tolist(), [name], *hours)[name]
    cached = _many_objects[broker_id].get((kind, name))
    if cached is None or cached.hours != hours:
        cached = _many_objects[broker_id][kind, name] = _CachedRange(hours)
    rows = cached.rows
    if rows is None:
        rows = cached.rows = slots, read_usual_ranges(broker_id, kind, slots.tolist(), [name], *hours)[name]
    known, usual = rows
    missing = slots if not len(known) else slots[known[np.searchsorted(known, slots) % len(known)] != slots]
    if len(missing):
        added = read_usual_ranges(broker_id, kind, missing.tolist(), [name], *hours)[name]
        known = np.concatenate([known, missing])
        order = np.argsort(known)
        known, usual = cached.rows = known[order], _select_rows(_concatenate_ranges([usual, added]), order)
    return usual if len(known) == len(slots) else _select_rows(usual, np.searchsorted(known, slots))


def _select_rows(usual: UsualRange, rows: NDArray[np.intp]) -> UsualRange:
    return UsualRange(usual.start_ms, usual.low[rows], usual.high[rows], usual.weeks[rows])
