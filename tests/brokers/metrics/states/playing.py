"""Runs a simulated queue through the consumer state logic, poll by poll."""

import math
from collections.abc import Sequence

import numpy as np

from brokers.metrics.consumer_states.queue_trends import QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import update_consumer_states
from tests.support.simulated.statistics import StatsTiming, TrafficPhase, simulate_polls


def simulate_states(
    acts: Sequence[TrafficPhase],
    beats: StatsTiming | None = None,
    *,
    dead_letters: bool = False,
    waits: bool = False,
    stream: bool = False,
    without: Sequence[str] = (),
    every: int = 1,
    consumers_every: int = 1,
    untold: Sequence[str] = (),
) -> list[list[float]]:
    """Return the consumer state at each poll, grouped by act.

    `without` lists metrics that are never reported. Counters are read once in `every` polls and consumers once in
    `consumers_every`. From the tenth poll on, `untold` is cycled to say what each poll omits: nothing, `counters`,
    `consumers` or both.
    """
    memory = QueueTrends()
    found: list[list[float]] = [[] for _ in acts]
    for number, shown in enumerate(simulate_polls(acts, beats or StatsTiming())):
        figures = {name: np.array([value]) for name, value in shown.figures.items()}
        for name in without:
            figures[name] = np.array([math.nan])
        gap = untold[number % len(untold)] if untold and number >= 9 else ""
        if number % every or "counters" in gap:
            for name in ("published", "delivered", "acknowledged", "redelivered"):
                figures[name] = np.array([math.nan])
        if number % consumers_every or "consumers" in gap:
            figures["consumers"] = np.array([math.nan])
        flags = [np.array([flag]) for flag in (dead_letters, waits, stream)]
        memory, states = update_consumer_states(
            memory, QueuePoll(shown.at_ms, np.array([7], dtype=np.uint32), figures, *flags)
        )
        found[shown.act].append(float(states[0]))
    return found


def count_polls_until_state(states: Sequence[float], wanted: float) -> int | None:
    """Return how many polls it takes to reach a state, or None if it is never reached or doesn't last."""
    for number, state in enumerate(states):
        if state == wanted:
            return number + 1 if all(later == wanted for later in states[number:]) else None
    return None
