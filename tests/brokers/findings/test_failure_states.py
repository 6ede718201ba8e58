"""Failing work is detected within two minutes and without flapping, and healthy work never is."""

from collections.abc import Callable
from dataclasses import replace

import msgspec
import numpy as np
import pytest

from brokers.metrics.exits.columns import judge_latest_reading
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.exits.readings import COUNTERS, RATIO, STATE, extract_reading
from brokers.metrics.exits.routes import build_exit_routes
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.registry.slots import KnownObject
from tests.brokers.findings.worked_queue import FAULT_S, Message, Workload, iter_polls

FAILING, LOOP, EXPIRING = FailureState.FAILING, FailureState.REDELIVERY_LOOP, FailureState.EXPIRING


def fail(share: float, outcome: str = "reject", attempts: int = 10**6) -> Callable[[Message], str]:
    return lambda message: outcome if message.luck <= share and message.attempts < attempts else "ack"


def fail_on_poison(outcome: str) -> Callable[[Message], str]:
    return lambda message: outcome if message.is_poison else "ack"


HEALTHY = {
    "auto-ack": Workload(auto_ack=True),
    "bursts": Workload(rate=10, burst_every_s=57, prefetch=1000),
    "batched acks": Workload(ack_batch=40),
    "rare rejections": Workload(fail(0.03), target=""),
    "rare rejections on a quiet queue": Workload(fail(0.03), rate=0.2),
    "rare moves": Workload(fail(0.03, "move")),
    "requeues that succeed": Workload(fail(0.1, "requeue", 1), speed=3, backlog=500),
    "retries that succeed": Workload(fail(0.3, attempts=1), target="work.retry"),
    "rare retries": Workload(fail(0.05, attempts=1), target="work.retry"),
    "restarts": Workload(speed=2, backlog=500, prefetch=250, restart_s=20, restarts_at=(200, 260, 320, 500)),
    "restarts with a retry queue": Workload(
        speed=2, backlog=500, prefetch=250, restart_s=20, restarts_at=(200, 260, 320), target="work.retry"
    ),
    "restart with a short TTL": Workload(ttl_s=5, restart_s=25, restarts_at=(200,)),
    "purges": Workload(speed=1, backlog=500, ttl_s=3600, purges_at=(200, 400)),
    "purge after the consumer left": Workload(
        speed=1, prefetch=250, restarts_at=(200,), restart_s=999, purges_at=(230,)
    ),
    "held messages": Workload(fail(1, "hold"), prefetch=10**6),
}
FAULTS = {
    "rejections": (Workload(fail(0.35)), FAILING),
    "rejections on a quiet queue": (Workload(fail(1), rate=0.15), FAILING),
    "rejections with a backlog": (Workload(fail(0.5), speed=2, backlog=500, prefetch=250, restarts_at=(400,)), FAILING),
    "rejections in bursts": (Workload(fail(0.5), rate=5, burst_every_s=23, speed=10, prefetch=100), FAILING),
    "error queue": (Workload(fail(0.4, "move")), FAILING),
    "everything cycles": (Workload(fail(1), target="work.retry"), FAILING),
    "some messages cycle": (Workload(fail(0.2), target="work.retry", speed=200), FAILING),
    "loop": (Workload(fail_on_poison("requeue"), speed=18, prefetch=250), LOOP),
    "loop with prefetch 1": (Workload(fail_on_poison("requeue"), speed=18, prefetch=1), LOOP),
    "crash loop": (Workload(fail_on_poison("crash"), prefetch=1), LOOP),
    "crash loop with prefetch": (Workload(fail_on_poison("crash"), rate=4, restart_s=6), LOOP),
    "slow crash loop": (Workload(fail_on_poison("crash"), restart_s=20), LOOP),
    "expiry": (Workload(fail(1, "hold"), ttl_s=20), EXPIRING),
}


