"""Holds what is stored against the ledger: every committed sample is there exactly once, and nothing else is."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import numpy as np
from django.db import connection

from benchmarks.durability import figures
from benchmarks.durability.ledger import Ledger
from benchmarks.durability.rolled import rolled
from brokers.series.levels import Level
from brokers.series.metrics import SELDOM, Kind
from brokers.series.models import Snapshot
from brokers.series.read import SeriesByObject, read_each
from brokers.series.spans import spans_between

MOST_TOLD = 5
_EVER_MS = 2**62
_STRETCH_MS = 6 * 3_600_000


def judge(ledger: Ledger, simulated: int, real: int | None) -> tuple[list[str], dict[str, int]]:
    """Return what is wrong, as sentences, and what was counted."""
    wrong = [*_whole_file()]
    counted: dict[str, int] = {}
    ticks = Counter(figures.tick_at(at_ms) for at_ms in _stored(simulated).elements())
    wrong += _presence("simulated", ticks, ledger.committed, ledger.intended)
    faults, counted["simulated"] = _simulated(simulated, sorted(ticks))
    wrong += faults
    faults, counted["rolled up"] = rolled(simulated, sorted(ticks))
    wrong += faults
    counted["polled"] = 0
    if real is not None:
        stored = _stored(real)
        wrong += _presence("polled", stored, ledger.polls_committed, set(ledger.polls_intended))
        faults, counted["polled"] = _polled(ledger, real, sorted(stored))
        wrong += faults
    return wrong, counted


def _whole_file() -> list[str]:
    """SQLite's own check of its file."""
    if connection.vendor != "sqlite":
        return []
    with connection.cursor() as cursor:
        cursor.execute("PRAGMA integrity_check")
        verdicts = [row[0] for row in cursor.fetchall()]
        cursor.execute("PRAGMA foreign_key_check")
        verdicts += [f"an orphan: {row}" for row in cursor.fetchall()]
    return [f"SQLite: {line}" for line in verdicts[:MOST_TOLD] if line != "ok"]


def _stored(broker_id: int) -> Counter[int]:
    """Return how often each moment is stored, in snapshots and blocks: as the rows say, not as readers take it."""
    times = Counter(Snapshot.objects.filter(broker_id=broker_id).values_list("at_ms", flat=True))
    for span in spans_between(broker_id, -_EVER_MS, _EVER_MS, (Level.RAW,)):
        times.update(span.ticks.times_ms.tolist())
    return times


def _presence(name: str, stored: Counter[int], committed: set[int], intended: set[int]) -> list[str]:
    lost = sorted(committed - set(stored))
    twice = sorted(at for at, times in stored.items() if times > 1)
    strange = sorted(set(stored) - intended)
    return [
        f"{name}: {len(moments)} {what}, the first {moments[:MOST_TOLD]}"
        for what, moments in (("lost", lost), ("there twice", twice), ("never written", strange))
        if moments
    ]


def _stretches(start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
    for begin in range(start_ms, end_ms, _STRETCH_MS):
        yield begin, min(begin + _STRETCH_MS, end_ms) - 1


def _simulated(broker_id: int, ticks: list[int]) -> tuple[list[str], int]:
    """Read every value back and compare it with what its object and tick make it."""
    wrong: list[str] = []
    samples = 0
    slots = list(range(figures.OBJECTS))
    for begin, end in _stretches(figures.at_ms(0), figures.at_ms(ticks[-1] + 1) if ticks else 0):
        here = [tick for tick in ticks if begin <= figures.at_ms(tick) <= end]
        series = read_each(
            broker_id, Kind.QUEUE, slots, list(figures.METRICS), begin, end, step_ms=figures.TICK_MS
        )  # fmt: skip
        expected = [figures.values(tick) for tick in here]
        samples += int(sum(figures.present(tick).sum() for tick in here))
        wrong += _compared(series, [figures.at_ms(tick) for tick in here], expected)
    return wrong[:MOST_TOLD], samples


def _compared(series: SeriesByObject, times_ms: list[int], expected: list[dict[str, np.ndarray]]) -> list[str]:
    """Compare what was read with what it must be, moment by moment; a moment more must be a gap."""
    wrong: list[str] = []
    place = {at_ms: index for index, at_ms in enumerate(series.times_ms.tolist())}
    if missing := [at_ms for at_ms in times_ms if at_ms not in place]:
        return [f"{len(missing)} moments are not read, the first {missing[:MOST_TOLD]}"]
    columns = [place[at_ms] for at_ms in times_ms]
    others = np.setdiff1d(np.arange(len(series.times_ms)), columns)
    for name, values in series.values.items():
        if not np.isnan(values[:, others]).all():
            wrong.append(f"{name} is known at moments at which nothing was stored")
        correct = np.array([columns[name] for columns in expected]).T
        if columns and name in SELDOM:
            correct = _held(correct, values[:, columns])
        if columns and not np.array_equal(values[:, columns], correct, equal_nan=True):
            bad = np.flatnonzero(
                (np.nan_to_num(values[:, columns], nan=-1) != np.nan_to_num(correct, nan=-1)).any(axis=0)
            )
            wrong.append(f"{name} has other values at {len(bad)} moments, the first {times_ms[bad[0]]}")
    return wrong


def _held(correct: np.ndarray, actual: np.ndarray) -> np.ndarray:
    """Return what is wanted of a figure that is read seldom, objects × moments: between two readings a reader may hold
    the last of them, or know nothing. Before the first one here it may hold one that is not here."""
    carried = correct.copy()
    for moment in range(1, carried.shape[1]):
        carried[:, moment] = np.where(np.isnan(correct[:, moment]), carried[:, moment - 1], correct[:, moment])
    allowed = np.isnan(correct) & (np.isnan(carried) | np.isnan(actual) | (actual == carried))
    return np.where(allowed, actual, correct)


def _polled(ledger: Ledger, broker_id: int, times_ms: list[int]) -> tuple[list[str], int]:
    """Read back what was polled of the real broker and compare it with what each poll was about to store."""
    wrong: list[str] = []
    samples = 0
    for kind in Kind:
        frames = [ledger.polls_intended[at_ms].get(kind.value) for at_ms in times_ms if at_ms in ledger.polls_intended]
        slots = sorted({slot for frame in frames if frame for slot in frame[0].tolist()})
        names = sorted({name for frame in frames if frame for name in frame[1]})
        if not slots or not names:
            continue
        # Queues of a large broker are many: every so manieth stands for the others.
        slots = slots[:: max(1, len(slots) // 300)]
        series = read_each(broker_id, kind, slots, names, times_ms[0], times_ms[-1] + 1, step_ms=1)
        expected = [_of_slots(frame, slots, names) for frame in frames]
        samples += len(frames) * len(slots)
        wrong += [f"polled {kind}: {fault}" for fault in _compared(series, times_ms, expected)]
    return wrong[:MOST_TOLD], samples


def _of_slots(
    frame: tuple[np.ndarray, dict[str, np.ndarray]] | None, slots: list[int], names: list[str]
) -> dict[str, np.ndarray]:
    """Return a frame's columns for slots, NaN where it has none."""
    columns = {name: np.full(len(slots), np.nan) for name in names}
    if frame is not None:
        _, ours, theirs = np.intersect1d(np.array(slots), frame[0], assume_unique=True, return_indices=True)
        for name, column in frame[1].items():
            columns[name][ours] = column[theirs]
    return columns
