"""Tests that putting messages back never pushes other messages out of a full queue."""

from typing import Any

import pytest

from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.queues.free_space import describe_overflow, get_limits_that_drop_messages
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.management.structs import Queue
from dashboard.accounts.audit import ActionRefusedError
from tests.support.cases import all_cases
from tests.support.messages.archive import put_back
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, string_field
from tests.support.rabbitmq.brokers import TestBroker

FULL = {"x-max-length": 5}
REFUSES = {**FULL, "x-overflow": "reject-publish"}
DEAD_LETTERS = {**FULL, "x-overflow": "reject-publish-dlx"}


@all_cases(
    ("kind", "arguments", "policy", "limits"),
    [
        ("classic", {}, {}, {}),
        ("classic", FULL, {}, {"max-length": 5}),
        ("quorum", {}, {"max-length-bytes": 9, "max-length": 7}, {"max-length": 7, "max-length-bytes": 9}),
        ("classic", REFUSES, {}, {}),
        ("classic", REFUSES, {"overflow": "drop-head"}, {}),
        ("quorum", REFUSES, {"overflow": "drop-head"}, {"max-length": 5}),
        ("classic", DEAD_LETTERS, {}, {}),
        ("classic", DEAD_LETTERS, {"dead-letter-exchange": "dlx"}, {"max-length": 5}),
        ("quorum", DEAD_LETTERS, {}, {"max-length": 5}),
    ],
)
def test_finds_length_limits_that_drop_messages(
    kind: str, arguments: dict[str, Any], policy: dict[str, Any], limits: dict[str, int]
) -> None:
    assert (
        get_limits_that_drop_messages(Queue(type=kind, arguments=arguments, effective_policy_definition=policy))
        == limits
    )


def test_error_names_the_exceeded_limit() -> None:
    limits = {"max-length": 100, "max-length-bytes": 5000}
    more = {"max-length": 40, "max-length-bytes": 2000}
    assert describe_overflow("dlq", limits, {"max-length": 60, "max-length-bytes": 3000}, more) == ""
    assert "at most 100 messages (max-length) and has 61 now" in describe_overflow(
        "dlq", limits, {"max-length": 61}, more
    )
    said = describe_overflow("dlq", limits, {"max-length": 60, "max-length-bytes": 3001}, more)
    assert "at most 5,000 bytes (max-length-bytes) and has 3,001 now" in said
    # The queue's current size is unknown.
    assert describe_overflow("dlq", limits, {}, more).startswith("dlq holds at most 100 messages (max-length). ")


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize("limit", [(b"x-max-length", 50), (b"x-max-length-bytes", 600)])
def test_messages_stay_archived_if_the_queue_is_full(
    broker: TestBroker, vhost: str, queue_type: str, limit: tuple[bytes, int]
) -> None:
    arguments: Table = ((b"x-queue-type", string_field(queue_type)), (limit[0], Field("I", limit[1])))
    here, everything = register_test_broker(broker), ArchivedMessage.objects.all()
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"%010d" % number for number in range(50)], arguments)
        archiving.archive_messages(here, vhost, "dlq", 50, "ada")
        assert put_back(here, vhost, "dlq", everything) == 50
        assert connection.channel().fetch_queue_counts(b"dlq")[0] == 50
        archiving.archive_messages(here, vhost, "dlq", 30, "ada")
        declare_and_fill(connection, "dlq", [b"%010d" % number for number in range(25)], arguments)
        with pytest.raises(ActionRefusedError, match=limit[0].decode()[2:]):
            put_back(here, vhost, "dlq", everything)
        assert connection.channel().fetch_queue_counts(b"dlq")[0] == 45
    assert archiving.get_archived_messages(here, vhost, "dlq").count() == 30
