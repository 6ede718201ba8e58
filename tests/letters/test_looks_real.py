"""Real brokers leave behind what a look plan announces, and lose nothing by it."""

from __future__ import annotations

import time

import pytest

from brokers.messages.look_plan import FeedingQueue, Guard, Method, QueueFacts, delivery_limit, plan
from brokers.messages.safety_net import guard_policy
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.deaths import came_from, delivery_count
from tests.support.brokers import TestBroker
from tests.support.looking import address_of, fill, held, look, text

LOOKS = 25
QUEUES = {
    "classic": ("classic", None),
    "quorum by default": ("quorum", None),
    "quorum with a limit of 3": ("quorum", 3),
    "quorum without a limit": ("quorum", -1),
}
BODIES = [b"%d" % number for number in range(30)]


@pytest.fixture
def address(broker: TestBroker, vhost: str) -> Address:
    return address_of(broker, vhost)


@pytest.mark.parametrize(("queue_type", "limit"), QUEUES.values(), ids=QUEUES)
def test_looks_leave_what_the_plan_announces(
    broker: TestBroker, address: Address, queue_type: str, limit: int | None
) -> None:
    arguments: Table = ((b"x-queue-type", text(queue_type)),)
    if limit is not None and (limit > 0 or broker.release >= (4, 0)):
        arguments += ((b"x-delivery-limit", Field("I", limit)),)
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", BODIES, arguments)
    told = {name.decode(): one.value for name, one in arguments}
    in_effect = delivery_limit(broker.version, told, {}) if queue_type == "quorum" else None
    facts = QueueFacts(broker.version, queue_type, 20, len(BODIES), in_effect, sources=())
    taken: list[bytes] = []
    for number in range(LOOKS):
        found = look(address, "dlq", facts)
        if found.taken:
            taken += [one.body for one in found.taken]
            break
        assert found.plan.method is Method.RETURN
        assert [one.body for one in found.seen] == BODIES[:20]
        if queue_type == "quorum":
            counts = {delivery_count(headers_of(one.properties)) or 0 for one in found.seen}
            assert counts == {number * found.plan.changes.delivery_count}
        assert {one.redelivered for one in found.seen} == {number > 0}
    counted = queue_type == "quorum" and broker.release < (4, 3) and in_effect is not None
    assert number == (in_effect if counted else LOOKS - 1)  # N returns, and the next look takes what it read
    with connect(address, "Warren tests") as connection:
        _, left = held(connection, "dlq", len(BODIES) - len(taken))
        assert taken + [one.body for one in left] == BODIES


def test_letters_that_died_by_their_limit_can_be_looked_at_while_a_policy_raises_the_limit(
    broker: TestBroker, vhost: str, address: Address
) -> None:
    if broker.release < (4, 3):
        pytest.skip("letters arrive over the limit from 4.3 on")
    died_by_limit(address, "quorum")
    facts = QueueFacts(broker.version, "quorum", 3, 3, 20, sources=(FeedingQueue("quorum", 20),))
    assert plan(facts).method is Method.TAKE
    facts = QueueFacts(
        broker.version,
        "quorum",
        3,
        3,
        20,
        sources=(FeedingQueue("quorum", 20),),
        may_write_policies=True,
        may_raise_limit=True,
    )
    assert plan(facts).guard is Guard.RAISED_LIMIT
    for _ in range(3):
        broker.api("PUT", f"policies/{vhost}/look", guard_policy(Guard.RAISED_LIMIT, "dlq", None))
        found = look(address, "dlq", facts)
        broker.api("DELETE", f"policies/{vhost}/look")
        assert [one.body for one in found.seen] == [b"0", b"1", b"2"]
        assert {delivery_count(headers_of(one.properties)) for one in found.seen} == {21}


def test_a_safety_queue_gets_what_a_killed_reader_held(broker: TestBroker, vhost: str, address: Address) -> None:
    name = "dlq (ä.b+c)"  # the pattern has to match this name alone
    with connect(address, "Warren tests") as connection:
        limited = ((b"x-queue-type", text("quorum")), (b"x-delivery-limit", Field("I", 1)))
        fill(connection, name, [b"0", b"1"], limited)
        connection.channel().declare(b"safety")
        channel, _ = held(connection, name, 2)
        channel.close()
        broker.api("PUT", f"policies/{vhost}/look", guard_policy(Guard.SAFETY_QUEUE, name, None, "safety"))
        killed = connect(address, "Warren tests: killed")
        _, letters = held(killed, name, 2)
        assert {delivery_count(headers_of(one.properties)) for one in letters} == {1}
        killed.drop()
        _, saved = held(connection, "safety", 2)
        assert [one.body for one in saved] == [b"0", b"1"]
        origin = came_from(headers_of(saved[0].properties))
        assert origin is not None
        assert (origin.queue, origin.routing_key, origin.reason) == (name, name.encode(), "delivery_limit")


def test_a_delayed_retry_keeps_returned_letters_back(broker: TestBroker, address: Address) -> None:
    if broker.release < (4, 3):
        pytest.skip("quorum queues delay returned letters from 4.3 on")
    delayed = (
        (b"x-queue-type", text("quorum")),
        (b"x-delayed-retry-type", text("all")),
        (b"x-delayed-retry-min", Field("I", 60_000)),
        (b"x-delayed-retry-max", Field("I", 60_000)),
    )
    facts = QueueFacts(broker.version, "quorum", 1, 2, None, delayed_retry="all")
    assert not plan(facts).changes.order
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", [b"0", b"1"], delayed)
        assert [one.body for one in look(address, "dlq", facts).seen] == [b"0"]
        _, left = held(connection, "dlq", 1)
        assert [one.body for one in left] == [b"1"]


def died_by_limit(address: Address, queue_type: str) -> None:
    """Put three letters into `dlq` that were delivered 21 times in vain."""
    with connect(address, "Warren tests") as connection:
        source = (
            (b"x-queue-type", text("quorum")),
            (b"x-dead-letter-exchange", text("")),
            (b"x-dead-letter-routing-key", text("dlq")),
        )
        connection.channel().declare(b"dlq", ((b"x-queue-type", text(queue_type)),))
        fill(connection, "source", [b"0", b"1", b"2"], source)
        for _ in range(21):
            channel, letters = held(connection, "source", 3)
            assert len(letters) == 3
            channel.close()
        end = time.monotonic() + 10
        while connection.channel().count(b"dlq")[0] < 3 and time.monotonic() < end:
            time.sleep(0.1)
