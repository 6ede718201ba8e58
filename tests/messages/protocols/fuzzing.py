"""Damages AMQP 1.0 messages, and passes them through everything that decodes one."""

import random

from brokers.messages.content.reading import ContentReader
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json
from brokers.rabbitmq.amqp10.conversion import was_published_over_amqp10
from brokers.rabbitmq.amqp10.message import build_payload, read_payload
from dashboard.messages.queries.message_view import MessageEvent, build_message_view

_CODES = bytes.fromhex("00 40 45 53 70 72 73 74 75 77 83 98 a0 a1 b0 c0 c1 d0 d1 e0 f0 ff")


def damage(chance: random.Random, payload: bytes) -> bytes:
    data = bytearray(payload[:2000])
    for _ in range(chance.randrange(1, 4)):
        at = chance.randrange(len(data) + 1)
        new = bytes(chance.choice((chance.randrange(256), *_CODES)) for _ in range(chance.randrange(3)))
        data[at : at + chance.randrange(3)] = new
    return bytes(data)


def read_completely(payload: bytes) -> bytes:
    """Return what a replay would publish."""
    message = read_payload(1, payload)
    was_published_over_amqp10(message.properties)
    message_to_json(RawMessage(b"", b"", message.properties, message.body))
    view = build_message_view(1, ContentReader().read(message), "", MessageEvent(None, "", "", "", "", ""))
    assert not view.note
    return build_payload(message.properties, message.body)
