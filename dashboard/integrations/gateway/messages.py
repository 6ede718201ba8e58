"""Serializes messages in the format of RabbitMQ's management API."""

from __future__ import annotations

from base64 import b64encode
from dataclasses import replace
from typing import Any

from brokers.messages.content import ContentReader
from brokers.messages.peeking import PeekedMessage, PeekReport
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode_properties


def serialize_peeked_messages(
    peek: PeekReport, reader: ContentReader, encoding: str, truncate: int | None
) -> list[dict[str, Any]]:
    """Serialize peeked messages in the format of RabbitMQ's management API.

    Sensitive values are masked before each body is truncated to `truncate` bytes. `encoding` is "auto" or "base64".
    """
    ready = peek.facts.ready or len(peek.messages)
    exported = (replace(found, raw=reader.read(found.raw).export()) for found in peek.messages)
    return [_serialize_message(found, max(0, ready - found.position), encoding, truncate) for found in exported]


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
    named = {name: getattr(properties, name) for name in Properties.__slots__}
    return {name: _to_json_value(value) for name, value in named.items() if value is not None}


def _to_json_value(value: Any) -> Any:
    if isinstance(value, Field):
        return _to_json_value(value.value)
    if isinstance(value, bytes):
        return _decode_text(value)
    if isinstance(value, tuple) and value and isinstance(value[0], tuple):
        return {_decode_text(name): _to_json_value(field) for name, field in value}
    if isinstance(value, tuple):
        return [_to_json_value(member) for member in value]
    return value


def _decode_text(value: bytes) -> str:
    return value.decode(errors="replace")
