"""Tests that queues are judged by their own pace: quiet while healthy, and a steady problem after a fault."""

import math
from collections.abc import Callable
from dataclasses import replace

import pytest

from brokers.metrics.consumer_states.state import ConsumerState
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from tests.brokers.metrics.states.workers import Workload, judge_workloads

pytestmark = pytest.mark.gate

SUBSCRIBED, POLLED, BATCH, LONG_JOBS, SCHEDULED, INTERMITTENT = WorkPattern
BEHIND, STALLED, STOPPED = ConsumerState.FALLING_BEHIND, ConsumerState.STALLED, ConsumerState.STOPPED
FAULT_S, END_S = 900, 2000


def every(period_s: int, length_s: int, value: float = 1, otherwise: float = 0) -> Callable[[int], float]:
    return lambda second: value if second % period_s >= period_s - length_s else otherwise


def break_later(load: Workload, **changes: object) -> Workload:
    def switch(before: object, after: object) -> Callable[[int], float]:
        return lambda second: value(second) if callable(value := before if second < FAULT_S else after) else value

    return replace(load, **{name: switch(getattr(load, name), value) for name, value in changes.items()})


FAST = Workload(3, is_random=True)
BATCHES = Workload(1, workers=every(180, 4))
POLLER = Workload(3, 0.2, polls="quorum", is_random=True)
LONG = Workload(0.01, 100, prefetch=4, prefill=20)
ETA = Workload(held=1 / 20, hint=SCHEDULED)
# The workload, its cycle in seconds, and the pattern that Warren must learn.
HEALTHY = {
    "steady": (FAST, 0, SUBSCRIBED),
    "rare messages": (Workload(0.005, 2), 0, SUBSCRIBED),
    "standing backlog": (Workload(5, 0.2, prefill=500), 0, SUBSCRIBED),
    "sudden bursts": (Workload(every(300, 2, 500), 0.2), 0, SUBSCRIBED),
    "long bursts": (Workload(every(500, 150, 12), 0.2), 600, SUBSCRIBED),
    "restarts": (replace(FAST, workers=every(200, 40, 0, 2)), 0, SUBSCRIBED),
    "45 s jobs": (Workload(0, 45, prefetch=1, prefill=60), 0, LONG_JOBS),
    "100 s jobs": (LONG, 0, LONG_JOBS),
    "parallel long jobs": (Workload(0.09, 100, 10, 1), 0, LONG_JOBS),
    "waves of long jobs": (Workload(every(500, 1, 4), 100), 0, LONG_JOBS),
    "4 min jobs": (Workload(0, 240, prefetch=1, prefill=60), 240, LONG_JOBS),
    "batches": (BATCHES, 180, BATCH),
    "slow batches": (Workload(1, 0.2, every(180, 45)), 180, BATCH),
    "fetched batches": (replace(BATCHES, polls="classic"), 180, BATCH),
    "auto-ack batches": (replace(BATCHES, auto_ack=True), 180, BATCH),
    "batches of rare messages": (replace(BATCHES, rate=0.02, is_random=True), 270, BATCH),
    "quorum poller": (POLLER, 0, None),
    "sleeping poller": (Workload(1, workers=every(20, 1), polls="quorum"), 0, POLLED),
    "poller with long jobs": (Workload(1 / 60, 25, prefill=20, polls="classic"), 0, POLLED),
    "scheduled tasks": (ETA, 0, SCHEDULED),
    "scheduled tasks among others": (replace(ETA, rate=1), 0, SCHEDULED),
    "held by an unknown client": (Workload(lambda s: s < 300, held=lambda s: 12 * (s == 0)), 0, SCHEDULED),
    "scheduled tasks beyond prefetch": (Workload(0.1, math.inf, hint=SCHEDULED, workers_full=True), 0, SCHEDULED),
    "offline device": (Workload(0.1, workers=0, hint=INTERMITTENT), 0, None),
    "declared hourly batch": (Workload(1, workers=0, hint=BATCH, interval_s=3600), 0, None),
    "declared long jobs": (Workload(0, 700, prefill=20, hint=LONG_JOBS), 0, LONG_JOBS),
}
# The workload, its problem, and the second by which the problem must start.
FAULTS = {
    "crash": (break_later(FAST, workers=0), STOPPED, FAULT_S + 120),
    "crash loop": (break_later(FAST, workers=every(30, 5), job_s=math.inf), STOPPED, FAULT_S + 120),
    "hang": (break_later(FAST, job_s=math.inf), STALLED, FAULT_S + 120),
    "hang without prefetch": (break_later(Workload(0.2, prefetch=9999), job_s=math.inf), STALLED, FAULT_S + 120),
    "hung Celery worker": (break_later(replace(ETA, rate=1), job_s=math.inf), STALLED, FAULT_S + 120),
    "blocked by scheduled tasks": (
        break_later(replace(ETA, rate=1, workers_full=True), job_s=math.inf),
        STALLED,
        FAULT_S + 120,
    ),
    "hung long job": (break_later(LONG, job_s=math.inf), STALLED, FAULT_S + 240),
    "crashed long job": (break_later(LONG, workers=0), STOPPED, FAULT_S + 120),
    "dead poller": (break_later(POLLER, workers=0), STOPPED, FAULT_S + 120),
    "hung poller": (break_later(replace(POLLER, polls="classic"), job_s=math.inf), STALLED, FAULT_S + 120),
    "missed batch": (break_later(BATCHES, workers=0), STOPPED, FAULT_S + 180 + 120),
    "too slow": (break_later(FAST, job_s=0.5), BEHIND, FAULT_S + 120),
    "too slow at a low rate": (break_later(Workload(0.3, prefetch=1), job_s=8), BEHIND, FAULT_S + 120),
    "one ack per timeout": (break_later(FAST, job_s=80), BEHIND, FAULT_S + 120),
    "declared job hangs": (Workload(0, math.inf, prefill=1, hint=LONG_JOBS, interval_s=100), STALLED, 240),
    "crash after two deploys": (replace(FAST, workers=lambda s: s < 1700 and s % 800 < 660), STOPPED, 1870),
    "far too slow": (break_later(FAST, job_s=20), BEHIND, FAULT_S + 120),
    "too slow with prefetch 1": (break_later(Workload(5, 0.1, prefetch=1), rate=20), BEHIND, FAULT_S + 265),
    "too slow for the bursts": (break_later(Workload(every(60, 1, 100), 0.2), job_s=1), BEHIND, FAULT_S + 260),
    "too many long jobs": (break_later(Workload(0.02, 45, prefetch=1), rate=0.1), BEHIND, FAULT_S + 180),
    "never consumed": (Workload(1, workers=0), STOPPED, 165),
    "never acked": (Workload(1, math.inf), STALLED, 165),
}
AGES = [{"depth_age": 3}, pytest.param({"depth_age": 1, "counter_age": 7}, marks=pytest.mark.slow)]


