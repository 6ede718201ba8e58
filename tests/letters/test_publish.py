"""Messages that are published: byte for byte as they were read, and each with its fate."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator

import pika
import pytest

from brokers.messages import look
from brokers.messages.publish import Fate, PublishOutcome, publish
from brokers.messages.publish_checks import Rules, check_properties
from brokers.rabbitmq.amqp.fields import Decimal, Field, Table
from brokers.rabbitmq.amqp.letter import Letter, from_json, to_json
from brokers.rabbitmq.amqp.properties import Properties, decode, encode
from brokers.rabbitmq.errors import NotFoundError
from tests.support.brokers import TestBroker
from tests.support.letters import watched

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
# The priority of messages that have none: 4.3 delivers by priority from quorum queues.
ALL = Properties(
    b"text/plain", b"utf-8", HEADERS, 2, 4, "größe".encode(), b"answers", b"86400000", b"m-1", 1_700_000_000, b"order",
    None, b"till", b"one",
)  # fmt: skip


@pytest.fixture
def channel(broker: TestBroker, vhost: str) -> Iterator[pika.adapters.blocking_connection.BlockingChannel]:
    with broker.connect(vhost) as connection:
        yield connection.channel()


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_letters_survive_look_export_and_import_byte_for_byte(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel, queue_type: str
) -> None:
    channel.exchange_declare(EXCHANGE, "direct", durable=True)
    arguments = {"x-queue-type": queue_type}
    if broker.release >= (4, 0) and queue_type == "quorum":
        arguments["x-delivery-limit"] = -1
    channel.queue_declare(QUEUE, durable=True, arguments=arguments)
    channel.queue_bind(QUEUE, EXCHANGE, KEY)
    here, exchange, key = watched(broker), EXCHANGE.encode(), KEY.encode()
    bodies = [b"", b"a", "größe".encode(), b"\xff\x00\xfe", os.urandom(100_000), b"\x00" * (16 * MIB)]
    sent = [Letter(exchange, key, encode(ALL), body) for body in bodies]
    sent.append(Letter(exchange, key, encode(Properties(delivery_mode=2)), b"no id"))
    sent.append(Letter(exchange, key, b"\0\0", b"nothing"))
    assert {one.fate for one in publish(here, vhost, EXCHANGE, sent)} == {Fate.ROUTED}
    for _ in range(2):
        found = look.look(here, vhost, QUEUE, 100)
        letters = [one.letter for one in found.letters]
        assert letters == sent
        lines = [json.dumps(to_json(one)) for one in letters]
        channel.queue_purge(QUEUE)
        assert all(
            one.fate is Fate.ROUTED
            for one in publish(here, vhost, EXCHANGE, (from_json(json.loads(one)) for one in lines))
        )


@pytest.mark.django_db(transaction=True)
def test_each_message_is_told_as_routed_unroutable_or_refused(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel
) -> None:
    channel.exchange_declare("by-header", "headers", durable=True)
    channel.queue_declare("full", arguments={"x-max-length": 2, "x-overflow": "reject-publish"})
    channel.queue_bind("full", "by-header", "", {"x-match": "all", "to": "full"})
    here = watched(broker)

    def letter(headers: Table = (), **more: object) -> Letter:
        return Letter(b"", b"key", encode(Properties(headers=headers, **more)), b"same")

    to_full, nowhere = letter(((b"to", text("full")),)), letter(((b"to", text("nobody")),))
    far_too_large = Letter(b"", b"key", b"\0\0", bytes((16 if broker.release >= (4, 0) else 128) * MIB + 1))
    letters = [
        to_full,
        nowhere,
        letter(((b"CC", text("not an array")),)),
        far_too_large,
        letter(expiration=b"soon"),
        letter(expiration=b"315360000001"),
        letter(((b"large", text("x" * 140_000)),)),
        to_full,
        to_full,
        nowhere,
    ]
    told = list(publish(here, vhost, "by-header", letters))
    assert [one.number for one in told] == list(range(1, 11))
    routed, lost, refused = Fate.ROUTED, Fate.UNROUTABLE, Fate.REFUSED
    assert [one.fate for one in told] == [routed, lost, *[refused] * 5, routed, refused, lost]
    assert all(one.reason for one in told if one.fate is not routed)
    assert f"at most {16 if broker.release >= (4, 0) else 128} MiB" in told[3].reason
    assert [one.by_broker for one in told] == [False] * 10
    assert channel.queue_declare("full", passive=True).method.message_count == 2


@pytest.mark.django_db(transaction=True)
def test_many_messages_stay_in_order_and_are_all_told(
    broker: TestBroker, vhost: str, channel: pika.adapters.blocking_connection.BlockingChannel
) -> None:
    channel.queue_declare("many", durable=True)
    letters = (Letter(b"", b"other", b"\0\0", b"%d" % number) for number in range(5000))
    told = list(publish(watched(broker), vhost, "", letters, key="many"))
    assert told == [PublishOutcome(number, Fate.ROUTED) for number in range(1, 5001)]
    got = [body for _, (_, _, body) in zip(range(5000), channel.consume("many", auto_ack=True), strict=False)]
    assert got == [b"%d" % number for number in range(5000)]


@pytest.mark.django_db(transaction=True)
def test_a_message_that_the_broker_alone_can_refuse_does_not_take_others_with_it(
    broker: TestBroker, vhost: str
) -> None:
    user, password = broker.make_watcher()
    try:
        row = {"configure": "", "write": "events|amq.default", "read": ".*"}
        broker.api("PUT", f"permissions/{vhost}/{user}", row)
        broker.api("PUT", f"exchanges/{vhost}/events", {"type": "topic"})
        broker.api("PUT", f"topic-permissions/{vhost}/{user}", {"exchange": "events", "write": "^open", "read": ".*"})
        here = watched(TestBroker(**{**vars(broker), "username": user, "password": password}))
        keys = [b"open.a", b"closed", b"open.b"]
        told = list(publish(here, vhost, "events", [Letter(b"", key, b"\0\0", b"") for key in keys]))
        # Once many are sent at a time, it is not clear which one the broker refused.
        keys = [b"open"] * 50 + [b"closed"] + [b"open"] * 5
        many = list(publish(here, vhost, "events", [Letter(b"", key, b"\0\0", b"") for key in keys]))
    finally:
        broker.delete_user(user)
    assert [one.fate for one in told] == [Fate.UNROUTABLE, Fate.REFUSED, Fate.UNROUTABLE]
    # Depending on when the confirms come, it can be the only message in flight. Then the refusal is certain.
    assert many[50].fate in {Fate.UNCONFIRMED, Fate.REFUSED}
    assert many[50].reason.startswith("The message may have arrived: ") == (many[50].fate is Fate.UNCONFIRMED)


@pytest.mark.django_db(transaction=True)
def test_a_missing_exchange_is_named_before_anything_is_sent(broker: TestBroker, vhost: str) -> None:
    with pytest.raises(NotFoundError, match="There is no exchange “gone”"):
        next(publish(watched(broker), vhost, "gone", [Letter(b"", b"", b"\0\0", b"")]))


def test_death_headers_stay_out_and_are_kept_under_our_name() -> None:
    death = Field("A", (Field("F", ((b"queue", text("work")),)),))
    headers = (
        (b"x-death", death),
        (b"CC", Field("A", ())),
        (b"x-first-death-queue", text("work")),
        (b"mine", text("1")),
    )
    made = check_properties(
        Letter(b"", b"", encode(Properties(headers=headers, user_id=b"bob")), b""), Rules("4.3.6", "ada")
    )
    found = decode(made.properties)
    assert dict(found.headers or ()) == {b"mine": text("1"), b"x-warren-deaths": death}
    assert found.user_id is None
    assert (
        decode(
            check_properties(Letter(b"", b"", encode(Properties(user_id=b"ada"))), Rules("", "ada")).properties
        ).user_id
        == b"ada"
    )
