"""Simulates workers message by message, and runs the polls through the consumer state logic."""

import math
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

import numpy as np

from brokers.metrics.consumer_states.queue_trends import QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import ConsumerState, update_consumer_states
from brokers.metrics.consumer_states.work_hints import CODES, WorkHints
from brokers.rabbitmq.libraries.work_patterns import WorkPattern

START_MS = 1_700_000_000_000
_WARNINGS = (ConsumerState.FALLING_BEHIND, ConsumerState.STALLED, ConsumerState.STOPPED)
Schedule = float | Callable[[int], float]


@dataclass(frozen=True)
class Workload:
    """A queue's clients. A schedule is a number or a function of the second. `held` messages are never acked."""

    rate: Schedule = 0
    job_s: Schedule = 0.01
    workers: Schedule = 1
    prefetch: int = 10
    prefill: int = 0
    held: Schedule = 0
    # "classic" or "quorum" if the workers use basic.get.
    polls: str = ""
    is_classic: bool = False
    auto_ack: bool = False
    is_random: bool = False
    hint: WorkPattern | None = None
    interval_s: float = 0
    workers_full: bool = False


@dataclass
class Outcome:
    """The state that was a problem at each second that had one, and the learned pattern at the end."""

    problems: dict[int, ConsumerState] = field(default_factory=dict)
    longest_s: int = 0
    pattern: WorkPattern | None = None


def simulate_metrics(
    load: Workload, seconds: int, *, depth_age: int = 0, counter_age: int = 0
) -> Iterator[dict[str, float]]:
    """Yield the metrics that the broker reports in each second."""
    chance, history = random.Random(depth_age), []
    waiting, acked, owed, held, effort = load.prefill, 0, 0.0, 0.0, {}
    for second in range(seconds):
        rate, job_s, workers, holds = (
            value(second) if callable(value) else value for value in (load.rate, load.job_s, load.workers, load.held)
        )
        for worker in range(min(int(workers), waiting)):
            total = effort.get(worker, 0) + 1 / job_s
            done = min(waiting, math.floor(total + 1e-9))
            waiting, acked = waiting - done, acked + done
            effort[worker] = (total - done) * bool(waiting)
        owed += sum(chance.random() < rate / 50 for _ in range(50)) if load.is_random else rate
        waiting, owed, held = waiting + int(owed), owed % 1, held + holds
        if workers and job_s < 0.1 and waiting <= 10:
            waiting, acked = 0, acked + waiting
        unacked = min(waiting, workers * (1 if load.polls else load.prefetch)) * (not load.auto_ack)
        consumers = {"": workers, "classic": 0, "quorum": unacked}[load.polls]
        depths = {"ready": waiting - unacked, "unacked": unacked + int(held), "consumers": consumers}
        delivered = max(acked + unacked + int(held), history[-1][1]["delivered"] if history else 0)
        counters = {"published": acked + waiting + int(held), "delivered": delivered, "redelivered": 0}
        history.append((depths, counters | {"acknowledged": 0 if load.auto_ack else acked}))
        yield history[max(0, second - depth_age)][0] | history[max(0, second - counter_age)][1]


def judge_workloads(
    loads: Sequence[Workload], seconds: int, *, poll_s: int = 5, counters_s: int = 5, **ages: int
) -> list[Outcome]:
    """Run each workload on its own queue. Counters and consumer counts are read every `counters_s`."""
    slots, no = np.arange(len(loads), dtype=np.uint32), np.zeros(len(loads), dtype=np.bool_)
    codes = np.array([CODES[load.hint] if load.hint else 0 for load in loads], dtype=np.uint8)
    hints = WorkHints(
        codes, np.array([float(load.interval_s) for load in loads]), no, np.array([load.workers_full for load in loads])
    )
    classic = np.array([load.is_classic or load.polls == "classic" for load in loads])
    trends, outcomes, lasted = QueueTrends(), [Outcome() for _ in loads], np.zeros(len(loads))
    for second, rows in enumerate(zip(*(simulate_metrics(load, seconds, **ages) for load in loads), strict=True)):
        if second % poll_s:
            continue
        names = ("ready", "unacked") if second % counters_s else rows[0]
        metrics = {name: np.array([float(row[name]) for row in rows]) for name in names}
        poll = QueuePoll(START_MS + 1000 * second, slots, metrics, no, no, no, classic=classic, hints=hints)
        trends, states = update_consumer_states(trends, poll)
        states[states == ConsumerState.STARVED] = ConsumerState.FALLING_BEHIND
        warns = np.isin(states, _WARNINGS) & (trends.columns["tentative"] == 0)
        lasted = (lasted + poll_s) * warns
        for row in np.flatnonzero(warns):
            outcomes[row].problems[second] = ConsumerState(states[row])
            outcomes[row].longest_s = max(outcomes[row].longest_s, int(lasted[row]))
    for outcome, code in zip(outcomes, trends.paces.column("pattern"), strict=True):
        outcome.pattern = next((pattern for pattern in CODES if CODES[pattern] == code), None)
    return outcomes