@pytest.mark.parametrize("ages", AGES)
def test_healthy_workloads_never_notify_and_are_quiet_after_two_cycles(ages: dict[str, int]) -> None:
    outcomes = judge_workloads([load for load, _, _ in HEALTHY.values()], END_S, **ages)
    wrong = {
        name: (found.longest_s, max(found.problems, default=0), found.pattern)
        for (name, (_, cycle_s, pattern)), found in zip(HEALTHY.items(), outcomes, strict=True)
        if found.longest_s >= 120
        or max(found.problems, default=0) > 2 * cycle_s
        or pattern not in {None, found.pattern}
    }
    assert not wrong, str(wrong)


@pytest.mark.parametrize("ages", AGES)
def test_faults_become_problems_in_time_and_do_not_flap(ages: dict[str, int]) -> None:
    outcomes = judge_workloads([load for load, _, _ in FAULTS.values()], END_S, **ages)
    wrong = {
        name: missed[:9]
        for (name, (_, state, by_s)), found in zip(FAULTS.items(), outcomes, strict=True)
        if (missed := [second for second in range(by_s, END_S, 5) if found.problems.get(second) != state])
    }
    assert not wrong, str(wrong)


@pytest.mark.slow
def test_large_broker_with_infrequent_counters_gets_the_same_verdicts() -> None:
    cases = HEALTHY | FAULTS
    outcomes = judge_workloads([case[0] for case in cases.values()], END_S, poll_s=10, counters_s=60, depth_age=2)
    found = dict(zip(cases, outcomes, strict=True))
    noisy = [name for name in HEALTHY if max(found[name].problems, default=0) > 1200]
    missed = [
        name for name in FAULTS if set(range(max(1400, FAULTS[name][2] + 60), END_S, 10)) - found[name].problems.keys()
    ]
    assert not noisy + missed, str((noisy, missed))


@pytest.mark.slow
def test_outages_are_not_learned() -> None:
    def is_down(second: int) -> bool:
        return 100 <= second < 500 or 700 <= second < 1100 or second >= 1400

    loads = [
        replace(FAST, workers=lambda second: not is_down(second)),
        replace(POLLER, job_s=0.02, workers=lambda second: not is_down(second)),
        replace(FAST, job_s=lambda second: math.inf if is_down(second) else 0.01),
        replace(FAST, job_s=lambda second: 1 if is_down(second) else 0.01),
    ]
    assert [{820, 1520} <= found.problems.keys() for found in judge_workloads(loads, 1600)] == [True] * 4
    runs = Workload(1, 0.001, lambda second: second in {180, 360, 540, 1260, 1440})
    [batch] = judge_workloads([runs], 1800)
    assert {850, 1750} <= batch.problems.keys()


@pytest.mark.slow
@pytest.mark.parametrize(("period_s", "poll_s"), [(3600, 20), (86_400, 100)])
def test_hourly_and_nightly_batches_are_learned(period_s: int, poll_s: int) -> None:
    load = Workload(0.05, workers=lambda second: second < 3 * period_s and (second + period_s // 3) % period_s < 50)
    [found] = judge_workloads([load], 4 * period_s, poll_s=poll_s)
    late = [second / period_s for second in found.problems if second > 1.7 * period_s]
    assert found.pattern is BATCH
    assert 3.67 < min(late) < 3.95


def test_busy_subscriber_of_a_new_classic_queue_is_not_taken_for_a_poller() -> None:
    # The first two polls show acks without a consumer. Afterward, the consumer always has one unacked message.
    load = Workload(5, 0.2, workers=lambda second: second > 0, prefetch=1, prefill=3, is_classic=True)
    [found] = judge_workloads([load], 60, depth_age=6)
    assert found.pattern is SUBSCRIBED


def test_a_surge_of_four_minutes_is_no_problem_but_a_longer_one_is() -> None:
    def surge(normal: float, seconds: int) -> Workload:
        return Workload(lambda second: 10 if 200 <= second < 200 + seconds else normal, 0.2)

    *bursts, overload = judge_workloads([surge(0, 240), surge(1, 240), surge(4, 240), surge(1, 999)], 520)
    assert [burst.problems for burst in bursts] == [{}] * 3
    assert all(overload.problems.get(second) is BEHIND for second in range(460, 520, 5))
