"""Tests for the in-memory lag tracker and its recovery from stored snapshots."""

import msgspec
import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics import derived_columns
from brokers.metrics.lag import time_lag_tracker
from brokers.metrics.lag.time_lag import LagSource
from brokers.metrics.lag.time_lag_tracker import does_queue_requeue_at_tail
from brokers.metrics.series import store, upkeep
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.registry import details
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

NOW = 1_760_000_000_000
POLL = 5_000


def make_queue_snapshot(place: int, total: float, published: float, acknowledged: float, **more: float) -> Snapshot:
    figures = {"ready": total, "unacked": 0.0, "published": published, "acknowledged": acknowledged, **more}
    columns = {name: np.array([value]) for name, value in figures.items()}
    return Snapshot(NOW + place * POLL, {Kind.QUEUE: Table(np.array([0], dtype=np.uint32), columns)})


def track_and_store(
    broker: Broker, one: Snapshot, directory: ObjectIndex, last_ms: int | None = None
) -> tuple[float, float]:
    """Compute a snapshot's lag, store the snapshot with it, and return the lag and its source."""
    found = time_lag_tracker.compute_lag_columns(broker.id, one, directory, live=True, last_ms=last_ms)
    table = one.table(Kind.QUEUE)
    store.save_snapshot(
        broker.id, Snapshot(one.at_ms, {Kind.QUEUE: Table(table.slots, {**table.columns, **found})}), 5_000
    )
    return float(found["time_lag"][0]), float(found["lag_source"][0])


@pytest.fixture
def known() -> tuple[Broker, ObjectIndex]:
    """A broker whose one queue is known."""
    made = make_broker()
    append_snapshot(made, {Kind.QUEUE: [snapshot_queue("/", "orders")]}, at_ms=NOW - 3_600_000)
    directory = ObjectIndex(made.id)
    directory.refresh()
    return made, directory


def make_growing_snapshot(place: int) -> Snapshot:
    """Return a snapshot of a queue that gains 100 messages per poll and loses none."""
    return make_queue_snapshot(place, 100.0 * place, 1_000 + 100.0 * place, 500)


def test_lag_accumulates_across_polls(known: tuple[Broker, ObjectIndex]) -> None:
    broker, directory = known
    for place in range(20):
        lag, source = track_and_store(broker, make_growing_snapshot(place), directory)
    assert lag == pytest.approx(19 * 5, abs=5)
    assert source == LagSource.COUNTERS


def test_new_process_rebuilds_lag_from_recent_snapshots(known: tuple[Broker, ObjectIndex]) -> None:
    broker, directory = known
    for place in range(20):
        track_and_store(broker, make_growing_snapshot(place), directory)
    by_broker.clear_broker_caches()
    lag, source = track_and_store(broker, make_growing_snapshot(20), directory)
    assert lag == pytest.approx(20 * 5, abs=5)
    assert source == LagSource.COUNTERS
    # Half the backlog is consumed, and the new head's age comes from the stored history.
    lag, _ = track_and_store(broker, make_queue_snapshot(21, 1_050, 3_100, 1_550), directory)
    assert lag == pytest.approx(10.5 * 5, abs=5)


def test_long_lag_survives_a_restart(known: tuple[Broker, ObjectIndex]) -> None:
    broker, directory = known
    track_and_store(broker, make_queue_snapshot(0, 0, 0, 0), directory)
    for place in range(1, 400):
        lag, _ = track_and_store(broker, make_queue_snapshot(place, 300, 300, 0), directory)
    assert lag == pytest.approx(1_995, abs=5)
    by_broker.clear_broker_caches()
    again, source = track_and_store(broker, make_queue_snapshot(400, 300, 300, 0), directory)
    assert again == pytest.approx(2_000, rel=0.05)
    assert source == LagSource.COUNTERS


def test_lag_stays_accurate_after_half_an_hour_of_downtime(known: tuple[Broker, ObjectIndex]) -> None:
    broker, directory = known
    track_and_store(broker, make_queue_snapshot(0, 0, 0, 0), directory)
    for place in range(1, 40):
        track_and_store(broker, make_queue_snapshot(place, 300, 300, 0), directory)
    by_broker.clear_broker_caches()
    # Half an hour later nothing has moved, and then half of it has left.
    lag, source = track_and_store(broker, make_queue_snapshot(400, 300, 300, 0), directory)
    assert lag == pytest.approx(2_000, rel=0.05)
    assert source == LagSource.COUNTERS
    lag, _ = track_and_store(broker, make_queue_snapshot(401, 150, 300, 150), directory)
    assert lag == pytest.approx(2_000, rel=0.05)


