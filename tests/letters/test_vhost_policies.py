"""Which policy a queue has, while the management API may still tell an old one."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any

import pytest

from brokers.messages import look, queue_lock
from brokers.messages.look_plan import Guard, Method
from brokers.messages.models import InboxLetter
from brokers.messages.vhost_policies import VhostPolicies
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.structs import Policy, Queue
from brokers.registry.details import QueueDetail
from tests.letters.test_look import known
from tests.letters.test_looks_real import died_by_limit
from tests.support.brokers import TestBroker
from tests.support.letters import watched
from tests.support.looking import address_of, fill, held, text


def policy(name: str, priority: int = 0, pattern: str = "^dlq", **definition: Any) -> Policy:
    keys = {key.replace("_", "-"): value for key, value in definition.items()}
    return Policy(vhost="/", name=name, pattern=pattern, priority=priority, definition=keys)


def in_force(told: str | None, *policies: Policy, operator: tuple[Policy, ...] = ()) -> Queue:
    return VhostPolicies(policies, operator).applied(Queue(vhost="/", name="dlq", type="quorum", policy=told))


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
def test_the_policy_of_a_queue_is_the_one_that_matches_now(told: str, policies: list[Policy], name: str | None) -> None:
    assert in_force(told, *policies).policy == name


def test_a_policy_and_an_operator_policy_are_merged() -> None:
    operator = (policy("op", delivery_limit=3),)
    found = in_force(None, policy("mine", delivery_limit=9, max_length=5), operator=operator)
    assert found.effective == {"delivery-limit": 3, "max-length": 5}
    assert found.operator_policy == "op"


def _wait_until_told(broker: TestBroker, vhost: str, limit: int) -> None:
    """Wait until the management API tells a delivery limit by policy."""
    end = time.monotonic() + 30
    while (broker.api("GET", f"queues/{vhost}/dlq").get("effective_policy_definition") or {}) != {
        "delivery-limit": limit
    }:
        assert time.monotonic() < end
        time.sleep(0.1)


@pytest.mark.django_db(transaction=True)
def test_a_look_believes_no_limit_that_warren_had_raised(broker: TestBroker, vhost: str) -> None:
    if broker.release < (4, 3):
        pytest.skip("letters arrive over the limit from 4.3 on")
    died_by_limit(address_of(broker, vhost), "quorum")
    here = watched(broker)
    known(here, vhost, "source")
    known(here, vhost, "dlq", QueueDetail(type="quorum", dead_letters_of=("source",), dead_letter_sources=1))
    with queue_lock.lock(here, vhost, "dlq") as hold:
        hold.protect(Guard.RAISED_LIMIT, None)
        _wait_until_told(broker, vhost, 1_000_000)
    with pytest.raises(look.LookRefusedError) as refused:
        look.look(here, vhost, "dlq", 10)
    assert refused.value.plan.method is Method.TAKE
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        assert connection.channel().count(b"dlq")[0] == 3


@pytest.mark.django_db(transaction=True)
def test_a_look_loses_nothing_where_the_limit_was_lowered_a_moment_ago(broker: TestBroker, vhost: str) -> None:
    address = address_of(broker, vhost)
    limited = {"pattern": "^dlq$", "definition": {"delivery-limit": 9}}
    broker.api("PUT", f"policies/{vhost}/limit", limited)
    with connect(address, "Warren tests") as connection:
        fill(connection, "dlq", [b"0", b"1"], ((b"x-queue-type", text("quorum")),))
        for _ in range(3):
            held(connection, "dlq", 2)[0].close()
    _wait_until_told(broker, vhost, 9)
    broker.api("PUT", f"policies/{vhost}/limit", {**limited, "definition": {"delivery-limit": 2}})
    here = watched(broker)
    with suppress(look.LookRefusedError):
        look.look(here, vhost, "dlq", 2)
    with connect(address, "Warren tests") as connection:
        left = held(connection, "dlq", 2 - InboxLetter.objects.count())[1]
    assert [*InboxLetter.objects.values_list("body", flat=True), *(one.body for one in left)] == [b"0", b"1"]
