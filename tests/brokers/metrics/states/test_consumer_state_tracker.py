"""Tests that consumer states are rebuilt from stored snapshots after restarts and other workers' polls."""

from collections.abc import Iterable

import numpy as np
import pytest
from django.db import OperationalError

from brokers.core import by_broker
from brokers.metrics import derived_columns
from brokers.metrics.consumer_states import tracker
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.store import save_snapshot
from brokers.registry import slots
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectIndex, ObjectName
from tests.support.builders import make_broker
from tests.support.simulated.statistics import SimulatedPoll, StatsTiming, TrafficPhase, simulate_polls

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

ACTS = [TrafficPhase(45, 10, 200, 1, 100), TrafficPhase(60, 10, 0, 1, 10, "never"), TrafficPhase(30, 10, 200, 1, 100)]
BEATS = StatsTiming(1.0, 2.0, 3.0, polled_s=0.5)


def _make_snapshot(shown: SimulatedPoll) -> Snapshot:
    columns = {name: np.array([value]) for name, value in shown.figures.items()}
    return Snapshot(shown.at_ms, {Kind.QUEUE: Table(np.zeros(1, dtype=np.uint32), columns)})


def _make_directory(broker: Broker) -> ObjectIndex:
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("/", "orders")], 1)
    directory = ObjectIndex(broker.id)
    directory.refresh()
    return directory


def _poll_states(broker: Broker, shown: Iterable[SimulatedPoll], *, forgetting: bool) -> list[float]:
    directory = _make_directory(broker)
    found = []
    for one in shown:
        if forgetting:
            by_broker.clear_broker_caches(broker.id)
        snapshot = derived_columns.add_derived_columns(broker.id, _make_snapshot(one), directory)
        save_snapshot(broker.id, snapshot, 5000)
        found.append(snapshot.table(Kind.QUEUE).value(0, "consumer_state"))
    return found


def test_restarts_do_not_change_the_computed_states() -> None:
    shown = list(simulate_polls(ACTS, BEATS))
    kept = _poll_states(make_broker(), shown, forgetting=False)
    anew = _poll_states(make_broker(), shown, forgetting=True)
    assert ConsumerState.STALLED in kept
    np.testing.assert_array_equal(kept, anew)


def test_two_workers_compute_the_same_states_as_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    shown = list(simulate_polls(ACTS, BEATS))
    kept = _poll_states(make_broker(), shown, forgetting=False)
    broker = make_broker()
    directory = _make_directory(broker)
    workers = [
        tracker._Tracker(),
        tracker._Tracker(),
    ]
    found = []
    for number, one in enumerate(shown):
        if number > 3:
            monkeypatch.setattr(
                tracker,
                "_rebuild_states_from_snapshots",
                lambda *_: pytest.fail("it went through minutes of the log again"),
            )
        tracker._trackers[broker.id] = workers[number // 2 % 2]
        snapshot = derived_columns.add_derived_columns(broker.id, _make_snapshot(one), directory)
        save_snapshot(broker.id, snapshot, 5000)
        found.append(snapshot.table(Kind.QUEUE).value(0, "consumer_state"))
    np.testing.assert_array_equal(kept, found)


@pytest.mark.slow
def test_new_worker_restores_the_recent_ack_history() -> None:
    """A consumer that acknowledges every 150 s is not reported as stalled in between."""
    acts = [TrafficPhase(1_100, 1 / 150, 1 / 150, 1, 1, prefill=20)]
    shown = list(simulate_polls(acts, BEATS))
    kept = _poll_states(make_broker(), shown, forgetting=False)
    broker = make_broker()
    begun = _poll_states(broker, shown[:190], forgetting=False)
    by_broker.clear_broker_caches(broker.id)
    begun += _poll_states(broker, shown[190:], forgetting=False)
    assert ConsumerState.STALLED in kept[:100], "nobody knows at first"
    assert ConsumerState.STALLED not in kept[120:]
    assert ConsumerState.STALLED not in begun[120:]


def test_unsaved_snapshot_does_not_affect_the_consumer_state() -> None:
    broker, directory = make_broker(), None
    directory = _make_directory(broker)
    shown = list(simulate_polls(ACTS, BEATS))
    lost = 0
    found = []
    for number, one in enumerate(shown):
        snapshot = derived_columns.add_derived_columns(broker.id, _make_snapshot(one), directory)
        if number % 4 == 3:
            lost += 1
            continue
        save_snapshot(broker.id, snapshot, 5000)
        found.append((number, snapshot.table(Kind.QUEUE).value(0, "consumer_state")))
    again = make_broker()
    kept = _poll_states(again, [shown[number] for number, _ in found], forgetting=False)
    assert lost
    np.testing.assert_array_equal([state for _, state in found], kept)


@pytest.mark.planted_fault
@pytest.mark.parametrize(("error", "is_internal"), [(ZeroDivisionError, True), (OperationalError, False)])
def test_tracker_error_leaves_the_state_unknown(monkeypatch, caplog, error, is_internal) -> None:
    broker = make_broker()

    def raise_error(*_: object) -> None:
        raise error

    monkeypatch.setattr(tracker, "process_poll", raise_error)
    snapshot = derived_columns.add_derived_columns(
        broker.id, _make_snapshot(next(iter(simulate_polls(ACTS, BEATS)))), _make_directory(broker)
    )
    assert np.isnan(snapshot.table(Kind.QUEUE).value(0, "consumer_state"))
    assert snapshot.table(Kind.QUEUE).value(0, "ready") >= 0
    assert "Consumer state calculation failed" in caplog.text
    assert ("Traceback" in caplog.text) == is_internal
