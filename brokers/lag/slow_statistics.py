"""Consumers' states where queues tell their depth more seldom than a broker is polled. Pure.

What a state is named from (brokers.lag.state) are changes from one telling of the depth to the next. So ticks in
between name nothing new: states stay, and what only such a tick told is kept for the next that counts.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import numpy as np

from brokers.lag.queue_trends import METRICS, Floats, QueueTick, QueueTrends
from brokers.lag.state import step
from brokers.lag.statistics_interval import BEAT_MS
from brokers.series.current import aligner

# Polls come early now and then.
_EARLY = 0.9


@dataclass(frozen=True, slots=True)
class StateMemory:
    """What is remembered, and the ticks since that told more than the next one may: figures by name."""

    memory: QueueTrends = field(default_factory=QueueTrends)
    since: QueueTick | None = None
    # The moment of the last tick that was taken, whether it counted or not.
    at_ms: int = 0


def take(paced: StateMemory, tick: QueueTick, every_ms: int = BEAT_MS) -> tuple[StateMemory, Floats]:
    """Take one tick in, of queues that tell their depth so often; return what is remembered, and the states."""
    if paced.since is not None:
        tick = _with(tick, paced.since)
    apart_ms = tick.at_ms - paced.memory.at_ms
    if every_ms > BEAT_MS and paced.memory.at_ms and 0 < apart_ms < _EARLY * every_ms:
        has_depth = ~np.isnan(tick.figures.get("ready", np.full(len(tick.slots), np.nan)))
        last_states = paced.memory.over(tick.slots).get("state", np.full(len(tick.slots), np.nan))
        return StateMemory(paced.memory, tick, tick.at_ms), np.where(has_depth, last_states, np.nan)
    memory, states = step(paced.memory, tick)
    return StateMemory(memory, None, tick.at_ms), states


def _with(tick: QueueTick, before: QueueTick) -> QueueTick:
    """Return a tick with what only the one before it told."""
    align = aligner(before.slots, tick.slots)
    figures = {name: tick.figures[name] for name in METRICS if name in tick.figures}
    for name in (before.figures.keys() & METRICS) - {"ready", "unacked"}:
        now = figures.get(name, np.full(len(tick.slots), np.nan))
        if np.isnan(now).any():
            figures[name] = np.where(np.isnan(now), align(before.figures[name], np.nan), now)
    return replace(tick, figures=figures)
