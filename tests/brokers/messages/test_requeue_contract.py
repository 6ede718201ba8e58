"""Measures what a requeue costs on each RabbitMQ version, and checks the peek plan against the result."""

from collections.abc import Iterator

import pytest

from brokers.messages.reading.queues.planning import (
    DeadLetterSourceQueue,
    PeekMethod,
    QueueProperties,
    RequeueMethod,
    build_peek_plan,
    can_requeue_safely,
    compute_delivery_limit,
)
from brokers.messages.reading.queues.requeue_rules import DeadLetteredCount, get_requeue_rules
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.traffic.requeue_probe import MAX_REQUEUES, METHODS, RequeueProbe

pytestmark = pytest.mark.slow
LIMIT = 3


@pytest.fixture
def probe(broker: TestBroker, vhost: str) -> Iterator[RequeueProbe]:
    probe = RequeueProbe(broker, vhost)
    yield probe
    probe.connection.close()


def count_survived(history: list[tuple[int, bool]]) -> int:
    return sum(survived for _, survived in history)


@pytest.mark.parametrize("method", METHODS)
def test_delivery_count_and_survival_are_predicted(broker: TestBroker, probe: RequeueProbe, method: str) -> None:
    rules = get_requeue_rules(broker.version)
    assert rules.is_measured
    by = RequeueMethod.NACK if method == "nack" else RequeueMethod.CLOSE
    for before in (0, LIMIT):
        queue = probe.declare(limit=LIMIT, messages=1)
        for _ in range(before):
            probe.read(queue, "close")
        history = probe.requeue_until_destroyed(queue, method)
        cost = 0 if method == "nack" and rules.is_nack_free else 1
        counts = [before + cost * number for number in range(len(history))]
        assert history == [(count, can_requeue_safely(broker.version, "quorum", LIMIT, count, by)) for count in counts]


@pytest.mark.parametrize(("argument", "policy"), [(None, None), (-1, None), (0, None), (None, 2), (4, 2), (2, 4)])
def test_effective_limit_is_predicted(
    broker: TestBroker, vhost: str, probe: RequeueProbe, argument: int | None, policy: int | None
) -> None:
    definition = {} if policy is None else {"delivery-limit": policy}
    if definition:
        broker.api("PUT", f"policies/{vhost}/limit", {"pattern": "", "apply-to": "queues", "definition": definition})
    history = probe.requeue_until_destroyed(probe.declare(limit=argument, messages=1), "close")
    limit = compute_delivery_limit(
        broker.version, {} if argument is None else {"x-delivery-limit": argument}, definition
    )
    assert count_survived(history) == (MAX_REQUEUES if limit is None else max(0, limit))


@pytest.mark.parametrize("limit", [LIMIT, None])
def test_planned_requeue_and_lost_connection_keep_the_order(
    broker: TestBroker, probe: RequeueProbe, limit: int | None
) -> None:
    plan = build_peek_plan(QueueProperties(broker.version, "quorum", 300, 310, limit, highest_count=0))
    assert plan.changes.order
    for method, cost in ((plan.give_back.value, plan.changes.delivery_count), ("lost connection", 1)):
        queue = probe.declare(limit=limit or (-1 if broker.release >= (4, 0) else None), messages=310)
        probe.read(queue, method, 300)
        found = [(one.number, one.delivery_count, one.redelivered) for one in probe.read(queue, "close", 310)]
        assert found == [(number, cost if number < 300 else 0, number < 300) for number in range(310)], method


@pytest.mark.parametrize("method", ["nack", "reject"])
def test_plan_closes_the_channel_if_other_methods_reorder(broker: TestBroker, probe: RequeueProbe, method: str) -> None:
    queue = probe.declare(limit=-1 if broker.release >= (4, 0) else None, messages=15)
    probe.read(queue, method, 10)
    keeps_order = [one.number for one in probe.read(queue, "close", 15)] == list(range(15))
    plan = build_peek_plan(QueueProperties(broker.version, "quorum", 10))
    assert plan.give_back is (RequeueMethod.NACK if keeps_order else RequeueMethod.CLOSE)


def test_requeuing_fewer_messages_than_before_reorders_them(probe: RequeueProbe) -> None:
    """This is why a peek also reads all the messages that earlier peeks requeued."""
    queue = probe.declare(limit=LIMIT, messages=4)
    probe.read(queue, "close", 3)
    probe.read(queue, "close", 1)
    assert [(one.number, one.delivery_count) for one in probe.read(queue, "close", 4)] == [
        (1, 1),
        (2, 1),
        (0, 2),
        (3, 0),
    ]


def test_delivery_count_after_dead_lettering_is_predicted(broker: TestBroker, probe: RequeueProbe) -> None:
    dlq = probe.declare(limit=LIMIT)
    probe.requeue_until_destroyed(probe.declare(limit=LIMIT, messages=1, dlq=dlq), "close")
    history = probe.requeue_until_destroyed(dlq, "close")
    first_count, survived = history[0][0], count_survived(history)
    measured = {
        (0, LIMIT): DeadLetteredCount.RESET,
        (LIMIT + 1, LIMIT): DeadLetteredCount.STALE,
        (LIMIT + 1, 0): DeadLetteredCount.CARRIED,
    }[first_count, survived]
    assert get_requeue_rules(broker.version).dead_lettered_count is measured
    facts = QueueProperties(broker.version, "quorum", 1, 1, LIMIT, sources=(DeadLetterSourceQueue("quorum", LIMIT),))
    assert build_peek_plan(facts).method is (PeekMethod.RETURN if survived else PeekMethod.ARCHIVE)
    assert facts.may_be_stale(first_count) == (measured is DeadLetteredCount.STALE)


def test_count_from_a_classic_queue_is_predicted(broker: TestBroker, probe: RequeueProbe) -> None:
    dlq = probe.declare(limit=LIMIT)
    source = probe.declare("classic", messages=1, dlq=dlq)
    for method in ["close"] * LIMIT + ["dead-letter"]:
        probe.read(source, method)
    count, survived = probe.requeue_until_destroyed(dlq, "nack")[0]
    assert bool(count) == get_requeue_rules(broker.version).carries_count
    assert survived == can_requeue_safely(broker.version, "quorum", LIMIT, count)


def test_requeuing_is_free_in_a_classic_queue(broker: TestBroker, probe: RequeueProbe) -> None:
    plan = build_peek_plan(QueueProperties(broker.version, "classic", 40))
    assert (plan.changes.order, plan.returns_left) == (True, None)
    queue = probe.declare("classic", messages=50)
    for method in METHODS * 8:
        assert [one.number for one in probe.read(queue, method, 40)] == list(range(40))
