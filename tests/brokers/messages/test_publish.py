"""Tests that publishing preserves every byte and reports an outcome for each message."""

import json
import os
from collections.abc import Iterator

import pika
import pytest

from brokers.messages.reading.peek import peeking
from brokers.messages.sending.publishing.property_checks import PublishRules, check_properties
from brokers.messages.sending.publishing.publisher import PublishOutcome, PublishStatus, publish_messages
from brokers.rabbitmq.amqp.fields import Decimal, Field, Table
from brokers.rabbitmq.amqp.properties import Properties, decode_properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json, message_to_json
from brokers.rabbitmq.errors import NotFoundError
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = pytest.mark.gate

MIB = 1 << 20
QUEUE, EXCHANGE, KEY = "größe ж.dlq", "straße ж", "клю́ч/ä"


def text(value: str) -> Field:
    return Field("S", value.encode())


# Sorted by name, as brokers have them from 4.0 on.
HEADERS: Table = (
    (b"array", Field("A", (Field("I", 1), text("x"), Field("A", ())))),
    (b"bytes", Field("x", b"\xff\x00")),
    (b"decimal", Field("D", Decimal(2, 120))),
    (b"double", Field("d", -0.0)),
    (b"float", Field("f", 1.5)),
    (b"int16", Field("s", -2)),
    (b"int32", Field("I", -(2**31))),
    (b"int64", Field("l", 2**63 - 1)),
    (b"int8", Field("b", -1)),
    (b"latin", Field("S", b"gr\xf6\xdfe")),
    (b"table", Field("F", ((b"a", text("größe")), (b"z", Field("V", None))))),
    (b"time", Field("T", 1_700_000_000)),
    (b"true", Field("t", True)),
    (b"uint16", Field("u", 65535)),
    (b"uint32", Field("i", 2**32 - 1)),
    (b"uint8", Field("B", 255)),
    ("zürich".encode(), text("")),
)
# Uses the default priority, because quorum queues deliver by priority on 4.3.
ALL = Properties(
    b"text/plain", b"utf-8", HEADERS, 2, 4, "größe".encode(), b"answers", b"86400000", b"m-1", 1_700_000_000, b"order",
    None, b"till", b"one",
)  # fmt: skip


@pytest.fixture
def channel(broker: TestBroker, vhost: str) -> Iterator[pika.adapters.blocking_connection.BlockingChannel]:
    with broker.connect(vhost) as connection:
        yield connection.channel()


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_exporting_and_importing_preserves_every_byte(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel, queue_type: str
) -> None:
    channel.exchange_declare(EXCHANGE, "direct", durable=True)
    arguments = {"x-queue-type": queue_type}
    if broker.release >= (4, 0) and queue_type == "quorum":
        arguments["x-delivery-limit"] = -1
    channel.queue_declare(QUEUE, durable=True, arguments=arguments)
    channel.queue_bind(QUEUE, EXCHANGE, KEY)
    here, exchange, key = register_test_broker(broker), EXCHANGE.encode(), KEY.encode()
    bodies = [b"", b"a", "größe".encode(), b"\xff\x00\xfe", os.urandom(100_000), b"\x00" * (16 * MIB)]
    sent = [RawMessage(exchange, key, encode_properties(ALL), body) for body in bodies]
    sent.append(RawMessage(exchange, key, encode_properties(Properties(delivery_mode=2)), b"no id"))
    sent.append(RawMessage(exchange, key, b"\0\0", b"nothing"))
    assert {one.fate for one in publish_messages(here, vhost, EXCHANGE, sent)} == {PublishStatus.ROUTED}
    for _ in range(2):
        found = peeking.peek_queue(here, vhost, QUEUE, 100)
        messages = [one.raw for one in found.messages]
        assert messages == sent
        lines = [json.dumps(message_to_json(one)) for one in messages]
        channel.queue_purge(QUEUE)
        assert all(
            one.fate is PublishStatus.ROUTED
            for one in publish_messages(here, vhost, EXCHANGE, (message_from_json(json.loads(one)) for one in lines))
        )


