"""Tests for how reads share a node's headroom."""

import pytest

from brokers.messages.reading.consuming import memory_budget
from brokers.messages.reading.consuming.memory_budget import MINIMUM, RESERVED_MS, MemoryLimit, SharedMemoryBudget
from brokers.messages.reading.consuming.prefetch import PrefetchPlanner
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import QueueProperties
from brokers.rabbitmq.management.structs import Node, Queue
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = pytest.mark.django_db
MIB = 1 << 20


def build_node(name, free, **more):
    return Node(name=name, running=True, mem_limit=1000 * MIB, mem_used=(1000 - free) * MIB, **more)


@pytest.fixture
def nodes(monkeypatch):
    reported = [build_node("a", 400), build_node("b", 200), Node(name="silent", running=True)]
    monkeypatch.setattr(memory_budget, "fetch_nodes", lambda _: reported)
    return reported


@pytest.fixture
def open_budget(nodes):
    row = register_test_broker(TestBroker("4.3", "", "http://127.0.0.1:1", "", "u", "p"))

    def open_budget(queue, node="a", members=None):
        info = QueueInfo(QueueProperties("4.3.6", "classic", 1), node, record=Queue(name=queue, members=members))
        return SharedMemoryBudget(row, info, 0.5)

    return open_budget


def test_reads_share_the_budget_of_their_node(open_budget):
    granted = [open_budget(queue).reserve(150 * MIB) for queue in "xyz"]
    assert granted == [150 * MIB, 50 * MIB, MINIMUM]
    assert open_budget("w").fetch_allowance() == (MINIMUM, MemoryLimit.SHARED)
    assert open_budget("w", "b").fetch_allowance() == (100 * MIB, MemoryLimit.BUDGET)


def test_tightest_replica_limits_the_read(open_budget):
    assert open_budget("x", members=["a", "b"]).reserve(150 * MIB) == 100 * MIB


def test_unknown_headroom_gives_a_small_budget(open_budget):
    assert open_budget("x", "silent").fetch_allowance() == (50 * MIB, MemoryLimit.UNKNOWN)


def test_reservation_expires_unless_it_is_renewed(open_budget, clock):
    alive = open_budget("alive")
    alive.reserve(50 * MIB)
    open_budget("killed").reserve(100 * MIB)
    for left in (50, 150):
        clock.advance(RESERVED_MS / 1000 * 0.6)
        alive.renew()
        assert open_budget("x").fetch_allowance()[0] == left * MIB


def test_finished_read_counts_for_other_queues_until_statistics_catch_up(open_budget, clock):
    finished = open_budget("x")
    finished.reserve(150 * MIB)
    finished.release()
    assert [open_budget(queue).fetch_allowance()[0] for queue in "xy"] == [200 * MIB, 50 * MIB]
    clock.advance(12)
    assert open_budget("y").fetch_allowance()[0] == 200 * MIB


def test_budget_follows_the_memory_that_others_use(open_budget, nodes, clock):
    budget = open_budget("x")
    budget.reserve(100 * MIB)
    for node, expected in [
        (build_node("a", 300), (200 * MIB, MemoryLimit.BUDGET)),
        (build_node("a", 200), (150 * MIB, MemoryLimit.BUDGET)),
        (build_node("a", 70), (MINIMUM, MemoryLimit.LOW)),
        (build_node("a", 0, mem_alarm=True), (MINIMUM, MemoryLimit.ALARM)),
    ]:
        nodes[0] = node
        clock.advance(2)
        assert budget.fetch_allowance() == expected


def test_prefetch_shrinks_with_larger_messages_but_never_blocks_a_drain(open_budget):
    planner = PrefetchPlanner(open_budget("x"))
    assert (planner.reserve_prefetch(1000, 0), planner.is_sampling) == (10, True)
    planner.record_deliveries(10, 5000, 5000)
    assert (planner.reserve_prefetch(1000, 0), planner.should_replace(1000, 1000)) == (1000, False)
    planner.record_deliveries(50, 50 * MIB, 50 * MIB)
    assert (planner.should_replace(1000, 1000), planner.reserve_prefetch(1000, 0)) == (True, 24)
    planner.record_deliveries(50, 6400 * MIB, 6400 * MIB)
    assert [planner.reserve_prefetch(1000, in_use) for in_use in (0, 1)] == [1, 0]


@pytest.mark.parametrize(
    ("body", "headers", "large", "prefetch"), [(4096, 0, 600, 99), (512, 1000, 600, 99), (512, 1000, 0, 1000)]
)
def test_prefetch_stays_small_while_large_messages_are_still_to_come(open_budget, body, headers, large, prefetch):
    budget = open_budget("x")
    budget.total_size = 300_000 * body + large * MIB
    budget.mean_size = budget.total_size // 300_000
    planner = PrefetchPlanner(budget)
    planner.record_deliveries(10, 10 * (body + headers), 10 * body)
    assert planner.reserve_prefetch(1000, 0) == prefetch
