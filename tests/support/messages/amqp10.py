"""An AMQP 1.0 application that sends and receives plain bytes, and messages with every section and type."""

import random
import struct
from decimal import Decimal

import pika

from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.connection import Amqp10Connection
from brokers.rabbitmq.amqp10.frames import ACCEPTED, REJECTED
from brokers.rabbitmq.amqp10.publishing import Sender
from brokers.rabbitmq.amqp10.sections import iter_pairs, iter_sections
from brokers.rabbitmq.amqp10.session import Session, build_address
from tests.support.messages.peeks import build_amqp_address
from tests.support.waiting import scale_timeout

NULL = b"\x40"
UUID = b"\x98" + bytes(range(16))
DURABLE = b"\x00\x53\x70\xc0\x02\x01\x41"


def text(value, code=0xA1):
    data = value.encode() if isinstance(value, str) else value
    return bytes([code, len(data)]) + data if len(data) < 256 else struct.pack(">BI", code + 16, len(data)) + data


def symbol(value):
    return text(value, 0xA3)


def binary(value):
    return text(value, 0xA0)


def timestamp(ms):
    return struct.pack(">Bq", 0x83, ms)


def compound(code, items, *, is_wide=False):
    data = b"".join(items)
    if is_wide or len(data) > 254:
        return struct.pack(">BII", code + 16, len(data) + 4, len(items)) + data
    return bytes([code, len(data) + 1, len(items)]) + data


def mapping(pairs, *, is_wide=False):
    return compound(0xC1, [part for pair in pairs.items() for part in pair], is_wide=is_wide)


def section(code, value):
    return bytes([0, 0x53, code]) + value


SIMPLE_VALUES = (
    *(text("Zoë"), text("z" * 300), text("a\0b"), symbol("s"), binary("b"), binary(b"\xff")),
    *(b"\x41", b"\x42", b"\x56\x01", b"\x43", b"\x44", b"\x50\x01", b"\x51\xff", b"\x52\x01", b"\x53\x01"),
    *(b"\x54\x01", b"\x55\x01", b"\x60\0\x01", b"\x61\xff\xff", b"\x70\0\0\0\x01", b"\x71\0\0\0\x01"),
    *(b"\x80" + bytes(8), b"\x81" + b"\xff" * 8, struct.pack(">Bf", 0x72, 1.5), struct.pack(">Bd", 0x82, 1.5)),
    *(timestamp(1000), timestamp(1001)),
)
NESTED_VALUES = (compound(0xC0, [text("a"), b"\x54\x01"]), mapping({text("k"): text("v")}), b"\xe0\x06\x01\x71\0\0\0\1")
# AMQP 0-9-1 can't carry these.
FOREIGN_VALUES = (UUID, b"\x73\0\0\0a", b"\x74" + bytes(4), b"\x84" + bytes(8), b"\x94" + bytes(16))
_IDS = (text("id"), text("i" * 300), b"\x53\x07", UUID, binary(b"\x01\xff"))
_PROPERTIES = (
    _IDS,
    (NULL,),
    (text("/queues/work"),),
    (text("ParcelLost"),),
    (text("/queues/replies"), text("/queues/a%2fb"), text("replies")),
    _IDS,
    (symbol("application/json"),),
    (symbol("utf-8"),),
    (timestamp(4_000_000_000_123),),
    (timestamp(1_700_000_000_000), timestamp(1_700_000_000_123)),
    (text("parcels"),),
    (b"\x52\x04",),
    (text("replies"),),
)
_OLD_PROPERTIES = {
    "content_type": "application/json",
    "content_encoding": "utf-8",
    "correlation_id": "c",
    "reply_to": "replies",
    "message_id": "m",
    "timestamp": 1_700_000_000,
    "type": "Order",
    "app_id": "shop",
    "cluster_id": "north",
}
_OLD_HEADERS = {
    "text": "Zoë",
    "bytes": b"a",
    "binary": b"\xff",
    "long": "z" * 300,
    "number": 1,
    "big": 2**40,
    "flag": True,
    "none": None,
    "table": {"a": [1]},
    "array": [1],
    "x-table": {"a": [True]},
    "x-text": "s",
}


def build_message(body, *, properties=(), application=None, annotations=None):
    parts = [DURABLE]
    if annotations:
        parts.append(section(0x72, mapping({symbol(name): value for name, value in annotations.items()})))
    if properties:
        parts.append(section(0x73, compound(0xC0, properties)))
    if application:
        parts.append(section(0x74, mapping({text(name): value for name, value in application.items()})))
    return b"".join([*parts, section(0x75, binary(body))])


