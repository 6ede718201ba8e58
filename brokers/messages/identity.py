"""Which letter a letter is, when it comes again after it was returned. Pure.

Messages in a queue have no number. What stays the same when one is returned and read again is all but its delivery
count; a digest of that tells it from others, save from exact copies.
"""

from __future__ import annotations

from hashlib import blake2b

from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import edited, headers_of
from brokers.rabbitmq.deaths import DEATH_HEADERS, deaths

DIGEST_SIZE = 16
# Headers that a queue changes each time it delivers a message.
COUNT_HEADERS = frozenset({b"x-delivery-count", b"x-acquired-count"})


def digest(exchange: bytes, routing_key: bytes, properties: bytes, body: bytes) -> bytes:
    """Return 16 bytes that are the same each time a letter is read."""
    if b"x-delivery-count" in properties or b"x-acquired-count" in properties:
        properties = edited(properties, drop_headers=COUNT_HEADERS)
    lengths = b"%d %d %d " % (len(exchange), len(routing_key), len(properties))
    return blake2b(b"".join((lengths, exchange, routing_key, properties, body)), digest_size=DIGEST_SIZE).digest()


def digest_of(letter: Delivery | Letter) -> bytes:
    """Return the `digest` of a letter."""
    return digest(letter.exchange, letter.routing_key, letter.properties, letter.body)


def lasting(properties: bytes, body: bytes, queue: str) -> bytes:
    """Return 16 bytes that are the same after a queue has dead-lettered the letter over its delivery limit.

    Empty where its headers can't be read.
    """
    try:
        history = deaths(headers_of(properties))
        died = [death for death in history if (death.queue, death.reason) != (queue, "delivery_limit")]
        kept = edited(properties, drop=frozenset({"expiration"}), drop_headers=DEATH_HEADERS | {b"CC", b"BCC"})
    except CodecError:
        return b""
    summary = repr(sorted((death.queue, death.reason, death.time or 0, death.count) for death in died)).encode()
    return digest(b"", b"", kept, summary + body)
