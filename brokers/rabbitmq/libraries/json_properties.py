"""Rebuilds the AMQP properties that a library saved as JSON."""

from collections.abc import Callable
from typing import Any, Final

from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import (
    Properties,
    encode_properties,
)
from brokers.rabbitmq.dead_letters.deaths import DEATH_HEADERS
from brokers.rabbitmq.libraries.base import (
    get_object,
    get_text,
)

# A failed message is replayed without its `expiration`.
_TEXTS: Final = (
    "content_type",
    "content_encoding",
    "correlation_id",
    "reply_to",
    "message_id",
    "type",
    "user_id",
    "app_id",
)
_NUMBERS: Final = {"delivery_mode": range(1, 3), "priority": range(256), "timestamp": range(1, 1 << 63)}


def convert_value(value: Any, convert_member: Callable[[Any], Field] | None = None) -> Field:
    """Return the AMQP value that is closest to a JSON value."""
    convert = convert_member or convert_value
    if isinstance(value, dict):
        return Field("F", tuple((name.encode(), convert(member)) for name, member in value.items()))
    if isinstance(value, list):
        return Field("A", tuple(convert(member) for member in value))
    if isinstance(value, str):
        return Field("S", value.encode())
    return Field({bool: "t", int: "l", float: "d"}.get(type(value), "V"), value)


def build_properties(saved: dict[str, Any], convert: Callable[[Any], Field] = convert_value) -> bytes:
    """Encode properties that are keyed by their AMQP names. Raises ValueError if a value doesn't fit."""
    values: dict[str, Any] = {name: text.encode() for name in _TEXTS if (text := get_text(saved, name))}
    values |= {
        name: saved[name]
        for name, valid in _NUMBERS.items()
        if isinstance(saved.get(name), int) and saved[name] in valid
    }
    headers = tuple(
        (name.encode(), convert(value))
        for name, value in get_object(saved, "headers").items()
        if name.encode() not in DEATH_HEADERS and name not in {"CC", "BCC"}
    )
    return encode_properties(Properties(headers=headers or None, **values))
