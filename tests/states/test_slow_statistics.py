"""Brokers whose queues tell their depth every 30 s, as `collect_statistics_interval` may have it, polled every 5 s."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.lag.depth_interval import DepthInterval
from brokers.lag.slow_statistics import StateMemory, take
from brokers.lag.state import METRICS, ConsumerState, QueueTick
from tests.states.playing import named_after
from tests.states.test_naming import ALWAYS, TROUBLES, WELL
from tests.support.beats import Act, Beats, played
from tests.support.cases import all_cases

pytestmark = pytest.mark.slow

EVERY_S = 30.0
OK, STALLED = ConsumerState.OK, ConsumerState.STALLED
SLOTS, NONE = np.array([7], dtype=np.uint32), np.zeros(1, dtype=np.bool_)
beats = st.builds(
    Beats,
    queue_s=st.floats(0, 29.9),
    publisher_s=st.floats(0, 4.9),
    consumer_s=st.floats(0, 4.9),
    live=st.booleans(),
    queue_every_s=st.just(EVERY_S),
)


def seen(acts: Sequence[Act], told: Beats, consumers_every: int = 1) -> list[list[float]]:
    """Return the states of each act, poll by poll. Consumers are read in some polls alone."""
    paced = StateMemory()
    found: list[list[float]] = [[] for _ in acts]
    for number, shown in enumerate(played(acts, told)):
        figures = {name: np.array([shown.figures.get(name, math.nan)]) for name in METRICS}
        if number % consumers_every:
            figures["consumers"] = np.array([math.nan])
        paced, states = take(paced, QueueTick(shown.at_ms, SLOTS, figures, NONE, NONE, NONE), int(EVERY_S * 1000))
        found[shown.act].append(float(states[0]))
    return found


@pytest.mark.parametrize("trouble", TROUBLES)
@settings(max_examples=8, deadline=None)
@given(told=beats, consumers_every=st.sampled_from([1, 4]))
def test_it_names_a_situation_as_soon_as_three_tellings_allow(trouble: str, told: Beats, consumers_every: int) -> None:
    state, act = TROUBLES[trouble]
    well = replace(WELL, seconds=150)
    _, during, after = seen([well, replace(act, seconds=300), well], told, consumers_every)
    polls = 4 * EVERY_S / 5
    assert (named_after(during, state) or 99) <= polls, during
    assert (named_after(after, OK) or 99) <= polls, after


@pytest.mark.parametrize("how", ALWAYS)
@settings(max_examples=6, deadline=None)
@given(told=beats)
def test_a_queue_that_does_well_is_in_no_trouble(how: str, told: Beats) -> None:
    [states] = seen([replace(ALWAYS[how], seconds=400)], told)
    assert set(states[18:]) == {OK}, states


def test_a_burst_that_was_worked_off_is_no_stall() -> None:
    """The depth is told in the middle of each burst, and stands for half a minute in which nothing is left to do."""
    burst = Act(900, lambda s: 200.0 if s % 60 < 2 else 0.0, 50, 1, 20)
    for phase_s in range(0, 30, 3):
        [states] = seen([burst], Beats(queue_s=phase_s + 0.7, queue_every_s=EVERY_S, live=True))
        assert STALLED not in states, (phase_s, states)


@all_cases(("every_s", "found"), [(5.0, 5_000), (15.0, 15_000), (30.0, 30_000), (60.0, 60_000)])
def test_it_finds_out_how_often_depths_are_told(every_s: float, found: int) -> None:
    acts = {phase: [Act(400, 20, 10, 1, 20)] for phase in (0.3, 1.9, 3.4, 11.0, 27.0)}
    told = [list(played(act, Beats(phase, queue_every_s=every_s))) for phase, act in acts.items()]
    interval, slots = DepthInterval(), np.arange(len(told), dtype=np.uint32)
    for shown in zip(*told, strict=False):
        depth = np.array([one.figures["ready"] + one.figures["unacked"] for one in shown])
        interval.note(shown[0].at_ms, slots, depth)
    assert interval.told_every_ms() == found


def test_it_holds_to_what_was_known_where_nothing_moves() -> None:
    interval = DepthInterval()
    for place in range(50):
        interval.note(1_000_000 + place * 5_000, SLOTS, np.array([9.0]))
    assert interval.told_every_ms() == 5_000
    assert interval.told_every_ms(30_000) == 30_000
