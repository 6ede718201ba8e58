"""Tests that each consumer state is detected within three polls and stays stable while it lasts."""

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import ConsumerState, update_consumer_states
from tests.brokers.metrics.states.playing import count_polls_until_state, simulate_states
from tests.support.simulated.statistics import StatsTiming, TrafficPhase

pytestmark = pytest.mark.gate

IDLE, OK, BEHIND, STARVED, STALLED, STOPPED = ConsumerState
WELL = TrafficPhase(45, 10, 200, 1, 100)
TROUBLES = {
    "consumers are too slow": (BEHIND, TrafficPhase(60, 20, 10, 1, 20)),
    "a consumer takes everything and acknowledges nothing": (STALLED, TrafficPhase(60, 10, 0, 1, 0, "never")),
    "a consumer holds what it may and acknowledges nothing": (STALLED, TrafficPhase(60, 10, 0, 1, 10, "never")),
    "what is delivered comes back": (STALLED, TrafficPhase(60, 2, 25, 1, 5, "nack", prefill=10)),
    "nobody consumes": (STOPPED, TrafficPhase(60, 10)),
    "a prefetch of one": (STARVED, TrafficPhase(60, 40, 24, 1, 1)),
}
ALWAYS = {
    "steadily": TrafficPhase(120, 10, 200, 1, 50),
    "much": TrafficPhase(120, 300, 3000, 3, 50),
    "in bursts": TrafficPhase(120, lambda s: 240 if s % 7 < 0.25 else 0, 40, 1, 50),
    "with automatic acknowledgement": TrafficPhase(120, 10, 200, 1, mode="auto"),
    "fetched with basic.get": TrafficPhase(120, 8, 12, 0, mode="get", prefill=20),
}
_phase = st.floats(0, 4.9)
beats = st.builds(
    StatsTiming, queue_s=_phase, publisher_s=_phase, consumer_s=_phase, polled_s=st.floats(0.1, 5), live=st.booleans()
)


@pytest.mark.parametrize("trouble", TROUBLES)
@settings(max_examples=12, deadline=None)
@given(beats=beats)
def test_problem_and_recovery_are_detected_within_three_polls(trouble: str, beats: StatsTiming) -> None:
    state, act = TROUBLES[trouble]
    _, during, after = simulate_states([WELL, act, WELL], beats)
    assert (count_polls_until_state(during, state) or 99) <= 3, during
    assert (count_polls_until_state(after, OK) or 99) <= 3, after


@pytest.mark.parametrize("how", ALWAYS)
@settings(max_examples=12, deadline=None)
@given(beats=beats)
def test_queue_with_active_consumers_is_healthy(how: str, beats: StatsTiming) -> None:
    [states] = simulate_states([ALWAYS[how]], beats)
    assert set(states[3:]) == {OK}, states


@pytest.mark.parametrize("trouble", TROUBLES)
@settings(max_examples=8, deadline=None)
@given(
    beats=beats,
    untold=st.lists(st.sampled_from(["", "", "counters", "consumers", "counters, consumers"]), min_size=3, max_size=7),
)
@example(beats=StatsTiming(0, 0, 0, 1, live=False), untold=["counters", "counters", "", "", "counters"])
def test_problem_is_still_detected_if_some_metrics_are_missing(
    trouble: str, beats: StatsTiming, untold: list[str]
) -> None:
    state, act = TROUBLES[trouble]
    [during] = simulate_states([replace(act, seconds=120)], beats, untold=untold)
    assert set(during[4:]) == {state}, during


@pytest.mark.parametrize("how", ALWAYS)
@settings(max_examples=8, deadline=None)
@given(beats=beats, untold=st.lists(st.sampled_from(["", "counters", "consumers"]), min_size=3, max_size=7))
def test_queue_stays_healthy_if_some_metrics_are_missing(how: str, beats: StatsTiming, untold: list[str]) -> None:
    [states] = simulate_states([ALWAYS[how]], beats, untold=untold)
    assert set(states[3:]) == {OK}, states


def test_poll_that_arrives_early_does_not_change_the_state() -> None:
    """An early poll gets the previous depth together with newer counters."""
    early = StatsTiming(3.09, 1.25, 0.11, polled_s=3.28, jitter=(-0.2, -0.3, -0.19, -0.01, 0.07, 0.04, 0.12))
    [held] = simulate_states([TROUBLES["a consumer takes everything and acknowledges nothing"][1]], early)
    assert set(held[3:]) == {STALLED}, held
    late = StatsTiming(4.52, 2.6, 0.92, polled_s=0.52, jitter=(-0.2, 0.38, -0.15, -0.18, 0.02, -0.37, 0.23))
    [starved] = simulate_states([TROUBLES["a prefetch of one"][1]], late)
    assert STALLED not in starved, starved


