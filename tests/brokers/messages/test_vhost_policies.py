"""Tests for finding a queue's effective policy while the management API still reports an old one."""

from contextlib import suppress
from typing import Any

import pytest

from brokers.messages.models import ArchivedMessage
from brokers.messages.reading import queue_lock
from brokers.messages.reading.peek import peeking
from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.messages.reading.queues.planning import CrashProtection, PeekMethod
from brokers.messages.reading.read_decision import PeekRefusedError
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.details import QueueDetail
from tests.brokers.messages.test_peek_planning_real import dead_letter_by_delivery_limit
from tests.brokers.messages.test_peeking import register_queue
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, receive_unacked, string_field
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until


def policy(name: str, priority: int = 0, pattern: str = "^dlq", **definition: Any) -> Policy:
    keys = {key.replace("_", "-"): value for key, value in definition.items()}
    return Policy(vhost="/", name=name, pattern=pattern, priority=priority, definition=keys)


def apply_policies(told: str | None, *policies: Policy, operator: tuple[Policy, ...] = ()) -> Queue:
    return VhostPolicies(policies, operator).apply_to_queue(Queue(vhost="/", name="dlq", type="quorum", policy=told))


@pytest.mark.parametrize(
    ("told", "policies", "name"),
    [
        ("gone", [policy("low"), policy("high", 5)], "high"),
        ("low", [policy("low"), policy("high", 5)], "high"),
        ("b", [policy("a"), policy("b")], "b"),  # only the broker knows which of two
        ("other", [policy("other", pattern="^orders"), policy("mine")], "mine"),
        ("odd", [policy("odd", pattern=r"^\x{64}")], "odd"),
        ("gone", [], None),
    ],
)
def test_effective_policy_is_computed_from_current_policies(
    told: str, policies: list[Policy], name: str | None
) -> None:
    assert apply_policies(told, *policies).policy == name


def test_a_policy_and_an_operator_policy_are_merged() -> None:
    operator = (policy("op", delivery_limit=3),)
    found = apply_policies(None, policy("mine", delivery_limit=9, max_length=5), operator=operator)
    assert found.effective_policy == {"delivery-limit": 3, "max-length": 5}
    assert found.operator_policy == "op"


def _wait_for_reported_limit(broker: TestBroker, vhost: str, limit: int) -> None:
    """Wait until the management API reports the given delivery limit from a policy."""
    wait_until(
        lambda: (
            broker.api("GET", f"queues/{vhost}/dlq").get("effective_policy_definition") == {"delivery-limit": limit}
        ),
        30,
        "the policy applies",
    )


@pytest.mark.django_db(transaction=True)
def test_peek_ignores_an_outdated_delivery_limit(broker: TestBroker, vhost: str) -> None:
    if broker.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")
    dead_letter_by_delivery_limit(build_amqp_address(broker, vhost), "quorum")
    here = register_test_broker(broker)
    register_queue(here, vhost, "source")
    register_queue(here, vhost, "dlq", QueueDetail(type="quorum", dead_letters_of=("source",), dead_letter_sources=1))
    with queue_lock.lock_queue(here, vhost, "dlq") as hold:
        hold.create_temporary_policy(CrashProtection.RAISED_LIMIT, fetch_queue_info(here, vhost, "dlq", 1))
        _wait_for_reported_limit(broker, vhost, 1_000_000)
    with pytest.raises(PeekRefusedError) as refused:
        peeking.peek_queue(here, vhost, "dlq", 10, allow_policy=False)
    assert refused.value.plan.method is PeekMethod.ARCHIVE
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        assert connection.channel().fetch_queue_counts(b"dlq")[0] == 3


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_peek_loses_nothing_right_after_limit_is_lowered(broker: TestBroker, vhost: str) -> None:
    address = build_amqp_address(broker, vhost)
    limited = {"pattern": "^dlq$", "definition": {"delivery-limit": 9}}
    broker.api("PUT", f"policies/{vhost}/limit", limited)
    with connect(address, "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"0", b"1"], ((b"x-queue-type", string_field("quorum")),))
        for _ in range(3):
            receive_unacked(connection, "dlq", 2)[0].close()
    _wait_for_reported_limit(broker, vhost, 9)
    broker.api("PUT", f"policies/{vhost}/limit", {**limited, "definition": {"delivery-limit": 2}})
    here = register_test_broker(broker)
    with suppress(PeekRefusedError):
        peeking.peek_queue(here, vhost, "dlq", 2, allow_policy=False)
    with connect(address, "Warren tests") as connection:
        left = receive_unacked(connection, "dlq", 2 - ArchivedMessage.objects.count())[1]
    assert [*map(read_body, ArchivedMessage.objects.all()), *(one.body for one in left)] == [b"0", b"1"]
