"""Serializes messages in the format of RabbitMQ's management API."""

import re
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from brokers.messages.content.reading import ContentReader
from brokers.messages.files.formats import BINARY_PREFIX
from brokers.messages.reading.peek.report import PeekedMessage, PeekReport
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import Properties, decode_properties

_BASE64_LINE = re.compile(".{76}")


def serialize_peeked_messages(
    peek: PeekReport, reader: ContentReader, encoding: str, truncate: int | None
) -> list[dict[str, Any]]:
    """Mask sensitive values, then truncate each body to `truncate` bytes. `encoding` is "auto" or "base64"."""
    exported = [replace(found, raw=reader.read(found.raw).export()) for found in peek.messages]
    return serialize_messages(exported, peek.facts.ready or 0, encoding, truncate)


def serialize_messages(
    messages: Sequence[PeekedMessage], ready: int, encoding: str, truncate: int | None
) -> list[dict[str, Any]]:
    """Serialize messages as they are. `ready` is the queue's length before they were read."""
    ready = max(ready, len(messages))
    return [_serialize_message(found, ready - found.position, encoding, truncate) for found in messages]


def _serialize_message(message: PeekedMessage, left: int, encoding: str, truncate: int | None) -> dict[str, Any]:
    raw = message.raw
    payload, named = b64encode(raw.body[:truncate]).decode(), "base64"
    if encoding != "base64":
        try:
            payload, named = raw.body[:truncate].decode(), "string"
        except UnicodeDecodeError:
            named = "base64"
    return {
        "payload_bytes": len(raw.body),
        "redelivered": message.redelivered,
        "exchange": _decode_text(raw.exchange),
        "routing_key": _decode_text(raw.routing_key),
        "message_count": left,
        # RabbitMQ writes no properties as an empty list.
        "properties": _serialize_properties(decode_properties(raw.properties)) or [],
        "payload": payload,
        "payload_encoding": named,
    }


def _serialize_properties(properties: Properties) -> dict[str, Any]:
    named = {name: getattr(properties, name) for name in Properties.__slots__ if name != "amqp10"}
    if properties.headers is not None:
        named["headers"] = _serialize_table(properties.headers)
    return {
        name: _decode_text(value) if isinstance(value, bytes) else value
        for name, value in named.items()
        if value is not None
    }


def _serialize_table(table: Table) -> dict[str, Any]:
    return {_decode_text(name): _serialize_field(field) for name, field in table}


def _serialize_field(field: Field) -> Any:
    if field.tag == "F":
        return _serialize_table(field.value)
    if field.tag == "A":
        return [_serialize_field(member) for member in field.value]
    if isinstance(field.value, bytes):
        try:
            return field.value.decode()
        except UnicodeDecodeError:
            return BINARY_PREFIX + _BASE64_LINE.sub("\\g<0>\n", b64encode(field.value).decode())
    return field.value


def _decode_text(value: bytes) -> str:
    return value.decode(errors="replace")