def judge(
    load: Workload,
    seconds: int,
    seed: int = 0,
    *,
    every_s: int = 10,
    by_warren: bool = False,
    reset_s: int = 0,
    unknown: range = range(0),
) -> dict[int, float]:
    """Return the work queue's state by second, and check that no other queue ever has one."""
    queues = [
        KnownObject(slot, "/", name, msgspec.json.encode(detail), 0, None)
        for slot, (name, detail) in enumerate(load.define_queues().items())
    ]
    routes, slots = build_exit_routes(queues), np.arange(len(queues), dtype=np.uint32)
    readings, states, by_second, lost = [], np.zeros(len(queues)), {}, {}
    for second, columns in iter_polls(replace(load, log=[]), seconds, seed, every_s):
        lost = {name: columns[name] for name in COUNTERS} if second == reset_s else lost
        lost = dict.fromkeys(COUNTERS, np.nan) if second in unknown else lost if reset_s else {}
        table = Table(slots, {name: values - lost.get(name, 0) for name, values in columns.items()})
        readings = [*readings[-600 // every_s :], extract_reading(Snapshot(second * 1000, {Kind.QUEUE: table}))]
        if len(readings) >= 3:
            states = judge_latest_reading(readings, routes, states, {0: second * 1000} if by_warren else {})[STATE]
            assert not (states[1:] > 0).any()
            by_second[second] = states[0]
    return by_second


def collect_states(states: dict[int, float], start_s: int, end_s: int = 10**6) -> set[float]:
    return {state for second, state in states.items() if start_s <= second <= end_s}


@pytest.mark.slow
@pytest.mark.parametrize("name", HEALTHY)
def test_healthy_workload_has_no_failure_state(name: str) -> None:
    for seed in range(4):
        assert set(judge(HEALTHY[name], 700, seed).values()) == {FailureState.NONE}, seed


@pytest.mark.slow
@pytest.mark.parametrize("name", FAULTS)
def test_fault_is_detected_until_it_is_fixed(name: str) -> None:
    load, expected = FAULTS[name]
    for seed in range(4):
        resolved_s = 780 if load.rate >= 1 else 900
        states = judge(replace(load, fixed_s=600), resolved_s + 20, seed)
        assert collect_states(states, FAULT_S + 120, 600) == {expected}, seed
        assert collect_states(states, 0, FAULT_S) == collect_states(states, resolved_s) == {FailureState.NONE}, seed


def test_one_message_that_cycles_forever_is_failing() -> None:
    assert judge(Workload(fail_on_poison("reject"), target="work.retry"), 350)[350] == FAILING


def test_failure_is_detected_if_counters_are_read_once_a_minute() -> None:
    assert judge(Workload(fail(0.5)), 420, every_s=60)[420] == FAILING


def test_state_lasts_while_counters_are_unknown() -> None:
    assert collect_states(judge(Workload(fail(1)), 400, unknown=range(300, 370)), 280) == {FAILING}


def test_rare_messages_that_all_fail_are_failing() -> None:
    assert FAILING in judge(Workload(fail(1), rate=0.007), 1200, every_s=60).values()


def test_counter_reset_neither_starts_nor_ends_a_state() -> None:
    assert set(judge(Workload(), 200, 1, reset_s=100).values()) == {FailureState.NONE}
    assert collect_states(judge(Workload(fail(1)), 360, reset_s=300), 280) == {FAILING}


@pytest.mark.parametrize("name", ["crash loop", "error queue"])
def test_warrens_own_reads_are_not_failures(name: str) -> None:
    assert set(judge(FAULTS[name][0], 320, by_warren=True).values()) == {FailureState.NONE}


@pytest.mark.parametrize("consumers", [0, 1], ids=["between scans", "during a scan"])
def test_scans_of_a_growing_dead_letter_queue_are_not_failures(consumers: int) -> None:
    name, detail = next(one for one in Workload().define_queues().items() if one[1].is_dead_letter_queue)
    routes = build_exit_routes([KnownObject(0, "/", name, msgspec.json.encode(detail), 0, None)])
    readings, values = [], dict.fromkeys((*COUNTERS, "ready", "unacked"), 0.0) | {"consumers": consumers}
    for second in range(0, 300, 10):
        values["redelivered"] += values["ready"]
        values["ready"] += 5
        values["delivered"] += values["ready"]
        table = Table(np.zeros(1, np.uint32), {metric: np.array([value], float) for metric, value in values.items()})
        readings.append(extract_reading(Snapshot(second * 1000, {Kind.QUEUE: table})))
    columns = judge_latest_reading(readings, routes, np.zeros(1), {0: readings[-1].at_ms})
    assert (columns[STATE][0], columns[RATIO][0]) == (FailureState.NONE, 0)
