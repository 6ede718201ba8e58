"""Messages in the form in which the management API gives them. Pure."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

from brokers.messages.look import FoundLetter, LookReport
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode


def as_api_json(looked: LookReport, encoding: str, truncate: int | None) -> list[dict[str, Any]]:
    """Return the messages of a look, cut to `truncate` bytes. `encoding`: `auto` (text if UTF-8) or `base64`."""
    ready = looked.facts.ready or len(looked.letters)
    return [_message(letter, max(0, ready - letter.position), encoding, truncate) for letter in looked.letters]


def _message(message: FoundLetter, left: int, encoding: str, truncate: int | None) -> dict[str, Any]:
    letter = message.letter
    payload, named = b64encode(letter.body[:truncate]).decode(), "base64"
    if encoding != "base64":
        try:
            payload, named = letter.body[:truncate].decode(), "string"
        except UnicodeDecodeError:
            named = "base64"
    return {
        "payload_bytes": len(letter.body),
        "redelivered": message.redelivered,
        "exchange": _text(letter.exchange),
        "routing_key": _text(letter.routing_key),
        "message_count": left,
        # RabbitMQ writes no properties as an empty list.
        "properties": _properties(decode(letter.properties)) or [],
        "payload": payload,
        "payload_encoding": named,
    }


def _properties(properties: Properties) -> dict[str, Any]:
    named = {name: getattr(properties, name) for name in Properties.__slots__}
    return {name: _plain(value) for name, value in named.items() if value is not None}


def _plain(value: Any) -> Any:
    if isinstance(value, Field):
        return _plain(value.value)
    if isinstance(value, bytes):
        return _text(value)
    if isinstance(value, tuple) and value and isinstance(value[0], tuple):
        return {_text(name): _plain(field) for name, field in value}
    if isinstance(value, tuple):
        return [_plain(member) for member in value]
    return value


def _text(value: bytes) -> str:
    return value.decode(errors="replace")