def test_queue_missing_at_startup_is_not_treated_as_new(known: tuple[Broker, ObjectIndex]) -> None:
    """The broker and the worker start together, and the broker reports its queues one by one."""
    broker, directory = known
    nothing = {name: np.empty(0) for name in ("ready", "unacked", "published", "acknowledged")}
    empty = Snapshot(NOW, {Kind.QUEUE: Table(np.empty(0, dtype=np.uint32), nothing)})
    time_lag_tracker.compute_lag_columns(broker.id, empty, directory, live=True)
    _, source = track_and_store(broker, make_queue_snapshot(1, 500, 0, 0), directory)
    assert source == LagSource.AT_LEAST


def test_tracker_reads_snapshots_from_other_workers(known: tuple[Broker, ObjectIndex]) -> None:
    broker, directory = known
    for place in range(5):
        track_and_store(broker, make_growing_snapshot(place), directory)
    mine = time_lag_tracker._trackers.pop(broker.id)
    # Another process polls while all messages of a minute come in at once.
    for place in range(5, 20):
        total = 400.0 if place < 10 else 5_000.0
        track_and_store(broker, make_queue_snapshot(place, total, 1_000 + total, 500), directory)
    time_lag_tracker._trackers[broker.id] = mine
    last_ms = NOW + 19 * POLL
    lag, _ = track_and_store(broker, make_queue_snapshot(20, 4_000, 6_000, 1_500), directory, last_ms=last_ms)
    # 1,000 have left, so the head is among the 4,600 that arrived between the 9th and 10th polls.
    assert lag == pytest.approx(10.5 * 5, abs=3)


def test_stream_lag_is_computed_from_offsets() -> None:
    broker = make_broker()
    append_snapshot(
        broker,
        {Kind.QUEUE: [snapshot_queue("/", "log", detail=details.QueueDetail(type="stream"))]},
        at_ms=NOW - 3_600_000,
    )
    directory = ObjectIndex(broker.id)
    directory.refresh()
    for place in range(13):
        more = {"stream_lag": 200.0} if place in {6, 12} else {}
        lag, source = track_and_store(
            broker, make_queue_snapshot(place, 9_000 + 100 * place, 100 * place, 0, **more), directory
        )
    assert lag == pytest.approx(10, abs=3)
    assert source == LagSource.STREAM_OFFSETS
    lag, source = track_and_store(broker, make_queue_snapshot(13, 10_300, 1_300, 0), directory)
    assert source == LagSource.STREAM_OFFSETS, "between two readings of offsets the last one holds"
    by_broker.clear_broker_caches()
    lag, _ = time_lag_tracker.compute_lag_columns(
        broker.id, make_queue_snapshot(200, 10_300, 1_300, 0), directory, live=True
    ).values()
    assert np.isnan(lag[0])


def test_priority_queue_lag_is_a_lower_bound() -> None:
    broker = make_broker()
    queue = snapshot_queue("/", "orders", detail=details.QueueDetail(type="classic", arguments={"x-max-priority": 10}))
    append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=NOW - 3_600_000)
    directory = ObjectIndex(broker.id)
    directory.refresh()
    assert track_and_store(broker, make_queue_snapshot(0, 0, 0, 0), directory) == (0, LagSource.COUNTERS)
    track_and_store(broker, make_queue_snapshot(1, 300, 300, 0), directory)
    lag, source = track_and_store(broker, make_queue_snapshot(2, 300, 300, 0), directory)
    assert lag > 0
    assert source == LagSource.AT_LEAST


def test_quorum_queue_without_delivery_limit_requeues_at_tail() -> None:
    def encode_detail(**fields: object) -> bytes:
        return msgspec.json.encode(details.QueueDetail(**fields))  # type: ignore[arg-type]

    without, limited = encode_detail(type="quorum"), encode_detail(type="quorum", arguments={"x-delivery-limit": 5})
    by_policy = encode_detail(type="quorum", effective_policy={"delivery-limit": 5})
    unlimited = encode_detail(type="quorum", arguments={"x-delivery-limit": -1})
    assert [does_queue_requeue_at_tail(one, live=False) for one in (without, limited, by_policy)] == [
        True,
        False,
        False,
    ]
    assert [does_queue_requeue_at_tail(one, live=True) for one in (without, limited, unlimited)] == [
        False,
        False,
        True,
    ]
    assert not does_queue_requeue_at_tail(encode_detail(type="classic"), live=False)


def test_lag_is_recomputed_after_recent_history_is_deleted(
    known: tuple[Broker, ObjectIndex], caplog: pytest.LogCaptureFixture
) -> None:
    broker, directory = known
    for place in range(20):
        store.save_snapshot(
            broker.id, derived_columns.add_derived_columns(broker.id, make_growing_snapshot(place), directory), POLL
        )
    assert upkeep.delete_history_after(broker.id, NOW + 10 * POLL)
    queues = derived_columns.add_derived_columns(broker.id, make_growing_snapshot(11), directory).table(Kind.QUEUE)
    assert queues.value(0, "time_lag") == pytest.approx(11 * 5, abs=5)
    assert not caplog.records