def test_idle_queue_is_recognized_if_counters_are_polled_rarely() -> None:
    [idle] = simulate_states([TrafficPhase(60, consumers=1)], every=3)
    assert set(idle) == {IDLE}


@pytest.mark.slow
@settings(max_examples=2, deadline=None)
@given(beats=beats)
def test_rarely_used_queue_is_usually_reported_as_idle(beats: StatsTiming) -> None:
    """Three hours; a message comes every 40 minutes, and a consumer takes it."""
    [quiet] = simulate_states([TrafficPhase(3 * 3600, lambda s: 20.0 if s % 2400 < 0.25 else 0.0, 100, 2)], beats)
    assert set(quiet) <= {IDLE, OK}
    assert quiet.count(IDLE) > 0.97 * len(quiet)


def test_state_can_be_computed_without_counters() -> None:
    [states] = simulate_states([TrafficPhase(60, 10)], without=("ready",))
    assert all(map(math.isnan, states))
    [uncounted] = simulate_states(
        [TrafficPhase(60, 10, 200, 1)], without=("delivered", "acknowledged", "published", "redelivered")
    )
    assert set(uncounted[2:]) == {OK}


@pytest.mark.parametrize("kind", ["dead_letters", "waits", "stream"])
def test_missing_consumers_are_ignored_for_streams_dlqs_and_delay_queues(kind: str) -> None:
    [states] = simulate_states(
        [TrafficPhase(60, 5, prefill=100)],
        dead_letters=kind == "dead_letters",
        waits=kind == "waits",
        stream=kind == "stream",
    )
    assert not {STOPPED, BEHIND} & set(states)


def test_state_is_correct_with_infrequent_counters() -> None:
    before, _ = simulate_states([TrafficPhase(200, 10, 200, 1, 50), TrafficPhase(40, 10)], every=6)
    # A queue whose first counters are zero is idle until the next reading.
    assert set(before[:6]) <= {IDLE, OK}
    assert set(before[6:]) == {OK}
    [idle] = simulate_states([TrafficPhase(300, consumers=1)], every=6)
    assert set(idle) == {IDLE}
    _, stopped = simulate_states([WELL, TrafficPhase(60, 10)], every=6)
    assert count_polls_until_state(stopped, STOPPED)


def test_state_is_correct_with_infrequent_consumer_counts() -> None:
    before, _ = simulate_states([TrafficPhase(200, 10, 200, 1, 50), TrafficPhase(40, 10)], every=6, consumers_every=9)
    assert set(before[6:]) == {OK}
    _, stopped = simulate_states([WELL, TrafficPhase(150, 10)], every=6, consumers_every=9)
    assert count_polls_until_state(stopped, STOPPED)


def test_state_is_unknown_without_a_consumer_count() -> None:
    [states] = simulate_states([TrafficPhase(60, 10, 200, 1, 50)], without=("consumers",))
    assert all(map(math.isnan, states))


def test_shrinking_queue_is_not_reported_as_having_no_consumers() -> None:
    _, served = simulate_states(
        [TrafficPhase(50, 10, prefill=500), TrafficPhase(200, 10, 400, 2, 50)], every=40, consumers_every=40
    )
    assert STOPPED not in served[3:]


def test_state_is_detected_with_a_long_poll_interval() -> None:
    slow = StatsTiming(polled_s=200)
    [states] = simulate_states([TrafficPhase(4000, 1, prefill=100)], slow)
    assert states[-1] == STOPPED


@pytest.mark.parametrize("phase_s", [0.0, 1.3, 4.2])
def test_queue_with_periodic_bursts_stays_healthy(phase_s: float) -> None:
    """Forty minutes of bursts and sawtooth traffic cause no state change once the pattern is learned."""
    beats = StatsTiming(phase_s, 2.0, 3.0, 0.5)
    for enter, take in ((lambda s: 240.0 if s % 60 < 0.25 else 0.0, 40), (lambda s: 30.0 if s % 40 < 20 else 0.0, 20)):
        [states] = simulate_states([TrafficPhase(2400, enter, take, 1, 50)], beats)
        assert set(states[40:]) == {OK}, states