def generate_amqp10_message(chance: random.Random, number, *, has_foreign_types):
    """A message has few fields, because any one that only AMQP 1.0 has would give its protocol away."""
    values = SIMPLE_VALUES + (FOREIGN_VALUES if has_foreign_types else ())
    # RabbitMQ 4.0 can't deliver a decimal annotation in any protocol.
    annotations = SIMPLE_VALUES + NESTED_VALUES + (FOREIGN_VALUES[:2] if has_foreign_types else ())
    is_wide = chance.random() < 0.5
    name = f"{number:05}"
    parts = [DURABLE]
    if chance.random() < 0.3:
        parts.append(section(0x72, mapping({symbol("x-note"): chance.choice(annotations)})))
    properties = [chance.choice(choices) if chance.random() < 0.12 else NULL for choices in _PROPERTIES]
    if set(properties) != {NULL}:
        parts.append(section(0x73, compound(0xC0, properties, is_wide=is_wide)))
    if keys := chance.sample(["b", "a", "c", "x-a"], chance.randrange(4)):
        pairs = {text(key): chance.choice((*values, NULL)) for key in keys}
        parts.append(section(0x74, mapping(pairs, is_wide=is_wide)))
    bodies = (
        *[section(0x75, binary(name))] * 8,
        section(0x75, binary(name * 40_000)),
        section(0x75, binary(name)) + section(0x75, binary("two")),
        section(0x76, compound(0xC0, [text(name), UUID])),
        section(0x77, text(name)),
        section(0x77, mapping({text("parcel"): text(name)})),
    )
    parts.append(chance.choice(bodies))
    if chance.random() < 0.1:
        parts.append(section(0x78, mapping({symbol("x-checksum"): binary(b"\x01")})))
    return b"".join(parts)


def generate_amqp091_properties(chance: random.Random, *, has_foreign_types):
    headers = _OLD_HEADERS | ({"price": Decimal("1.5")} if has_foreign_types else {})
    # RabbitMQ sorts the headers of a dead letter, which is no difference for a handler.
    chosen = {name: value for name, value in sorted(headers.items()) if chance.random() < 0.15}
    named = {name: value for name, value in _OLD_PROPERTIES.items() if chance.random() < 0.3}
    return pika.BasicProperties(delivery_mode=2, headers=chosen or None, **named)


def split_delivery(payload):
    """Return a delivery's own annotations and its bare message."""
    sections = list(iter_sections(payload))
    pairs = (pair for one in sections if one.code == 0x72 for pair in iter_pairs(one.value))
    annotations = {codec.decode(key): codec.decode(value) for key, value in pairs}
    own = {name: value for name, value in annotations.items() if not is_added(name)}
    return own, b"".join(one.descriptor + one.value for one in sections if one.code > 0x72)


def is_added(name):
    """Return whether RabbitMQ or Warren sets a header."""
    return name.startswith(("x-warren-", "x-exchange", "x-routing-key")) or "death" in name or name.endswith("-count")


class _Consumer(Session):
    def __init__(self, connection, queue):
        self.received = []
        super().__init__(connection)
        self.link = self.attach(build_address(b"", queue.encode()), receives=True)
        self.wait_for_link(self.link)

    def handle_message(self, delivery_id, payload):
        self.received.append((delivery_id, payload))


class Amqp10App:
    def __init__(self, broker, vhost):
        self.connection = Amqp10Connection(build_amqp_address(broker, vhost), scale_timeout(20))
        self.connection.open("parcels")
        self._sender = Sender(self.connection)
        self._consumers = {}

    def publish(self, payloads, exchange="orders", key="order.created"):
        sender = self._sender
        route = exchange.encode(), key.encode()
        if route not in sender.links:
            sender.links[route] = sender.attach(build_address(*route), receives=False)
        for payload in payloads:
            sender.wait_until(lambda: sender.can_transfer(sender.links[route]))
            sender.unsettled[sender.transfer(sender.links[route], payload)] = None
        sender.wait_until(lambda: not sender.unsettled)
        assert {outcome for _, outcome in sender.outcomes} <= {ACCEPTED}

    def subscribe(self, queue):
        """The consumer gets no message before `receive`."""
        if queue not in self._consumers:
            self._consumers[queue] = _Consumer(self.connection, queue)
        return self._consumers[queue]

    def receive(self, queue, count, *, reject=False):
        consumer = self.subscribe(queue)
        consumer.grant_credit(consumer.link, count)
        consumer.wait_until(lambda: len(consumer.received) >= count)
        ids, payloads = zip(*consumer.received, strict=True)
        consumer.received = []
        consumer.settle(ids[0], ids[-1], REJECTED if reject else ACCEPTED)
        self.connection.process_events()
        return list(payloads)

    def close(self):
        self.connection.close()
