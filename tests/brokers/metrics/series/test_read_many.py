"""Tests for reading many series at once: separately, summed, ranked and as past snapshots."""

import math
from typing import Any

import numpy as np
import pytest

from brokers.metrics.read import rank_objects_by_metric
from brokers.metrics.series import block_totals, store, upkeep
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.past_snapshots import read_snapshots_at
from brokers.metrics.series.read import read_series, read_series_by_object
from brokers.metrics.series.top import RankedObject
from brokers.registry.models import Broker
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
START = 1_700_000_000_000


def write(broker: Broker, at_s: float, rows: dict[int, dict[str, float]], *, cadence_ms: int = 10_000) -> None:
    slots = sorted(rows)
    names = sorted({name for figures in rows.values() for name in figures})
    columns = {name: np.array([rows[slot].get(name, math.nan) for slot in slots]) for name in names}
    table = Table(np.array(slots, dtype=np.uint32), columns)
    store.save_snapshot(broker.id, Snapshot(START + int(at_s * 1000), {Kind.QUEUE: table}), cadence_ms)


@pytest.fixture
def three() -> Broker:
    broker = make_broker()
    for poll in range(7):
        rows = {
            2: {"ready": poll, "published": 100 * poll},
            5: {"ready": 10 * (poll == 3), "published": 7},
            9: {"ready": math.nan, "published": 10 * poll},
        }
        if poll > 3:
            rows[70] = {"ready": 1, "published": 1000 + 50 * poll}
        write(broker, poll * 10, rows)
    return broker


