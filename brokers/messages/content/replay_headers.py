"""Reads the headers that a replay adds to a message."""

from collections.abc import Collection
from typing import Final

from brokers.messages.content.source.claims import read_claims
from brokers.rabbitmq.amqp.fields import decode_value
from brokers.rabbitmq.dead_letters.deaths import DEATH, DEATH_HEADERS, SENT_BY, SENT_TO
from brokers.rabbitmq.libraries import read_message
from brokers.rabbitmq.libraries.base import Message
from brokers.rabbitmq.libraries.failures import is_rejection, read_sent_header

# The same for every attempt to send a message, so that consumers can detect duplicates.
REPLAY_KEY: Final = b"x-warren-replay-key"
# Unique to each publish. Unlike the key, it is never taken from the message, so it identifies a returned message.
PUBLISH_ID: Final = b"x-warren-publish"
# Precedes the replay ID of a message that was moved to its queue, and hasn't failed since.
MOVED: Final = "moved:"
DROPPED_HEADERS: Final = DEATH_HEADERS | {b"CC", b"BCC"}


def read_publish_id(properties: bytes) -> bytes:
    """Return the ID of the publish that last carried a message, or empty bytes."""
    return read_sent_header(properties, PUBLISH_ID)


def decode_count(raw: bytes | None) -> int | None:
    """Decode a header that holds an integer or digits. Raises CodecError."""
    if raw is None:
        return None
    value = decode_value(raw).value
    if isinstance(value, bytes) and value.isdigit() and len(value) < 10:
        return int(value)
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def read_replay_id(properties: bytes, reached: Collection[str] | None = None) -> str:
    """Return the identifier of the last replay that sent a message, or an empty string.

    A message that was rejected only in queues that the replay didn't reach has inherited the header. Without
    `reached`, those queues are judged from the headers. If it is empty, the replay may have reached any queue.
    """
    token = read_sent_header(properties, SENT_BY).decode(errors="replace")
    return "" if not token or _has_inherited_id(read_message(properties), reached) else token


def read_arrival_id(properties: bytes, queue: str) -> str:
    """Return the replay ID of a message in `queue`, after `MOVED` if that replay brought it there."""
    token = read_replay_id(properties)
    is_moved = token and read_sent_header(properties, SENT_TO) == queue.encode()
    return MOVED + token if is_moved and DEATH not in read_message(properties).headers else token


def has_failed_again(arrival_id: str) -> bool:
    return bool(arrival_id) and not arrival_id.startswith(MOVED)


def _has_inherited_id(message: Message, reached: Collection[str] | None) -> bool:
    queues = {message.get_text(SENT_TO)} - {""} if reached is None else reached
    if not queues or message.get_text(b"x-first-death-queue") in queues:
        return False
    claims = read_claims(message)
    rejections = [death for death in claims.deaths if is_rejection(death.queue, death.reason)]
    # The original exchange can deliver copies to further queues.
    addresses = {claims.first_address, *(death.route for death in claims.history)} if reached is None else set()
    return bool(rejections) and not any(death.queue in queues or death.route in addresses for death in rejections)


def read_replay_key(properties: bytes) -> bytes:
    """Return the key that a message keeps through all its replays, unless it is known to be inherited."""
    return read_sent_header(properties, REPLAY_KEY) if read_replay_id(properties) else b""