def make_periodic_job(seconds: float, every_s: float = 240.0) -> Sequence[TrafficPhase]:
    """Five messages a second; a job connects now and then, takes all of them within a second, and leaves."""
    return [
        act
        for _ in range(round(seconds / every_s))
        for act in (TrafficPhase(every_s - 1, 5), TrafficPhase(1, 5, 4000, 1))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("every", [1, 6, 30])
@settings(max_examples=6, deadline=None)
@example(beats=StatsTiming(queue_s=1.0, publisher_s=0.0, consumer_s=0.0, polled_s=1.0, live=False))
@given(beats=beats)
def test_periodic_job_is_not_reported_once_its_pace_is_known(beats: StatsTiming, every: int) -> None:
    states = [state for act in simulate_states(make_periodic_job(2400), beats, every=every) for state in act]
    assert STOPPED in states[:48]
    assert STOPPED not in states[200:]


@pytest.mark.parametrize("consumers_every", [1, 2, 6])
@pytest.mark.parametrize("counted", [True, False])
def test_expiring_messages_do_not_count_as_consumption(consumers_every: int, counted: bool) -> None:
    """40 messages, give or take some, and nobody is subscribed."""
    memory, chance, found = QueueTrends(), np.random.default_rng(1), []
    for poll in range(200):
        ready = 40.0 + chance.integers(-6, 7)
        told = dict.fromkeys(METRICS, math.nan) | {"ready": ready, "unacked": 0.0}
        if counted:
            told |= {"published": 10.0 * poll, "delivered": 0.0, "acknowledged": 0.0, "redelivered": 0.0}
        if poll % consumers_every == 0:
            told["consumers"] = 0.0
        none = np.zeros(1, dtype=np.bool_)
        figures = {name: np.array([value]) for name, value in told.items()}
        memory, states = update_consumer_states(
            memory, QueuePoll(poll * 5000, np.zeros(1, dtype=np.uint32), figures, none, none, none)
        )
        found.append(float(states[0]))
    assert set(found) == {STOPPED}


def test_backlog_without_counters_gives_an_unknown_state() -> None:
    """A consumer is subscribed and messages are waiting, but no counters are reported."""
    counters = ("published", "delivered", "acknowledged", "redelivered")
    [states] = simulate_states([TrafficPhase(300, 10, 0, 1, 10, "never", prefill=50)], without=counters)
    assert OK not in states
    [proven] = simulate_states([TrafficPhase(300, 10, 9, 1, 10, prefill=50)])
    assert BEHIND in proven
    known, forgotten = simulate_states(
        [TrafficPhase(100, 10, 10, 1, 10, prefill=50), TrafficPhase(1200, 10, 10, 1, 10)], untold=["counters"]
    )
    assert OK in known
    assert math.isnan(forgotten[-1])


def test_state_is_unknown_without_a_queue_definition() -> None:
    none, figures = np.zeros(1, dtype=np.bool_), {name: np.zeros(1) for name in METRICS} | {"ready": np.ones(1)}
    poll = QueuePoll(5000, np.zeros(1, dtype=np.uint32), figures, none, none, none, undefined=~none)
    _, states = update_consumer_states(QueueTrends(), poll)
    assert math.isnan(states[0])


def test_basic_get_that_is_briefly_counted_as_a_consumer_stays_ok() -> None:
    """Recorded on a quorum queue on RabbitMQ 4.3. The last 13 polls are added: the client stops."""
    names = ("ready", "unacked", "consumers", "published", "delivered")
    polls = [(0, 0, 0, 20, 0), (4, 0, 0, 63, 62), (0, 0, 0, 107, 107), (0, 1, 1, 141, 139), (1, 0, 0, 182, 181)]
    polls += [(1, 0, 0, 223, 223), *((1 + 40 * more, 0, 0, 265 + 40 * more, 264) for more in range(14))]
    trends, states, no = QueueTrends(), [], np.array([False])
    for number, poll in enumerate(polls):
        values = dict(zip(names, poll, strict=True)) | {"acknowledged": poll[-1], "redelivered": 0, "held_back": 0}
        metrics = {name: np.array([float(value)]) for name, value in values.items()}
        # The queue's definition arrives with the third poll.
        reading = QueuePoll(
            1_000_000 + number * 5000,
            np.array([7], dtype=np.uint32),
            metrics,
            no,
            no,
            no,
            undefined=np.array([number < 2]),
        )
        trends, (state,) = update_consumer_states(trends, reading)
        states.append(state)
    assert states[2:7] == [OK] * 5
    assert states[-1] == STOPPED
