"""Removes the schema ID that a schema registry's serializer writes before a body."""

from typing import Final

from brokers.messages.content.decoding.values import Cursor, DecodeError
from brokers.messages.content.models import BodyFormat

# A zero byte and a 4-byte schema ID.
_CONFLUENT_SIZE: Final = 5
_SINGLE_OBJECT_MAGIC, _SINGLE_OBJECT_SIZE = b"\xc3\x01", 10
_MAX_MESSAGE_INDEXES: Final = 16


def strip_framing(data: bytes, body_format: BodyFormat | None = None) -> bytes | None:
    """Return the data after a Confluent or Avro single-object header, or None if there is no header."""
    if body_format is BodyFormat.AVRO and data.startswith(_SINGLE_OBJECT_MAGIC) and len(data) >= _SINGLE_OBJECT_SIZE:
        return data[_SINGLE_OBJECT_SIZE:]
    if not data.startswith(b"\0") or len(data) < _CONFLUENT_SIZE:
        return None
    payload = data[_CONFLUENT_SIZE:]
    return _strip_message_indexes(payload) if body_format is BodyFormat.PROTOBUF else payload


def _strip_message_indexes(data: bytes) -> bytes | None:
    """Remove the list of zigzag integers that locates a message type in its .proto file."""
    cursor = Cursor(data)
    try:
        count, is_negative = divmod(cursor.read_varint(), 2)
        if is_negative or count > _MAX_MESSAGE_INDEXES or any(cursor.read_varint() % 2 for _ in range(count)):
            return None
    except DecodeError:
        return None
    return data[cursor.at :]
