"""Verifies that the database has every committed sample exactly once, and no others."""

from collections import Counter
from collections.abc import Iterator

import numpy as np
from django.db import connection

from brokers.metrics.series.levels import Level
from brokers.metrics.series.metrics import SELDOM, Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.read import SeriesByObject, read_series_by_object
from brokers.metrics.series.spans import list_history_periods
from tests.soak.durability import figures
from tests.soak.durability.ledger import Ledger
from tests.soak.durability.rolled import verify_rollups

MOST_TOLD = 5
_EVER_MS = 2**62
_STRETCH_MS = 6 * 3_600_000


def verify_storage(ledger: Ledger, simulated: int, real: int | None) -> tuple[list[str], dict[str, int]]:
    """Return the error messages, and the number of samples checked by category."""
    wrong = [*_check_sqlite_integrity()]
    counted: dict[str, int] = {}
    polls = Counter(figures.ms_to_poll(at_ms) for at_ms in _count_stored_timestamps(simulated).elements())
    wrong += _check_presence("simulated", polls, ledger.committed, ledger.intended)
    faults, counted["simulated"] = _verify_simulated_samples(simulated, sorted(polls))
    wrong += faults
    faults, counted["rolled up"] = verify_rollups(simulated, sorted(polls))
    wrong += faults
    counted["polled"] = 0
    if real is not None:
        stored = _count_stored_timestamps(real)
        wrong += _check_presence("polled", stored, ledger.polls_committed, set(ledger.polls_intended))
        faults, counted["polled"] = _verify_polled_samples(ledger, real, sorted(stored))
        wrong += faults
    return wrong, counted


def _check_sqlite_integrity() -> list[str]:
    if connection.vendor != "sqlite":
        return []
    with connection.cursor() as cursor:
        cursor.execute("PRAGMA integrity_check")
        verdicts = [row[0] for row in cursor.fetchall()]
        cursor.execute("PRAGMA foreign_key_check")
        verdicts += [f"an orphan: {row}" for row in cursor.fetchall()]
    return [f"SQLite: {line}" for line in verdicts[:MOST_TOLD] if line != "ok"]


def _count_stored_timestamps(broker_id: int) -> Counter[int]:
    """Count the rows for each timestamp in snapshots and blocks, without the readers' deduplication."""
    times = Counter(Snapshot.objects.filter(broker_id=broker_id).values_list("at_ms", flat=True))
    for span in list_history_periods(broker_id, -_EVER_MS, _EVER_MS, (Level.RAW,)):
        times.update(span.sample_times.times_ms.tolist())
    return times


def _check_presence(name: str, stored: Counter[int], committed: set[int], intended: set[int]) -> list[str]:
    lost = sorted(committed - set(stored))
    twice = sorted(at for at, times in stored.items() if times > 1)
    strange = sorted(set(stored) - intended)
    return [
        f"{name}: {len(moments)} {what}, the first {moments[:MOST_TOLD]}"
        for what, moments in (("lost", lost), ("there twice", twice), ("never written", strange))
        if moments
    ]


def _split_time_range(start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
    for begin in range(start_ms, end_ms, _STRETCH_MS):
        yield begin, min(begin + _STRETCH_MS, end_ms) - 1


def _verify_simulated_samples(broker_id: int, polls: list[int]) -> tuple[list[str], int]:
    """Read every value back, and compare it with the value computed from its slot and poll number."""
    wrong: list[str] = []
    samples = 0
    slots = list(range(figures.OBJECTS))
    for begin, end in _split_time_range(figures.poll_to_ms(0), figures.poll_to_ms(polls[-1] + 1) if polls else 0):
        here = [poll for poll in polls if begin <= figures.poll_to_ms(poll) <= end]
        series = read_series_by_object(
            broker_id, Kind.QUEUE, slots, list(figures.METRICS), begin, end, step_ms=figures.POLL_MS
        )  # fmt: skip
        expected = [figures.compute_values(poll) for poll in here]
        samples += int(sum(figures.compute_presence_mask(poll).sum() for poll in here))
        wrong += _compare_series(series, [figures.poll_to_ms(poll) for poll in here], expected)
    return wrong[:MOST_TOLD], samples


def _compare_series(series: SeriesByObject, times_ms: list[int], expected: list[dict[str, np.ndarray]]) -> list[str]:
    """Compare a series with the expected values. Any extra timestamp must be a gap."""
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
            correct = _allow_carried_values(correct, values[:, columns])
        if columns and not np.array_equal(values[:, columns], correct, equal_nan=True):
            bad = np.flatnonzero(
                (np.nan_to_num(values[:, columns], nan=-1) != np.nan_to_num(correct, nan=-1)).any(axis=0)
            )
            wrong.append(f"{name} has other values at {len(bad)} moments, the first {times_ms[bad[0]]}")
    return wrong


def _allow_carried_values(correct: np.ndarray, actual: np.ndarray) -> np.ndarray:
    """Return the expected values (objects × timestamps) of a rarely polled metric.

    Between two readings, a reader may return the previous reading or NaN. Before the first reading in this range, any
    value is accepted.
    """
    carried = correct.copy()
    for moment in range(1, carried.shape[1]):
        carried[:, moment] = np.where(np.isnan(correct[:, moment]), carried[:, moment - 1], correct[:, moment])
    allowed = np.isnan(correct) & (np.isnan(carried) | np.isnan(actual) | (actual == carried))
    return np.where(allowed, actual, correct)


def _verify_polled_samples(ledger: Ledger, broker_id: int, times_ms: list[int]) -> tuple[list[str], int]:
    """Compare the real broker's stored samples with the data that each poll was about to store."""
    wrong: list[str] = []
    samples = 0
    for kind in Kind:
        snapshots = [
            ledger.polls_intended[at_ms].get(kind.value) for at_ms in times_ms if at_ms in ledger.polls_intended
        ]
        slots = sorted({slot for snapshot in snapshots if snapshot for slot in snapshot[0].tolist()})
        names = sorted({name for snapshot in snapshots if snapshot for name in snapshot[1]})
        if not slots or not names:
            continue
        # A large broker has many queues, so check only every nth.
        slots = slots[:: max(1, len(slots) // 300)]
        series = read_series_by_object(broker_id, kind, slots, names, times_ms[0], times_ms[-1] + 1, step_ms=1)
        expected = [_select_slots(snapshot, slots, names) for snapshot in snapshots]
        samples += len(snapshots) * len(slots)
        wrong += [f"polled {kind}: {fault}" for fault in _compare_series(series, times_ms, expected)]
    return wrong[:MOST_TOLD], samples


def _select_slots(
    snapshot: tuple[np.ndarray, dict[str, np.ndarray]] | None, slots: list[int], names: list[str]
) -> dict[str, np.ndarray]:
    """Return a snapshot's columns for the given slots, with NaN for missing values."""
    columns = {name: np.full(len(slots), np.nan) for name in names}
    if snapshot is not None:
        _, ours, theirs = np.intersect1d(np.array(slots), snapshot[0], assume_unique=True, return_indices=True)
        for name, column in snapshot[1].items():
            columns[name][ours] = column[theirs]
    return columns
