"""Letters that are put back push no others out of a queue that is full."""

from __future__ import annotations

from typing import Any

import pytest

from brokers.messages import inbox
from brokers.messages.models import InboxLetter
from brokers.messages.queue_limits import QueueFullError, limits_of, refusal
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.structs import Queue
from tests.support.brokers import TestBroker
from tests.support.cases import all_cases
from tests.support.letters import watched
from tests.support.looking import address_of, fill, text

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
def test_it_knows_where_a_queue_drops_letters(
    kind: str, arguments: dict[str, Any], policy: dict[str, Any], limits: dict[str, int]
) -> None:
    assert limits_of(Queue(type=kind, arguments=arguments, effective_policy_definition=policy)) == limits


def test_it_names_the_limit_that_letters_exceed() -> None:
    limits = {"max-length": 100, "max-length-bytes": 5000}
    more = {"max-length": 40, "max-length-bytes": 2000}
    assert refusal("dlq", limits, {"max-length": 60, "max-length-bytes": 3000}, more) == ""
    assert "at most 100 messages (max-length) and has 61 now" in refusal("dlq", limits, {"max-length": 61}, more)
    said = refusal("dlq", limits, {"max-length": 60, "max-length-bytes": 3001}, more)
    assert "at most 5,000 bytes (max-length-bytes) and has 3,001 now" in said
    # What the queue has is unknown.
    assert refusal("dlq", limits, {}, more).startswith("dlq holds at most 100 messages (max-length). ")


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize("limit", [(b"x-max-length", 50), (b"x-max-length-bytes", 600)])
def test_letters_go_back_as_long_as_there_is_room(
    broker: TestBroker, vhost: str, queue_type: str, limit: tuple[bytes, int]
) -> None:
    arguments: Table = ((b"x-queue-type", text(queue_type)), (limit[0], Field("I", limit[1])))
    here, everything = watched(broker), InboxLetter.objects.all()
    with connect(address_of(broker, vhost), "Warren tests") as connection:
        fill(connection, "dlq", [b"%010d" % number for number in range(50)], arguments)
        inbox.take(here, vhost, "dlq", 50, "ada")
        assert inbox.put_back(here, vhost, "dlq", everything) == 50
        assert connection.channel().count(b"dlq")[0] == 50
        inbox.take(here, vhost, "dlq", 30, "ada")
        fill(connection, "dlq", [b"%010d" % number for number in range(25)], arguments)
        with pytest.raises(QueueFullError, match=limit[0].decode()[2:]):
            inbox.put_back(here, vhost, "dlq", everything)
        assert connection.channel().count(b"dlq")[0] == 45
    assert inbox.letters_of(here, vhost, "dlq").count() == 30
