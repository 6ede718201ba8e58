"""Tests that messages pass through real brokers byte for byte and that their origin can be read."""

import itertools
import time

import pytest

from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Decimal, Field, Table, decode_table, encode_table
from brokers.rabbitmq.amqp.properties import (
    Properties,
    decode_headers,
    decode_properties,
    edit_properties,
    encode_properties,
)
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json, message_to_json
from brokers.rabbitmq.dead_letters.deaths import DEATH_HEADERS, find_message_origin, parse_deaths
from tests.support.messages.peeks import build_amqp_address, string_field
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

# Every type, sorted by name: brokers sort headers, from 4.0 on always and before when a message dies.
HEADERS: Table = (
    (b"a-array", Field("A", (Field("I", 1), string_field("x"), Field("A", ())))),
    (b"b-bytes", Field("x", b"\xff\x00")),
    (b"c-bool", Field("t", True)),
    (b"d-decimal", Field("D", Decimal(2, 120))),
    (b"e-double", Field("d", -0.0)),
    (b"f-float", Field("f", 1.5)),
    (b"g-int8", Field("b", -1)),
    (b"h-uint8", Field("B", 255)),
    (b"i-int16", Field("s", -2)),
    (b"j-uint16", Field("u", 65535)),
    (b"k-int32", Field("I", -(2**31))),
    (b"l-uint32", Field("i", 2**32 - 1)),
    (b"m-int64", Field("l", 2**63 - 1)),
    (b"n-latin", Field("S", b"gr\xf6\xdfe")),
    (b"o-table", Field("F", ((b"z", Field("V", None)), (b"a", string_field("größe"))))),
    (b"p-time", Field("T", 1_700_000_000)),
    (b"q-void", Field("V", None)),
    ("zürich".encode(), string_field("")),
)


@pytest.fixture
def address(broker: TestBroker, vhost: str) -> Address:
    return build_amqp_address(broker, vhost)


def build_properties(broker: TestBroker) -> Properties:
    return Properties(
        content_type=b"text/plain",
        content_encoding=b"utf-8",
        headers=HEADERS,
        delivery_mode=2,
        priority=3,
        correlation_id="größe".encode(),
        reply_to=b"answers",
        message_id=b"m-1",
        timestamp=1_700_000_000,
        type=b"order",
        user_id=broker.username.encode(),
        app_id=b"till",
        cluster_id=b"one",
    )


def publish_and_receive(connection: Connection, queue: bytes, properties: bytes, body: bytes) -> Delivery:
    """Publish to a queue, and return what arrives in `dlq`."""
    channel = connection.channel()
    channel.publish(b"", queue, properties, body)
    return wait_for_message(channel, b"dlq")


def wait_for_message(channel: Channel, queue: bytes) -> Delivery:
    end = time.monotonic() + scale_timeout(10)
    while time.monotonic() < end:
        found = channel.get(queue)
        if found is not None:
            return found
        time.sleep(0.05)
    raise AssertionError(f"no message came to {queue!r}")


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_headers_and_properties_come_back_byte_for_byte(broker: TestBroker, address: Address, queue_type: str) -> None:
    sent = encode_properties(build_properties(broker))
    body = bytes(range(256)) * 1000
    with connect(address, "Warren tests") as connection:
        connection.channel().declare_queue(b"dlq", ((b"x-queue-type", string_field(queue_type)),))
        found = publish_and_receive(connection, b"dlq", sent, body)
    # A quorum queue of 3.10 adds a delivery count of 0.
    assert edit_properties(found.properties, drop_headers=DEATH_HEADERS) == sent
    assert found.body == body
    message = RawMessage(found.exchange, found.routing_key, found.properties, found.body)
    assert message_from_json(message_to_json(message)) == message


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_dead_lettering_changes_only_the_death_headers(broker: TestBroker, address: Address, queue_type: str) -> None:
    sent = encode_properties(build_properties(broker))
    source = (
        (b"x-queue-type", string_field(queue_type)),
        (b"x-message-ttl", Field("I", 0)),
        (b"x-dead-letter-exchange", string_field("")),
        (b"x-dead-letter-routing-key", string_field("dlq")),
    )
    with connect(address, "Warren tests") as connection:
        channel = connection.channel()
        channel.declare_queue(b"dlq", ((b"x-queue-type", string_field(queue_type)),))
        channel.declare_queue(b"source", source)
        found = publish_and_receive(connection, b"source", sent, b"x")
    assert edit_properties(found.properties, drop_headers=DEATH_HEADERS) == sent
    origin = find_message_origin(decode_headers(found.properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key, origin.queue, origin.reason) == (b"", b"source", "source", "expired")


def test_origin_is_found_after_repeated_dead_lettering(address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        channel = connection.channel()
        channel.declare_queue(b"dlq")
        names = ["c0", "c1", "c2", "c3", "dlq"]
        for here, there in itertools.pairwise(names):
            arguments = (
                (b"x-message-ttl", Field("I", 1100)),  # so that each dies in a second of its own
                (b"x-dead-letter-exchange", string_field("")),
                (b"x-dead-letter-routing-key", string_field(there)),
            )
            channel.declare_queue(here.encode(), arguments)
        expiring = encode_properties(Properties(expiration=b"5"))
        found = publish_and_receive(connection, b"c0", expiring, b"x")
    headers = decode_headers(found.properties)
    assert [one.queue for one in parse_deaths(headers)] == names[:4]
    assert parse_deaths(headers)[0].expiration == "5"
    origin = find_message_origin(headers)
    assert origin is not None
    assert (origin.queue, origin.routing_key, origin.certain) == ("c0", b"c0", True)


def test_header_table_survives_the_broker_unchanged(address: Address) -> None:
    with connect(address, "Warren tests") as connection:
        connection.channel().declare_queue(b"dlq")
        found = publish_and_receive(connection, b"dlq", encode_properties(Properties(headers=HEADERS)), b"")
    assert decode_properties(found.properties).headers == decode_table(encode_table(HEADERS))
