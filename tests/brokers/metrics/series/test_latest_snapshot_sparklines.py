"""Tests for the one-hour sparklines of the latest snapshot and their memory use."""

import time

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics.series import latest_snapshot as module
from brokers.metrics.series import upkeep
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.reduced_snapshots import SPARK_POINTS
from brokers.registry.models import Broker
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
MINUTE = 60_000


def make_polled_broker(minutes: dict[int, list[float]], cadence_ms: int = 5000) -> tuple[Broker, int]:
    """Store one snapshot per age in minutes, with the given ready counts for queues q0, q1, …."""
    broker = make_broker("shop")
    end = time.time_ns() // 1_000_000
    for age in sorted(minutes, reverse=True):
        rows = [
            snapshot_queue("/", f"q{number}", ready=ready, unacked=1, published=10.0 * (60 - age))
            for number, ready in enumerate(minutes[age])
        ]
        append_snapshot(broker, {Kind.QUEUE: rows}, at_ms=end - age * MINUTE, cadence_ms=cadence_ms)
    return broker, end


def read_sparklines(broker: Broker, *slots: int) -> np.ndarray:
    shown = get_latest_snapshot(broker.pk)
    assert shown is not None
    return shown.build_sparklines(Kind.QUEUE, np.array(slots, dtype=np.uint32), "ready")


def test_sparkline_has_one_point_per_minute() -> None:
    broker, _ = make_polled_broker({age: [float(age), 100.0] for age in range(61)})
    values = read_sparklines(broker, 1, 0)
    assert values.shape == (2, SPARK_POINTS)
    assert values[0].tolist() == [100.0] * SPARK_POINTS
    assert values[1].tolist() == [float(age) for age in range(60, -1, -1)]


def test_missing_polls_and_objects_leave_gaps() -> None:
    broker, _ = make_polled_broker({20: [1.0], 19: [1.0], 2: [1.0, 5.0], 1: [1.0, 5.0], 0: [1.0, 6.0]})
    first, second = read_sparklines(broker, 0, 1)
    assert np.flatnonzero(~np.isnan(first)).tolist() == [40, 41, 42, 58, 59, 60]
    assert second[-3:].tolist() == [5.0, 5.0, 6.0]
    assert np.isnan(second[:58]).all()


def test_long_poll_interval_leaves_no_gaps() -> None:
    broker, _ = make_polled_broker({age: [1.0] for age in range(0, 60, 2)}, cadence_ms=2 * MINUTE)
    assert not np.isnan(read_sparklines(broker, 0)[0][2:]).any()


def test_unknown_object_has_an_empty_sparkline() -> None:
    broker, _ = make_polled_broker({0: [1.0]})
    assert np.isnan(read_sparklines(broker, 7)).all()


def test_new_snapshot_extends_the_sparkline() -> None:
    broker, end = make_polled_broker({age: [1.0] for age in range(3)})
    read_sparklines(broker, 0)
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q0", ready=9.0)]}, at_ms=end + MINUTE)
    assert read_sparklines(broker, 0)[0][-4:].tolist() == [1.0, 1.0, 1.0, 9.0]


def test_cached_snapshots_keep_only_needed_columns() -> None:
    broker, _ = make_polled_broker({age: [float(age), 100.0] for age in range(61)})
    shown = get_latest_snapshot(broker.pk)
    assert shown is not None
    keeper = module._caches[broker.pk]
    snapshots = [snapshot.table(Kind.QUEUE) for snapshot in keeper.sparks]
    assert {name for table in snapshots for name in table.columns} == {"ready", "total"}
    assert {values.dtype for table in snapshots for values in table.columns.values()} == {np.dtype(np.float32)}
    # The same slots are kept once.
    assert len({id(table.slots) for table in snapshots}) == 1
    assert {name for snapshot in keeper.recent for name in snapshot.table(Kind.QUEUE).columns} == {"published", "total"}
    # The latest snapshot still has every column, with rates from the cached counters.
    assert shown.table(Kind.QUEUE).get_metric_values("unacked").tolist() == [1, 1]
    assert shown.table(Kind.QUEUE).get_metric_values("publish_rate").tolist() == pytest.approx([10 / 60] * 2)


def test_older_points_are_read_from_compacted_history() -> None:
    broker, _ = make_polled_broker({age: [float(age), 100.0] for age in range(61)}, cadence_ms=30_000)
    before = read_sparklines(broker, 0, 1)
    assert upkeep.maintain_history(broker.pk, seconds=600) > 0
    assert Snapshot.objects.filter(broker=broker).count() < 25
    by_broker.clear_broker_caches(broker.pk)
    np.testing.assert_array_equal(read_sparklines(broker, 0, 1)[:, 1:], before[:, 1:])
    snapshots = module._caches[broker.pk].sparks
    assert {name for snapshot in snapshots for name in snapshot.table(Kind.QUEUE).columns} == {"ready", "total"}


def test_outdated_cached_sparkline_is_completed_from_compacted_history() -> None:
    broker = make_broker("shop")
    end = time.time_ns() // 1_000_000
    for age in range(50, -1, -1):
        append_snapshot(
            broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=7.0)]}, at_ms=end - age * MINUTE, cadence_ms=MINUTE
        )
        if age == 45:
            read_sparklines(broker, 0)
    upkeep.maintain_history(broker.pk, seconds=600)
    assert Snapshot.objects.count() < 25
    assert read_sparklines(broker, 0)[0][-50:].tolist() == [7.0] * 50
