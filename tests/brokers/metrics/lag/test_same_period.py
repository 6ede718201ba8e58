"""Tests that a queue's state, growth and drain time never contradict each other."""

import math

import numpy as np
import pytest

from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import ConsumerState, update_consumer_states
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from tests.brokers.metrics.states.test_state_detection import TROUBLES, WELL
from tests.support.builders import append_snapshot, make_broker, snapshot_queue
from tests.support.simulated.statistics import StatsTiming, TrafficPhase, simulate_polls

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

NOW = 1_760_000_000_000
FULL = TrafficPhase(45, 10, 60, 1, 100, prefill=2_000)
STORIES = [
    *((FULL, act, WELL, act) for _, act in TROUBLES.values()),
    (TrafficPhase(60, 30, 10, 1, 20), TrafficPhase(90, 5, 60, 1, 20), TrafficPhase(60, 30, 10, 1, 20)),
    (TrafficPhase(200, lambda s: 240 if s % 30 < 0.25 else 0, 12, 1, 50, prefill=100),),
]


@pytest.mark.parametrize("phase_s", [0.2, 3.1])
def test_unhealthy_queue_never_shows_a_drain_time(phase_s: float) -> None:
    told = [
        list(simulate_polls(acts, StatsTiming(queue_s=phase_s, publisher_s=1.7, consumer_s=4.0))) for acts in STORIES
    ]
    broker, memory = make_broker(), QueueTrends()
    slots = np.arange(len(told), dtype=np.uint32)
    none = np.zeros(len(told), dtype=np.bool_)
    contradictions, behind = [], 0
    for place in range(min(map(len, told))):
        shown = [one[place].figures for one in told]
        figures = {name: np.array([one.get(name, math.nan) for one in shown]) for name in METRICS}
        at_ms = NOW + place * 5_000
        memory, states = update_consumer_states(memory, QueuePoll(at_ms, slots, figures, none, none, none))
        queues = [
            snapshot_queue("/", f"queue-{number}", **one, consumer_state=float(state))
            for number, (one, state) in enumerate(zip(shown, states, strict=True))
        ]
        append_snapshot(broker, {Kind.QUEUE: queues}, at_ms=at_ms)
        now = get_latest_snapshot(broker.id)
        assert now is not None
        growth, drain = (get_metric_column(now, Kind.QUEUE, name) for name in ("growth", "drain_time"))
        recent = get_metric_column(now, Kind.QUEUE, "drain_time_recent")
        for number, state in enumerate(states.tolist()):
            troubled = state in {ConsumerState.FALLING_BEHIND, ConsumerState.STALLED, ConsumerState.STOPPED}
            behind += troubled
            if troubled and (growth[number] < -1 or 0 < drain[number] < math.inf or 0 < recent[number] < math.inf):
                contradictions.append((place, number, ConsumerState(int(state)).name, growth[number], drain[number]))
    assert behind > 50
    assert not contradictions
