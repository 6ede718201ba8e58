"""A raw AMQP message and its JSON form, as used by `messages export` and `messages publish`.

The JSON object has the keys `exchange`, `routing_key`, `properties`, `headers`, `body` and `body_encoding`. A header
looks like `"x-try": {"type": "int32", "value": 3}`. Text that is not valid UTF-8 is written as `{"base64": "…"}`. A
round trip through JSON preserves every byte. `properties.amqp10` has an AMQP 1.0 message's sections in Base64.
"""

import base64
import binascii
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.amqp import properties as codec
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.json_fields import (
    InvalidMessageError,
    table_from_json,
    table_to_json,
    text_from_json,
    text_to_json,
)

_KEYS: Final = ("exchange", "routing_key", "properties", "headers", "body", "body_encoding")
_NUMBERS: Final = ("delivery_mode", "priority", "timestamp")
_NAMES: Final = codec.Properties.__slots__


@dataclass(frozen=True, slots=True)
class RawMessage:
    """A message exactly as it was stored in a queue. `properties` is encoded (see `amqp.properties`)."""

    exchange: bytes
    routing_key: bytes
    properties: bytes = codec.NONE
    body: bytes = b""


def message_to_json(message: RawMessage) -> dict[str, Any]:
    """Convert a message to a JSON-serializable dict. Raises `CodecError` if the properties are malformed."""
    decoded = codec.decode_properties(message.properties)
    properties: dict[str, Any] = {}
    for name in _NAMES:
        value = getattr(decoded, name)
        if name == "amqp10" and value is not None:
            properties[name] = base64.b64encode(value).decode()
        elif value is not None and name != "headers":
            properties[name] = value if name in _NUMBERS else text_to_json(value)
    if decoded.headers == ():  # an empty table is encoded differently from no table
        properties["headers"] = {}
    try:
        body, encoding = message.body.decode(), "utf-8"
    except UnicodeDecodeError:
        body, encoding = base64.b64encode(message.body).decode(), "base64"
    return {
        "exchange": text_to_json(message.exchange),
        "routing_key": text_to_json(message.routing_key),
        "properties": properties,
        "headers": table_to_json(decoded.headers or ()),
        "body": body,
        "body_encoding": encoding,
    }


def message_from_json(value: object, *, ignore: Container[str] = ()) -> RawMessage:
    """Build a message from a JSON object. Raises `InvalidMessageError`.

    Missing fields default to empty. A header may be a plain JSON value, in which case its type is inferred. Unknown
    keys are rejected unless they are listed in `ignore`, so that a typo can't send a message to the wrong place.
    """
    if not isinstance(value, Mapping):
        raise InvalidMessageError("A message must be a JSON object with keys such as routing_key and body.")
    for key in value:
        if key not in _KEYS and key not in ignore:
            raise InvalidMessageError(f"Unknown field {key!r:.60}. A message's fields are {', '.join(_KEYS)}.")
    return RawMessage(
        exchange=_parse_short_string(value.get("exchange"), "exchange"),
        routing_key=_parse_short_string(value.get("routing_key"), "routing_key"),
        properties=_parse_properties(value.get("properties"), value.get("headers")),
        body=_parse_body(value.get("body"), value.get("body_encoding")),
    )


def _parse_properties(value: object, headers: object) -> bytes:
    if value is None:
        value = {}
    if not isinstance(value, Mapping):
        raise InvalidMessageError("properties must be a JSON object.")
    properties: dict[str, Any] = {}
    for name, member in value.items():
        if name not in _NAMES:
            names = ", ".join(_NAMES)
            raise InvalidMessageError(f"AMQP has no property {name!r:.60}. Its properties are {names}.")
        if member is not None:
            properties[name] = _parse_property(name, member)
    if headers:
        if properties.get("headers"):
            raise InvalidMessageError(
                "headers are given twice: in headers and in properties.headers. Keep one of them."
            )
        properties["headers"] = table_from_json(headers, "headers")
    elif headers not in (None, {}, []):
        raise InvalidMessageError("headers must be a JSON object or a list of objects with name, type and value.")
    try:
        return codec.encode_properties(codec.Properties(**properties))
    except CodecError as error:
        raise InvalidMessageError(str(error)) from error


def _parse_property(name: str, value: object) -> object:
    where = f"properties.{name}"
    if name == "headers":
        return table_from_json(value, where)
    if name == "amqp10":
        return text_from_json({"base64": value}, where)
    if name in _NUMBERS:
        if isinstance(value, bool) or not isinstance(value, int):
            raise InvalidMessageError(f"{where} must be a whole number.")
        return value
    if name == "expiration" and isinstance(value, int) and not isinstance(value, bool):
        return str(value).encode()
    return _parse_short_string(value, where)


def _parse_short_string(value: object, where: str) -> bytes:
    text = b"" if value is None else text_from_json(value, where)
    if len(text) > 255:
        raise InvalidMessageError(f"{where} has {len(text)} bytes; AMQP allows 255.")
    return text


def _parse_body(value: object, encoding: object) -> bytes:
    if value is None:
        return b""
    if not isinstance(value, str):
        raise InvalidMessageError("body must be text. Write a JSON document as a string, or binary data with base64.")
    if encoding in (None, "utf-8"):
        return text_from_json(value, "body")
    if encoding != "base64":
        raise InvalidMessageError(f"body_encoding must be utf-8 or base64, not {encoding!r:.40}.")
    try:
        return base64.b64decode(value, validate=True)
    except (binascii.Error, ValueError) as error:
        raise InvalidMessageError("body_encoding is base64, but body is not valid base64.") from error
