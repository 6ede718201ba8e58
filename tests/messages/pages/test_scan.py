"""Tests for scans, which group a queue's messages by failure cause and requeue them all."""

from types import SimpleNamespace

import pytest

from brokers.messages.content.reading import ContentReader
from brokers.messages.reading.peek import filtering as scanning
from brokers.messages.reading.peek.filtering import (
    MOST_GROUPS,
    PeekFilter,
    group_peeked_messages,
    peek_and_group_messages,
)
from brokers.messages.reading.peek.peeking import peek_queue
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport
from brokers.messages.reading.queues.planning import QueueProperties, build_peek_plan
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from tests.support.messages.dead_letters import register_test_broker
from tests.support.messages.groups import compute_group
from tests.support.messages.peeks import build_amqp_address, declare_and_fill
from tests.support.rabbitmq.brokers import TestBroker


def build_rejected_properties(error: str, time_s: int = 1_790_000_000, queue: str = "orders") -> bytes:
    """Return the encoded properties of a message that was rejected with an error."""
    death: Table = (
        (b"queue", Field("S", queue.encode())),
        (b"reason", Field("S", b"rejected")),
        (b"count", Field("l", 1)),
        (b"time", Field("T", time_s)),
        (b"exchange", Field("S", b"shop")),
        (b"routing-keys", Field("A", (Field("S", b"order.created"),))),
    )
    headers: Table = (
        (b"x-death", Field("A", (Field("F", death),))),
        (b"x-first-death-queue", Field("S", queue.encode())),
        (b"x-first-death-reason", Field("S", b"rejected")),
        (b"x-exception-message", Field("S", error.encode())),
    )
    return encode_properties(Properties(headers=headers, delivery_mode=2))


def group_messages(*properties: bytes):
    messages = [PeekedMessage(at, RawMessage(b"", b"", one, b"{}")) for at, one in enumerate(properties, 1)]
    return group_peeked_messages(SimpleNamespace(messages=messages), PeekFilter(), ContentReader())


def test_messages_with_the_same_cause_form_one_group() -> None:
    timeouts = [build_rejected_properties(f"Timeout: no answer for order {at}", 1000 + at) for at in range(30)]
    found = group_messages(*timeouts, build_rejected_properties("CardRefused: the card is not valid", 1100))
    assert [(one.count, one.sample) for one in found.groups] == [(30, 1), (1, 31)]


def test_number_of_groups_is_limited() -> None:
    found = group_messages(*(build_rejected_properties("Gone", queue=f"queue-{at}") for at in range(MOST_GROUPS + 7)))
    assert (len(found.groups), found.matching) == (MOST_GROUPS, MOST_GROUPS + 7)


@pytest.mark.django_db
def test_pagination_covers_every_message_regardless_of_size(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scanning, "_KEPT_BYTES", 10)
    sizes = [1, 4, 30, 1, 1, 9, 2, 12, 11, 0]
    messages = [PeekedMessage(place, RawMessage(b"", b"\0\0", b"x" * size)) for place, size in enumerate(sizes, 1)]
    facts = QueueProperties("4.0.5", "classic", 10)
    peeked = PeekReport(facts, build_peek_plan(facts), messages)
    shown: list[int] = []
    while page := group_peeked_messages(peeked, PeekFilter(skip=len(shown), keep=4), ContentReader()).messages:
        shown += [one.position for one in page]
    assert shown == list(range(1, 11))


@pytest.mark.django_db(transaction=True)
def test_scan_leaves_messages_in_the_queue(broker: TestBroker, vhost: str) -> None:
    bodies = [b"%d" % number for number in range(300)]
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(
            connection, "dlq", bodies, properties=build_rejected_properties("ProviderTimeout: no answer in 10 s")
        )
    here = register_test_broker(broker)
    found = peek_and_group_messages(here, vhost, "dlq", 1000, which=PeekFilter(keep=20))
    (group,) = found.groups
    assert (group.count, found.peek.count, len(found.messages)) == (300, 300, 20)
    assert [one.raw.body for one in peek_queue(here, vhost, "dlq", 1000).messages] == bodies
    assert group.group.key == compute_group((first := _delivery(found.messages[0])).properties, first.body).key
    # Filter by text and request the second page.
    found = peek_and_group_messages(here, vhost, "dlq", 1000, which=PeekFilter("29", skip=3, keep=5))
    assert (found.peek.count, found.matching, found.groups[0].count) == (300, 13, 13)
    assert [one.position for one in found.messages] == [291, 292, 293, 294, 295]


def _delivery(found: PeekedMessage) -> Delivery:
    message = found.raw
    return Delivery(1, False, message.exchange, message.routing_key, message.properties, message.body)
