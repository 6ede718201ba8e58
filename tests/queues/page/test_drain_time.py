"""The estimated time until a queue is empty."""

import math
import time

import pytest

from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from tests.support.builders import append_snapshot, make_broker, snapshot_queue


@pytest.mark.django_db
def test_drain_time_ignores_unacked_messages_if_consumers_are_healthy():
    broker, now = make_broker(), time.time_ns() // 1_000_000
    queues = {
        "served": {"ready": 0, "consumer_state": ConsumerState.OK},
        "stalled": {"ready": 0, "consumer_state": ConsumerState.STALLED},
        "waiting": {"ready": 5, "consumer_state": ConsumerState.OK},
    }
    for second in range(90, -1, -5):
        seen = [snapshot_queue("v", name, unacked=10, **figures) for name, figures in queues.items()]
        append_snapshot(broker, {Kind.QUEUE: seen}, at_ms=now - second * 1000, cadence_ms=5000)
        shown = get_latest_snapshot(broker.pk)
    assert get_metric_column(shown, Kind.QUEUE, "drain_time").tolist() == [0, math.inf, math.inf]
