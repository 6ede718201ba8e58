"""Tests that headers exchange matching agrees with a real broker for every field type."""

import random

from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Decimal, Field, Table, encode_table
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.management.structs import Binding, Exchange
from brokers.rabbitmq.routing.simulation import Router
from tests.support.messages.peeks import build_amqp_address
from tests.support.rabbitmq.brokers import TestBroker

_BIND, _BIND_OK = 0x00320014, 0x00320015
_DECLARE, _DECLARE_OK = 0x0028000A, 0x0028000B
# Every field type, with values that some types share.
VALUES = [
    *(Field(tag, 1) for tag in "bBsuIilT"),
    *(Field(tag, 1.0) for tag in "fd"),
    Field("d", 1.5),
    Field("l", 1000),
    *(Field(tag, b"1") for tag in "Sx"),
    Field("x", b"\xff"),
    Field("D", Decimal(2, 120)),
    Field("t", True),
    Field("S", b"true"),
    Field("V", None),
    Field("A", ()),
    Field("F", ()),
    Field("A", (Field("I", 1), Field("S", b"a"))),
    Field("F", ((b"a", Field("I", 1)),)),
]


def test_header_matching_agrees_with_a_real_broker(broker: TestBroker, vhost: str) -> None:
    chance = random.Random(1)
    queues = [f"q{number}" for number in range(20)]
    address = build_amqp_address(broker, vhost)
    with connect(address, "Warren: test") as connection:
        channel = connection.channel()
        asked = b"\0\0" + f.encode_shortstr(b"h") + f.encode_shortstr(b"headers") + b"\2" + f.encode_longstr(b"")
        channel.call(_DECLARE, asked, _DECLARE_OK)
        for queue in queues:
            channel.declare_queue(queue.encode())
            _bind(channel, queue, _some(chance, 3) + _match(chance, broker))
        told = [one for one in broker.api("GET", f"bindings/{vhost}") if one["source"] == "h"]
        router = Router(
            queues,
            [Exchange(name="h", type="headers")],
            [Binding(source="h", destination=one["destination"], arguments=one["arguments"]) for one in told],
            version=broker.version,
        )
        sent = [_some(chance, 4) for _ in range(60)]
        for number, headers in enumerate(sent):
            channel.publish(
                b"h", b"", encode_properties(Properties(headers=headers)), str(number).encode(), mandatory=False
            )
        # Once the broker confirms this message, it has routed all earlier ones.
        channel.enable_confirms()
        channel.publish(b"", b"q0", b"\0\0", b"last")
        while not channel.confirms:
            connection.process_events(0.1)
        got = {queue: _drained(channel, queue) - {"last"} for queue in queues}
    for number, headers in enumerate(sent):
        expected = {queue for queue in queues if str(number) in got[queue]}
        assert router.find_destination_queues("h", "", headers) == expected, headers


def _some(chance: random.Random, most: int) -> Table:
    names = chance.sample([b"a", b"b", b"c", b"x-d"], chance.randint(0, most))
    return tuple((name, chance.choice(VALUES)) for name in names)


def _match(chance: random.Random, broker: TestBroker) -> Table:
    ways = [b"all", b"any"] if broker.release < (3, 11) else [b"all", b"any", b"all-with-x", b"any-with-x"]
    return chance.choice([(), ((b"x-match", Field("S", chance.choice(ways))),)])


def _bind(channel: Channel, queue: str, arguments: Table) -> None:
    asked = (
        b"\0\0"
        + f.encode_shortstr(queue.encode())
        + f.encode_shortstr(b"h")
        + f.encode_shortstr(b"")
        + b"\0"
        + f.encode_longstr(encode_table(arguments))
    )
    channel.call(_BIND, asked, _BIND_OK)


def _drained(channel: Channel, queue: str) -> set[str]:
    found = set()
    while (message := channel.get(queue.encode())) is not None:
        found.add(message.body.decode())
    return found
