"""Tests that learned paces outlive the worker and its snapshots, and that overrides reach the polls."""

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.detection.analysis.snapshot import analyze_snapshot
from brokers.metrics import derived_columns
from brokers.metrics.consumer_states import pace_store
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.work_hints import WorkOverride
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.store import save_snapshot
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry import slots
from brokers.registry.slots import ObjectIndex, ObjectName
from brokers.status.text.work import describe_missed_pace
from tests.brokers.metrics.states.workers import START_MS, Workload, simulate_metrics
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.django_db


def test_only_states_that_are_no_longer_tentative_are_warnings() -> None:
    broker, states = make_broker(), (ConsumerState.STALLED, ConsumerState.STARVED)
    queues = [
        snapshot_queue("/", f"{state.name}-{flag}", ready=9, consumers=1, consumer_state=state, tentative=flag)
        for state in states
        for flag in (0, 1)
    ]
    append_snapshot(broker, {Kind.QUEUE: queues})
    snapshot = get_latest_snapshot(broker.id)
    names = {queue.slot: queue.name for queue in snapshot.table(Kind.QUEUE).objects}
    groups = analyze_snapshot(snapshot).queues
    assert {names[min(group.members)]: (group.state.name, len(group.members)) for group in groups} == {
        "STALLED-0": ("STALLED", 1),
        "STARVED-0": ("FALLING_BEHIND", 1),
        "STARVED-1": ("STARVED", 1),
    }


def test_prompt_acks_are_not_described_as_a_short_wait() -> None:
    broker = make_broker()
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("/", "orders")], 1)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {0: b'{"type":"classic"}'}, {})
    directory = ObjectIndex(broker.id)
    directory.refresh()
    falls_behind = Workload(rate=10, job_s=0.5, workers=lambda second: second < 200)
    for second, metrics in list(enumerate(simulate_metrics(falls_behind, 400)))[::5]:
        columns = {name: np.array([float(value)]) for name, value in metrics.items()}
        raw = Snapshot(START_MS + 1000 * second, {Kind.QUEUE: Table(np.zeros(1, dtype=np.uint32), columns)})
        save_snapshot(broker.id, derived_columns.add_derived_columns(broker.id, raw, directory), 5_000)
    text = describe_missed_pace(get_latest_snapshot(broker.id), 0)
    assert text.startswith("Consumers usually take seconds or less per message; last consumed 3 min")


@pytest.mark.slow
def test_hourly_batch_is_remembered_after_warren_was_down() -> None:
    broker = make_broker()
    slots.assign_object_ids(broker, Kind.QUEUE, [ObjectName("/", "exports")], 1)
    slots.save_object_details_and_deletions(broker, Kind.QUEUE, {0: b'{"type":"classic"}'}, {})
    directory = ObjectIndex(broker.id)
    directory.refresh()
    metrics = list(simulate_metrics(Workload(1, 0.0001, lambda second: second in {950, 4550, 8150}), 14_000))

    def poll(start_s: int, end_s: int) -> set[float]:
        states = set()
        for second in range(start_s, end_s, 100):
            columns = {name: np.array([float(value)]) for name, value in metrics[second].items()}
            raw = Snapshot(START_MS + 1000 * second, {Kind.QUEUE: Table(np.zeros(1, dtype=np.uint32), columns)})
            snapshot = derived_columns.add_derived_columns(broker.id, raw, directory)
            save_snapshot(broker.id, snapshot, 100_000)
            states.add(snapshot.table(Kind.QUEUE).value(0, "consumer_state"))
        return states

    poll(0, 6000)
    by_broker.clear_broker_caches(broker.id)
    assert poll(7500, 12_000) == {ConsumerState.OK}
    poll(12_000, 13_000)
    by_broker.clear_broker_caches(broker.id)
    assert poll(13_000, 13_100) == {ConsumerState.STOPPED}
    text = describe_missed_pace(get_latest_snapshot(broker.id), 0)
    assert text == "Usually drained by a batch job every 1 h; last drained 1 h 20 min ago."
    pace_store.save_overrides(broker.id, {0: WorkOverride(WorkPattern.BATCH, 7200)})
    assert poll(13_100, 13_300) == {ConsumerState.OK}