def test_series_are_returned_in_the_requested_order(three: Broker) -> None:
    found = read_series_by_object(
        three.id, Kind.QUEUE, [70, 2, 40], ["ready", "publish_rate"], START, START + 60_000, step_ms=30_000
    )
    assert found.slots.tolist() == [70, 2, 40]
    assert ((found.times_ms - START) // 1000).tolist() == [20, 50, 60]
    np.testing.assert_array_equal(found.values["ready"], [[math.nan, 1, 1], [1, 4, 6], [math.nan] * 3])
    np.testing.assert_array_equal(found.low["ready"][1], [0, 3, 6])
    np.testing.assert_array_equal(found.high["ready"][1], [2, 5, 6])
    np.testing.assert_array_equal(found.values["publish_rate"], [[math.nan, 5, 5], [10, 10, 10], [math.nan] * 3])


def test_new_object_does_not_inflate_summed_rate(three: Broker) -> None:
    found = read_series(three.id, Kind.QUEUE, [2, 5, 70], ["publish_rate"], START, START + 60_000, step_ms=10_000)
    np.testing.assert_array_equal(found.values["publish_rate"], [math.nan, 10, 10, 10, 10, 15, 15])


def test_short_spike_is_kept_as_the_maximum(three: Broker) -> None:
    found = read_series(three.id, Kind.QUEUE, [5], ["ready"], START, START + 60_000, step_ms=70_000)
    assert found.high["ready"].tolist() == [10]
    assert found.values["ready"].tolist() == [pytest.approx(10 / 7)]


def test_objects_can_be_ranked_by_each_aggregate(three: Broker) -> None:
    def rank_queues(metric: str, by: str, n: int = 9, slots: list[int] | None = None) -> list[RankedObject]:
        return rank_objects_by_metric(three.id, Kind.QUEUE, metric, n, START, START + 60_000, by=by, slots=slots)  # type: ignore[arg-type]

    assert rank_queues("ready", "mean") == [
        RankedObject(2, 3.0),
        RankedObject(5, pytest.approx(10 / 7)),
        RankedObject(70, 1.0),
    ]
    assert rank_queues("ready", "max") == [RankedObject(5, 10.0), RankedObject(2, 6.0), RankedObject(70, 1.0)]
    assert rank_queues("ready", "min") == [RankedObject(70, 1.0), RankedObject(2, 0.0), RankedObject(5, 0.0)]
    assert rank_queues("ready", "last", n=2) == [RankedObject(2, 6.0), RankedObject(70, 1.0)]
    assert rank_queues("publish_rate", "mean") == [
        RankedObject(2, 10.0),
        RankedObject(70, 5.0),
        RankedObject(9, 1.0),
        RankedObject(5, 0.0),
    ]
    assert rank_queues("publish_rate", "mean", slots=[5, 9]) == [RankedObject(9, 1.0), RankedObject(5, 0.0)]
    assert rank_objects_by_metric(three.id, Kind.QUEUE, "ready", 3, START - 9000, START - 5000) == []


def test_past_snapshots_are_read_at_given_times(three: Broker) -> None:
    found = read_snapshots_at(
        three.id, Kind.QUEUE, ["ready"], [START - 1, START + 4_000, START + 40_000, START + 200_000]
    )
    assert found[0] is None
    assert found[3] is None
    first, later = found[1], found[2]
    assert first is not None
    assert later is not None
    assert (first.at_ms, later.at_ms) == (START, START + 40_000)
    assert first.table(Kind.QUEUE).slots.tolist() == [2, 5, 9]
    assert later.table(Kind.QUEUE).value(70, "ready") == 1
    assert math.isnan(later.table(Kind.QUEUE).value(9, "ready"))


def test_later_write_wins_for_duplicate_timestamps() -> None:
    broker = make_broker()
    write(broker, 10, {0: {"ready": 1}})
    write(broker, 0, {0: {"ready": 5}})
    write(broker, 10, {0: {"ready": 2}})
    found = read_series(broker.id, Kind.QUEUE, [0], ["ready"], START, START + 20_000, step_ms=1000)
    assert found.values["ready"].tolist() == [5, 2]


def test_mean_rate_handles_late_polls_and_resets() -> None:
    broker = make_broker()
    for second, published in ((0, 0), (10, 100), (34, 340), (44, 40), (54, 140)):
        write(broker, second, {0: {"published": published}})
    found = read_series(broker.id, Kind.QUEUE, [0], ["publish_rate"], START, START + 60_000, step_ms=60_000)
    # The interval with the restart is excluded from both the count and the time.
    assert found.values["publish_rate"].tolist() == [10.0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_optimization_for_constant_counters_does_not_change_the_ranking(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    broker = make_broker()
    random = np.random.default_rng(seed)
    count = 200
    published = random.integers(0, 9, count).astype(np.float64)
    moves = random.random(count) < 0.1
    seldom = seed == 3
    for poll in range(260):
        published[moves] += random.integers(0, 5, int(moves.sum()))
        if poll % 50 == 49:
            # Some counters reset, and some idle ones start to move.
            published[random.integers(0, count, 2)] = 0
            moves[random.integers(0, count, 2)] = True
        here = np.flatnonzero(~((np.arange(count) < 20) & (poll % 100 > 60)))
        rows = {int(slot): {"ready": 1.0, "published": float(published[slot])} for slot in here}
        rows[int(here[-1])]["published"] = math.nan if poll % 90 == 7 else rows[int(here[-1])]["published"]
        if seldom and poll % 6:
            rows = {slot: {"ready": 1.0} for slot in rows}
        write(broker, poll * 10 + (200 if poll > 150 else 0), rows)
    upkeep.maintain_history(broker.id, seconds=600)
    if seed == 2:
        # A late poll falls into a block's time range.
        write(broker, 605, {slot: {"ready": 1.0, "published": 3.0} for slot in range(50)})
    quick: dict[tuple[str, str], list[RankedObject]] = {}
    plain = block_totals.find_values_constant_over_time
    still: list[int] = []

    def count_idle_counters(*arguments: Any) -> np.ndarray:
        found = plain(*arguments)
        still.append(int((~np.isnan(found)).sum()))
        return found

    def disable_shortcut(_piece: Any, _metric: str, slots: np.ndarray, *_: Any) -> np.ndarray:
        return np.full(len(slots), math.nan)

    for told, into in ((count_idle_counters, quick), (disable_shortcut, slow := {})):
        monkeypatch.setattr(block_totals, "find_values_constant_over_time", told)
        for metric in ("publish_rate", "published"):
            for by in ("mean", "max", "min", "last"):
                into[metric, by] = rank_objects_by_metric(
                    broker.id, Kind.QUEUE, metric, count, START + 65_000, START + 2_900_000, by=by
                )
    assert quick == slow
    assert seed > 1 or max(still) > count / 2
    assert len(quick["publish_rate", "mean"]) == count


@pytest.mark.parametrize("kept", [False, True])
def test_ranking_uses_the_latest_known_rate(*, kept: bool) -> None:
    broker = make_broker()
    random = np.random.default_rng(7)
    published = np.zeros(150)
    for poll in range(300):
        published += random.integers(0, 5, len(published))
        published[random.integers(0, len(published))] = 0
        # Some queues are deleted, two appear late, and some end with unknown values.
        here = [slot for slot in range(150) if not (slot % 10 == 3 and poll > slot) and not (slot > 147 and poll < 290)]
        rows = {slot: {"published": float(published[slot])} for slot in here}
        for slot in here:
            if slot % 10 == 7 and poll > 2 * slot:
                rows[slot]["published"] = math.nan
        write(broker, poll * 10, rows)
    if kept:
        upkeep.maintain_history(broker.id, seconds=600)
    start, end = START + 65_000, START + 2_990_000
    for slots in (None, [*range(0, 150, 3), 400]):
        ranked = rank_objects_by_metric(broker.id, Kind.QUEUE, "publish_rate", 200, start, end, by="last", slots=slots)
        each = read_series_by_object(
            broker.id, Kind.QUEUE, slots or range(150), ["publish_rate"], start, end, step_ms=1
        )
        rows = {slot: row[~np.isnan(row)] for slot, row in zip(each.slots, each.values["publish_rate"], strict=True)}
        expected = {int(slot): row[-1] for slot, row in rows.items() if len(row)}
        assert {one.slot: one.value for one in ranked} == pytest.approx(expected)
        assert len(ranked) > 40
