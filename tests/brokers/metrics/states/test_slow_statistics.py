"""Tests for consumer states with a 30 s `collect_statistics_interval` and 5 s polls."""

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll
from brokers.metrics.consumer_states.slow_statistics import ConsumerStateHistory, process_poll
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.counters.depth_interval import DepthIntervalEstimator
from tests.brokers.metrics.states.playing import count_polls_until_state
from tests.brokers.metrics.states.test_state_detection import ALWAYS, TROUBLES, WELL
from tests.support.cases import all_cases
from tests.support.simulated.statistics import StatsTiming, TrafficPhase, simulate_polls

pytestmark = pytest.mark.slow

EVERY_S = 30.0
OK, STALLED = ConsumerState.OK, ConsumerState.STALLED
SLOTS, NONE = np.array([7], dtype=np.uint32), np.zeros(1, dtype=np.bool_)
beats = st.builds(
    StatsTiming,
    queue_s=st.floats(0, 29.9),
    publisher_s=st.floats(0, 4.9),
    consumer_s=st.floats(0, 4.9),
    live=st.booleans(),
    queue_every_s=st.just(EVERY_S),
)


def simulate_slow_states(
    acts: Sequence[TrafficPhase], told: StatsTiming, consumers_every: int = 1
) -> list[list[float]]:
    """Return the state at each poll, grouped by act. Consumers are read once in `consumers_every` polls."""
    paced = ConsumerStateHistory()
    found: list[list[float]] = [[] for _ in acts]
    for number, shown in enumerate(simulate_polls(acts, told)):
        figures = {name: np.array([shown.figures.get(name, math.nan)]) for name in METRICS}
        if number % consumers_every:
            figures["consumers"] = np.array([math.nan])
        paced, states = process_poll(
            paced, QueuePoll(shown.at_ms, SLOTS, figures, NONE, NONE, NONE), int(EVERY_S * 1000)
        )
        found[shown.act].append(float(states[0]))
    return found


@pytest.mark.parametrize("trouble", TROUBLES)
@settings(max_examples=8, deadline=None)
@given(told=beats, consumers_every=st.sampled_from([1, 4]))
def test_problem_is_detected_despite_slow_statistics(trouble: str, told: StatsTiming, consumers_every: int) -> None:
    state, act = TROUBLES[trouble]
    well = replace(WELL, seconds=150)
    _, during, after = simulate_slow_states([well, replace(act, seconds=300), well], told, consumers_every)
    polls = 4 * EVERY_S / 5
    assert (count_polls_until_state(during, state) or 99) <= polls, during
    assert (count_polls_until_state(after, OK) or 99) <= polls, after


@pytest.mark.parametrize("how", ALWAYS)
@settings(max_examples=6, deadline=None)
@given(told=beats)
def test_healthy_queue_stays_ok(how: str, told: StatsTiming) -> None:
    [states] = simulate_slow_states([replace(ALWAYS[how], seconds=400)], told)
    assert set(states[18:]) == {OK}, states


def test_short_burst_is_not_reported_as_a_stalled_consumer() -> None:
    """The depth is reported mid-burst and stays for half a minute, although the queue is already empty."""
    burst = TrafficPhase(900, lambda s: 200.0 if s % 60 < 2 else 0.0, 50, 1, 20)
    for phase_s in range(0, 30, 3):
        [states] = simulate_slow_states([burst], StatsTiming(queue_s=phase_s + 0.7, queue_every_s=EVERY_S, live=True))
        assert STALLED not in states, (phase_s, states)


@all_cases(("every_s", "found"), [(5.0, 5_000), (15.0, 15_000), (30.0, 30_000), (60.0, 60_000)])
def test_statistics_interval_is_detected(every_s: float, found: int) -> None:
    acts = {phase: [TrafficPhase(400, 20, 10, 1, 20)] for phase in (0.3, 1.9, 3.4, 11.0, 27.0)}
    told = [list(simulate_polls(act, StatsTiming(phase, queue_every_s=every_s))) for phase, act in acts.items()]
    interval, slots = DepthIntervalEstimator(), np.arange(len(told), dtype=np.uint32)
    for shown in zip(*told, strict=False):
        depth = np.array([one.figures["ready"] + one.figures["unacked"] for one in shown])
        interval.record_depths(shown[0].at_ms, slots, depth)
    assert interval.estimate_interval_ms() == found


def test_filling_and_emptying_queues_once_is_not_a_statistics_interval() -> None:
    interval, slots = DepthIntervalEstimator(), np.arange(4, dtype=np.uint32)
    polls = [[0, 0, 0, 0], *[[300, 300, 300, 300]] * 10, [0, 0, 0, 300], [0, 0, 0, 0]]
    for number, depths in enumerate(polls):
        interval.record_depths(1_000_000 + number * 5_000, slots, np.array(depths, dtype=float))
    assert interval.estimate_interval_ms() == 5_000


def test_statistics_interval_uses_the_default_if_depth_never_changes() -> None:
    interval = DepthIntervalEstimator()
    for place in range(50):
        interval.record_depths(1_000_000 + place * 5_000, SLOTS, np.array([9.0]))
    assert interval.estimate_interval_ms() == 5_000
    assert interval.estimate_interval_ms(30_000) == 30_000
