"""Computes consumer states for brokers that are polled more often than they update their statistics.

States are evaluated only once per statistics interval. Metrics from the polls in between are saved for the next
evaluation.
"""

from dataclasses import dataclass, field, replace

import numpy as np

from brokers.core.arrays import Floats
from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import update_consumer_states
from brokers.metrics.counters.statistics_interval import BEAT_MS
from brokers.metrics.series.current import build_reorder_function

# Polls are sometimes early.
_EARLY = 0.9


@dataclass(frozen=True, slots=True)
class ConsumerStateHistory:
    """The queue trends (`memory`), and the metrics of polls that were skipped between statistics updates (`since`)."""

    memory: QueueTrends = field(default_factory=QueueTrends)
    since: QueuePoll | None = None
    # The time of the last poll, whether it was evaluated or skipped.
    at_ms: int = 0


def process_poll(
    paced: ConsumerStateHistory, poll: QueuePoll, every_ms: int = BEAT_MS
) -> tuple[ConsumerStateHistory, Floats]:
    """Return the updated history and each queue's consumer state, which is recomputed only once per `every_ms`."""
    if paced.since is not None:
        poll = _carry_forward_missing_metrics(poll, paced.since)
    apart_ms = poll.at_ms - paced.memory.at_ms
    if every_ms > BEAT_MS and paced.memory.at_ms and 0 < apart_ms < _EARLY * every_ms:
        has_depth = ~np.isnan(poll.figures.get("ready", np.full(len(poll.slots), np.nan)))
        last_states = paced.memory.get_trends_for_queues(poll.slots).get("state", np.full(len(poll.slots), np.nan))
        return ConsumerStateHistory(paced.memory, poll, poll.at_ms), np.where(has_depth, last_states, np.nan)
    memory, states = update_consumer_states(paced.memory, poll)
    return ConsumerStateHistory(memory, None, poll.at_ms), states


def _carry_forward_missing_metrics(poll: QueuePoll, before: QueuePoll) -> QueuePoll:
    """Fill in a poll's missing metrics, except queue depths, with their values from the previous poll."""
    align = build_reorder_function(before.slots, poll.slots)
    figures = {name: poll.figures[name] for name in METRICS if name in poll.figures}
    for name in (before.figures.keys() & METRICS) - {"ready", "unacked"}:
        now = figures.get(name, np.full(len(poll.slots), np.nan))
        if np.isnan(now).any():
            figures[name] = np.where(np.isnan(now), align(before.figures[name], np.nan), now)
    return replace(poll, figures=figures)
