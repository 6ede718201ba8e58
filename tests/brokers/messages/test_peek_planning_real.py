"""Tests that real brokers behave as the peek plan predicts and lose no messages."""

from dataclasses import replace

import pytest

from brokers.messages.reading.delivery_limit.safety_net import build_temporary_policy
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import (
    CrashProtection,
    DeadLetterSourceQueue,
    PeekMethod,
    QueueProperties,
    build_peek_plan,
    compute_delivery_limit,
)
from brokers.messages.reading.read_decision import plan_peek
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.dead_letters.deaths import find_message_origin, get_delivery_count
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.peeks import (
    build_amqp_address,
    declare_and_fill,
    peek_with_plan,
    receive_unacked,
    string_field,
)
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

pytestmark = pytest.mark.gate

PEEKS = 25
QUEUES = {
    "classic": ("classic", None),
    "quorum by default": ("quorum", None),
    "quorum with a limit of 3": ("quorum", 3),
    "quorum without a limit": ("quorum", -1),
}
BODIES = [b"%d" % number for number in range(30)]


@pytest.fixture
def address(broker: TestBroker, vhost: str) -> Address:
    return build_amqp_address(broker, vhost)


@pytest.mark.parametrize(("queue_type", "limit"), QUEUES.values(), ids=QUEUES)
def test_peeking_at_a_real_broker_has_the_predicted_effects(
    broker: TestBroker, address: Address, queue_type: str, limit: int | None
) -> None:
    arguments: Table = ((b"x-queue-type", string_field(queue_type)),)
    if limit is not None and (limit > 0 or broker.release >= (4, 0)):
        arguments += ((b"x-delivery-limit", Field("I", limit)),)
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES, arguments)
    told = {name.decode(): one.value for name, one in arguments}
    in_effect = compute_delivery_limit(broker.version, told, {}) if queue_type == "quorum" else None
    facts = QueueProperties(broker.version, queue_type, 20, len(BODIES), in_effect, sources=())
    archived: list[bytes] = []
    for number in range(PEEKS):
        found = peek_with_plan(address, "dlq", facts)
        if found.archived:
            archived += [one.body for one in found.archived]
            break
        assert found.plan.method is PeekMethod.RETURN
        assert [one.body for one in found.seen] == BODIES[:20]
        if queue_type == "quorum":
            counts = {get_delivery_count(decode_headers(one.properties)) or 0 for one in found.seen}
            assert counts == {number * found.plan.changes.delivery_count}
        assert {one.redelivered for one in found.seen} == {number > 0}
    counted = queue_type == "quorum" and broker.release < (4, 3) and in_effect is not None
    assert number == (in_effect if counted else PEEKS - 1)  # N requeues, then the next peek archives the messages.
    with connect(address, "Warren tests") as connection:
        _, left = receive_unacked(connection, "dlq", len(BODIES) - len(archived))
        assert archived + [one.body for one in left] == BODIES


def test_raising_the_delivery_limit_makes_peeking_safe(broker: TestBroker, vhost: str, address: Address) -> None:
    if broker.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")
    dead_letter_by_delivery_limit(address, "quorum")
    facts = QueueProperties(broker.version, "quorum", 3, 3, 20, sources=(DeadLetterSourceQueue("quorum", 20),))
    assert build_peek_plan(facts).method is PeekMethod.ARCHIVE
    facts = QueueProperties(
        broker.version,
        "quorum",
        3,
        3,
        20,
        sources=(DeadLetterSourceQueue("quorum", 20),),
        may_write_policies=True,
        may_raise_limit=True,
    )
    assert build_peek_plan(facts).guard is CrashProtection.RAISED_LIMIT
    for _ in range(3):
        broker.api("PUT", f"policies/{vhost}/look", build_temporary_policy(CrashProtection.RAISED_LIMIT, "dlq", None))
        found = peek_with_plan(address, "dlq", facts)
        broker.api("DELETE", f"policies/{vhost}/look")
        assert [one.body for one in found.seen] == [b"0", b"1", b"2"]
        assert {get_delivery_count(decode_headers(one.properties)) for one in found.seen} == {21}


