"""Computes digests that identify a message across redeliveries.

RabbitMQ doesn't assign IDs to messages, so Warren hashes the whole message instead. The delivery count is left out,
because it changes on redelivery. Two identical messages have the same digest.
"""

from hashlib import blake2b

from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import decode_headers, edit_properties, get_text_property
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import DEATH_HEADERS, parse_deaths
from brokers.rabbitmq.libraries.failures import hash_body_id, unwrap_message

DIGEST_SIZE = 16
# A scan keeps only the start of a large body.
_COMPARED_BYTES = 1 << 20
# Headers that a queue changes each time it delivers a message.
COUNT_HEADERS = frozenset({b"x-delivery-count", b"x-acquired-count"})


def compute_digest(exchange: bytes, routing_key: bytes, properties: bytes, body: bytes) -> bytes:
    """Return a 16-byte digest that stays the same when the message is redelivered."""
    if b"x-delivery-count" in properties or b"x-acquired-count" in properties:
        properties = edit_properties(properties, drop_headers=COUNT_HEADERS)
    lengths = b"%d %d %d " % (len(exchange), len(routing_key), len(properties))
    return blake2b(b"".join((lengths, exchange, routing_key, properties, body)), digest_size=DIGEST_SIZE).digest()


def hash_message(message: Delivery | RawMessage) -> bytes:
    return compute_digest(message.exchange, message.routing_key, message.properties, message.body)


def hash_original_body(properties: bytes, body: bytes) -> bytes:
    """Return a digest that all attempts of a message share, whatever its library added when it failed."""
    original = unwrap_message(properties, body).body
    return hash_body_id(original) or blake2b(original[:_COMPARED_BYTES], digest_size=DIGEST_SIZE).digest()


def has_message_id(message: Delivery) -> bool:
    """Return whether a message can be told apart from another one with the same content."""
    try:
        return bool(get_text_property(message.properties, "message_id"))
    except CodecError:
        return False


def compute_digest_ignoring_dead_lettering(properties: bytes, body: bytes, queue: str) -> bytes:
    """Return a digest that stays the same if the message is dead-lettered at the delivery limit of `queue`.

    Return empty bytes if the headers can't be parsed.
    """
    try:
        history = parse_deaths(decode_headers(properties))
        died = [death for death in history if (death.queue, death.reason) != (queue, "delivery_limit")]
        kept = edit_properties(properties, drop=frozenset({"expiration"}), drop_headers=DEATH_HEADERS | {b"CC", b"BCC"})
    except CodecError:
        return b""
    summary = repr(sorted((death.queue, death.reason, death.time or 0, death.count) for death in died)).encode()
    return compute_digest(b"", b"", kept, summary + body)