@pytest.mark.django_db(transaction=True)
def test_outcome_of_each_message_is_reported(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel
) -> None:
    channel.exchange_declare("by-header", "headers", durable=True)
    channel.queue_declare("full", arguments={"x-max-length": 2, "x-overflow": "reject-publish"})
    channel.queue_bind("full", "by-header", "", {"x-match": "all", "to": "full"})
    here = register_test_broker(broker)

    def build_message(headers: Table = (), **more: object) -> RawMessage:
        return RawMessage(b"", b"key", encode_properties(Properties(headers=headers, **more)), b"same")

    to_full, nowhere = build_message(((b"to", text("full")),)), build_message(((b"to", text("nobody")),))
    far_too_large = RawMessage(b"", b"key", b"\0\0", bytes((16 if broker.release >= (4, 0) else 128) * MIB + 1))
    messages = [
        to_full,
        nowhere,
        build_message(((b"CC", text("not an array")),)),
        far_too_large,
        build_message(expiration=b"soon"),
        build_message(expiration=b"315360000001"),
        build_message(((b"large", text("x" * 140_000)),)),
        to_full,
        to_full,
        nowhere,
    ]
    told = list(publish_messages(here, vhost, "by-header", messages))
    assert [one.number for one in told] == list(range(1, 11))
    routed, lost, refused = PublishStatus.ROUTED, PublishStatus.UNROUTABLE, PublishStatus.REFUSED
    assert [one.fate for one in told] == [routed, lost, *[refused] * 5, routed, refused, lost]
    assert all(one.reason for one in told if one.fate is not routed)
    assert f"at most {16 if broker.release >= (4, 0) else 128} MiB" in told[3].reason
    assert [one.by_broker for one in told] == [False] * 10
    assert channel.queue_declare("full", passive=True).method.message_count == 2


@pytest.mark.django_db(transaction=True)
def test_large_batch_keeps_order_and_reports_every_outcome(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel
) -> None:
    channel.queue_declare("many", durable=True)
    messages = (RawMessage(b"", b"other", b"\0\0", b"%d" % number) for number in range(5000))
    told = list(publish_messages(register_test_broker(broker), vhost, "", messages, key="many"))
    assert told == [PublishOutcome(number, PublishStatus.ROUTED) for number in range(1, 5001)]
    got = [body for _, (_, _, body) in zip(range(5000), channel.consume("many", auto_ack=True), strict=False)]
    assert got == [b"%d" % number for number in range(5000)]


@pytest.mark.django_db(transaction=True)
def test_refused_message_does_not_affect_the_others(broker: TestBroker, vhost: str) -> None:
    user, password = broker.make_monitoring_user()
    try:
        row = {"configure": "", "write": "events|amq.default", "read": ".*"}
        broker.api("PUT", f"permissions/{vhost}/{user}", row)
        broker.api("PUT", f"exchanges/{vhost}/events", {"type": "topic"})
        broker.api("PUT", f"topic-permissions/{vhost}/{user}", {"exchange": "events", "write": "^open", "read": ".*"})
        here = register_test_broker(TestBroker(**{**vars(broker), "username": user, "password": password}))
        keys = [b"open.a", b"closed", b"open.b"]
        told = list(publish_messages(here, vhost, "events", [RawMessage(b"", key, b"\0\0", b"") for key in keys]))
        # Once many are sent at a time, it is not clear which one the broker refused.
        keys = [b"open"] * 50 + [b"closed"] + [b"open"] * 5
        many = list(publish_messages(here, vhost, "events", [RawMessage(b"", key, b"\0\0", b"") for key in keys]))
    finally:
        broker.delete_user(user)
    assert [one.fate for one in told] == [PublishStatus.UNROUTABLE, PublishStatus.REFUSED, PublishStatus.UNROUTABLE]
    # Depending on when the confirms come, it can be the only message in flight. Then the refusal is certain.
    assert many[50].fate in {PublishStatus.UNCONFIRMED, PublishStatus.REFUSED}
    assert many[50].reason.startswith("The message may have arrived: ") == (many[50].fate is PublishStatus.UNCONFIRMED)


@pytest.mark.django_db(transaction=True)
def test_missing_exchange_is_reported_before_publishing(broker: TestBroker, vhost: str) -> None:
    with pytest.raises(NotFoundError, match="There is no exchange “gone”"):
        next(publish_messages(register_test_broker(broker), vhost, "gone", [RawMessage(b"", b"", b"\0\0", b"")]))


def test_death_headers_are_moved_to_a_warren_header() -> None:
    death = Field("A", (Field("F", ((b"queue", text("work")),)),))
    headers = (
        (b"x-death", death),
        (b"CC", Field("A", ())),
        (b"x-first-death-queue", text("work")),
        (b"mine", text("1")),
    )
    made = check_properties(
        RawMessage(b"", b"", encode_properties(Properties(headers=headers, user_id=b"bob")), b""),
        PublishRules("4.3.6", "ada"),
    )
    found = decode_properties(made.properties)
    assert dict(found.headers or ()) == {
        b"mine": text("1"),
        b"x-warren-deaths": death,
        b"x-warren-user-id": text("bob"),
    }
    assert found.user_id is None
    assert (
        decode_properties(
            check_properties(
                RawMessage(b"", b"", encode_properties(Properties(user_id=b"ada"))), PublishRules("", "ada")
            ).properties
        ).user_id
        == b"ada"
    )