def test_killing_the_reader_loses_no_messages(broker: TestBroker, vhost: str, address: Address) -> None:
    name = "dlq (ä.b+c)"  # the pattern has to match this name alone
    with connect(address, "Warren tests") as connection:
        limited = ((b"x-queue-type", string_field("quorum")), (b"x-delivery-limit", Field("I", 1)))
        declare_and_fill(connection, name, [b"0", b"1"], limited)
        connection.channel().declare_queue(b"safety")
        channel, _ = receive_unacked(connection, name, 2)
        channel.close()
        broker.api(
            "PUT", f"policies/{vhost}/look", build_temporary_policy(CrashProtection.SAFETY_QUEUE, name, None, "safety")
        )
        killed = connect(address, "Warren tests: killed")
        _, messages = receive_unacked(killed, name, 2)
        assert {get_delivery_count(decode_headers(one.properties)) for one in messages} == {1}
        killed.abort()
        _, saved = receive_unacked(connection, "safety", 2)
        assert [one.body for one in saved] == [b"0", b"1"]
        origin = find_message_origin(decode_headers(saved[0].properties))
        assert origin is not None
        assert (origin.queue, origin.routing_key, origin.reason) == (name, name.encode(), "delivery_limit")


def test_delayed_retry_postpones_requeued_messages(broker: TestBroker, address: Address) -> None:
    if broker.release < (4, 3):
        pytest.skip("Quorum queues delay requeued messages only on 4.3 and later.")
    delayed = (
        (b"x-queue-type", string_field("quorum")),
        (b"x-delayed-retry-type", string_field("all")),
        (b"x-delayed-retry-min", Field("I", 60_000)),
        (b"x-delayed-retry-max", Field("I", 60_000)),
    )
    facts = QueueProperties(broker.version, "quorum", 1, 2, None, delayed_retry="all")
    assert not build_peek_plan(facts).changes.order
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"0", b"1"], delayed)
        assert [one.body for one in peek_with_plan(address, "dlq", facts).seen] == [b"0"]
        _, left = receive_unacked(connection, "dlq", 1)
        assert [one.body for one in left] == [b"1"]


def dead_letter_by_delivery_limit(address: Address, queue_type: str) -> None:
    """Put three messages into `dlq` by failing to deliver each of them 21 times."""
    with connect(address, "Warren tests") as connection:
        source = (
            (b"x-queue-type", string_field("quorum")),
            (b"x-dead-letter-exchange", string_field("")),
            (b"x-dead-letter-routing-key", string_field("dlq")),
        )
        connection.channel().declare_queue(b"dlq", ((b"x-queue-type", string_field(queue_type)),))
        declare_and_fill(connection, "source", [b"0", b"1", b"2"], source)
        for _ in range(21):
            channel, messages = receive_unacked(connection, "source", 3)
            assert len(messages) == 3
            channel.close()
        wait_until(lambda: connection.channel().fetch_queue_counts(b"dlq")[0] >= 3, 10, "the messages are back")


@pytest.mark.django_db
def test_safety_queue_may_replace_a_catch_all_route_only_if_it_is_unused(any_broker, vhost, amqp):
    policy = {"pattern": ".*", "apply-to": "queues", "definition": {"dead-letter-exchange": "amq.fanout"}}
    any_broker.api("PUT", f"policies/{vhost}/all", policy)
    row = register_test_broker(any_broker)
    channel = amqp.channel()
    cases = {
        "orders_error": ({}, True),
        "orders.delay": ({}, False),
        "full_error": ({"x-max-length": 0}, False),
        "refusing_error": ({"x-max-length": 0, "x-overflow": "reject-publish"}, True),
    }
    for name, (arguments, _) in cases.items():
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum", **arguments})
    for name, (_, expected) in cases.items():
        found = fetch_queue_info(row, vhost, name, 1).facts
        assert replace(found, sources=()).may_redirect_dead_letters is expected, name


@pytest.mark.django_db(transaction=True)
def test_new_quorum_queue_can_be_peeked_before_it_is_polled(broker, vhost, amqp):
    row = register_test_broker(broker)
    channel = amqp.channel()
    channel.confirm_delivery()
    for name in ("orders", "failed"):
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
        channel.basic_publish("", name, b"hello")
    route = {"dead-letter-exchange": "", "dead-letter-routing-key": "failed"}
    broker.api("PUT", f"policies/{vhost}/route", {"pattern": "^orders$", "definition": route})
    # On 4.3, a message can arrive in the dead-letter queue over its delivery limit.
    expected = PeekMethod.ARCHIVE if broker.release >= (4, 3) else PeekMethod.RETURN
    assert plan_peek(row, vhost, "failed", 5, allow_policy=False)[1].method is expected
    assert [message.raw.body for message in peek_queue(row, vhost, "orders", 5, allow_policy=False).messages] == [
        b"hello"
    ]
