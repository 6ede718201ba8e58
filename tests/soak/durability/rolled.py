"""Verifies the bounds, means, last values and counter sums in the rollups of simulated metrics."""

from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.history import open_history_at_resolution
from brokers.metrics.series.levels import ROLLED, Level
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.spans import list_history_periods
from tests.soak.durability import figures

_EVER_MS = 2**62
_METRICS = ("ready", "published")
_MOST_TOLD = 5


def verify_rollups(broker_id: int, polls: list[int]) -> tuple[list[str], int]:
    """Return the errors in the stored rollups, and the number of cells checked."""
    wrong: list[str] = []
    cells = 0
    stored = {poll: figures.compute_values(poll) for poll in polls}
    for level in ROLLED:
        spans = list_history_periods(broker_id, -_EVER_MS, _EVER_MS, (level,))
        wrong += _find_overlaps(level, [(span.start_ms, span.end_ms) for span in spans])
        for span in spans:
            faults, count = _verify_span(broker_id, level, span.start_ms, span.end_ms, stored)
            cells += count
            wrong += faults
            if len(wrong) >= _MOST_TOLD:
                return wrong, cells
    return wrong, cells


def _find_overlaps(level: Level, windows: list[tuple[int, int]]) -> list[str]:
    windows = sorted(windows)
    pairs = pairwise(windows)
    return [f"{level.name}: two spans tell of {later[0]}" for earlier, later in pairs if later[0] < earlier[1]]


def _verify_span(
    broker_id: int, level: Level, start_ms: int, end_ms: int, stored: dict[int, dict[str, NDArray[np.float64]]]
) -> tuple[list[str], int]:
    slots = list(range(figures.OBJECTS))
    history = open_history_at_resolution(broker_id, level, start_ms, end_ms)
    steps: dict[int, list[int]] = {}
    for poll in stored:
        at_ms = figures.poll_to_ms(poll)
        if start_ms <= at_ms < end_ms:
            steps.setdefault(at_ms // level.resolution_ms, []).append(poll)
    what = f"{level.name} from {start_ms}"
    times = [figures.poll_to_ms(max(members)) for _, members in sorted(steps.items())]
    if history.ticks.times_ms.tolist() != times:
        return [f"{what}: {len(history.ticks)} samples at other moments than the {len(times)} that ticks make"], 0
    if history.ticks.polls.tolist() != [len(members) for _, members in sorted(steps.items())]:
        return [f"{what}: other numbers of polls than ticks"], 0
    wrong: list[str] = []
    for part in history.iter_chunks(Kind.QUEUE, slots, _METRICS):
        for index, (_, members) in enumerate(sorted(steps.items())):
            for name in _METRICS:
                expected = _compute_expected_rollup(name, sorted(members), stored)
                for field, values in expected.items():
                    actual = getattr(part.cells[name], field)[:, index]
                    if not np.allclose(actual, values[part.slots], rtol=1e-12, atol=0, equal_nan=True):
                        wrong.append(f"{what}: {field} of {name} differs at {times[index]}")
    return wrong[:_MOST_TOLD], len(times) * len(slots) * len(_METRICS)


def _compute_expected_rollup(
    name: str, members: list[int], stored: dict[int, dict[str, NDArray[np.float64]]]
) -> dict[str, NDArray[np.float64]]:
    column = np.array([stored[tick][name] for tick in members])
    is_known = ~np.isnan(column)
    place = np.where(is_known, np.arange(len(members))[:, np.newaxis], -1).max(axis=0)
    last = np.where(place >= 0, column[place, np.arange(column.shape[1])], np.nan)
    if name == "ready":
        with np.errstate(all="ignore"):
            return {
                "last": last,
                "low": np.fmin.reduce(column, axis=0),
                "high": np.fmax.reduce(column, axis=0),
                "total": np.nansum(column, axis=0),
                "weight": is_known.sum(axis=0).astype(np.float64),
            }
    grown = np.zeros(column.shape[1])
    over = np.zeros(column.shape[1])
    for poll, now in zip(members, column, strict=True):
        before = stored.get(poll - 1)
        if before is None:
            continue
        with np.errstate(invalid="ignore"):
            grows = now - before[name] >= 0  # false if the counter reset, or the object is new or absent
        grown += np.where(grows, now - before[name], 0.0)
        over += np.where(grows, float(figures.POLL_MS), 0.0)
    return {"last": last, "total": grown, "weight": over}
