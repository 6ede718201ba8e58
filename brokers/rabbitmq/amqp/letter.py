"""A message as it lay in a queue, and its JSON form: what `messages export` writes and `messages publish` reads.

```json
{"exchange": "orders", "routing_key": "created", "properties": {"delivery_mode": 2},
 "headers": {"x-try": {"type": "int32", "value": 3}}, "body": "…", "body_encoding": "utf-8"}
```

What `to_json` writes, `from_json` reads back to the same bytes. Text that is not UTF-8 is `{"base64": "…"}`.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Container, Mapping
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.amqp import properties as codec
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.json_fields import (
    LetterError,
    read_text,
    table_from_json,
    table_to_json,
    text_to_json,
)

__all__ = ["Letter", "LetterError", "from_json", "to_json"]

_KEYS: Final = ("exchange", "routing_key", "properties", "headers", "body", "body_encoding")
_NUMBERS: Final = ("delivery_mode", "priority", "timestamp")
_NAMES: Final = codec.Properties.__slots__


@dataclass(frozen=True, slots=True)
class Letter:
    """A message as it lay in a queue. `properties`: see `brokers.rabbitmq.amqp.properties`."""

    exchange: bytes
    routing_key: bytes
    properties: bytes = codec.NONE
    body: bytes = b""


def to_json(letter: Letter) -> dict[str, Any]:
    """Return the letter as JSON values. Raises `CodecError` where the properties can't be read."""
    decoded = codec.decode(letter.properties)
    properties: dict[str, Any] = {}
    for name in _NAMES:
        value = getattr(decoded, name)
        if value is not None and name != "headers":
            properties[name] = value if name in _NUMBERS else text_to_json(value)
    if decoded.headers == ():  # there is a table, and it is empty: other bytes than no table
        properties["headers"] = {}
    try:
        body, encoding = letter.body.decode(), "utf-8"
    except UnicodeDecodeError:
        body, encoding = base64.b64encode(letter.body).decode(), "base64"
    return {
        "exchange": text_to_json(letter.exchange),
        "routing_key": text_to_json(letter.routing_key),
        "properties": properties,
        "headers": table_to_json(decoded.headers or ()),
        "body": body,
        "body_encoding": encoding,
    }


def from_json(value: object, *, ignore: Container[str] = ()) -> Letter:
    """Return the letter that a JSON value describes. Whatever is missing is empty.

    Headers can be plain JSON values, which get the type that suits them. `ignore` names keys beside the letter's own
    that are passed over; any other unknown key is an error, so that a typing mistake never sends a message elsewhere.
    Raises `LetterError` with a sentence that names the field.
    """
    if not isinstance(value, Mapping):
        raise LetterError("A message must be a JSON object with keys such as routing_key and body.")
    for key in value:
        if key not in _KEYS and key not in ignore:
            raise LetterError(f"A message has no field {key!r:.60}. Its fields are {', '.join(_KEYS)}.")
    return Letter(
        exchange=_short(value.get("exchange"), "exchange"),
        routing_key=_short(value.get("routing_key"), "routing_key"),
        properties=_properties(value.get("properties"), value.get("headers")),
        body=_body(value.get("body"), value.get("body_encoding")),
    )


def _properties(value: object, headers: object) -> bytes:
    if value is None:
        value = {}
    if not isinstance(value, Mapping):
        raise LetterError("properties must be a JSON object.")
    properties: dict[str, Any] = {}
    for name, member in value.items():
        if name not in _NAMES:
            names = ", ".join(_NAMES)
            raise LetterError(f"AMQP has no property {name!r:.60}. Its properties are {names}.")
        if member is not None:
            properties[name] = _property(name, member)
    if headers:
        if properties.get("headers"):
            raise LetterError("headers are given twice: in headers and in properties.headers. Keep one of them.")
        properties["headers"] = table_from_json(headers, "headers")
    elif headers not in (None, {}, []):
        raise LetterError("headers must be a JSON object or a list of objects with name, type and value.")
    try:
        return codec.encode(codec.Properties(**properties))
    except CodecError as error:
        raise LetterError(str(error)) from error


def _property(name: str, value: object) -> object:
    where = f"properties.{name}"
    if name == "headers":
        return table_from_json(value, where)
    if name in _NUMBERS:
        if isinstance(value, bool) or not isinstance(value, int):
            raise LetterError(f"{where} must be a whole number.")
        return value
    if name == "expiration" and isinstance(value, int) and not isinstance(value, bool):
        return str(value).encode()
    return _short(value, where)


def _short(value: object, where: str) -> bytes:
    text = b"" if value is None else read_text(value, where)
    if len(text) > 255:
        raise LetterError(f"{where} has {len(text)} bytes; AMQP allows 255.")
    return text


def _body(value: object, encoding: object) -> bytes:
    if value is None:
        return b""
    if not isinstance(value, str):
        raise LetterError("body must be text. Write a JSON document as a string, or binary data with base64.")
    if encoding in (None, "utf-8"):
        return read_text(value, "body")
    if encoding != "base64":
        raise LetterError(f"body_encoding must be utf-8 or base64, not {encoding!r:.40}.")
    try:
        return base64.b64decode(value, validate=True)
    except (binascii.Error, ValueError) as error:
        raise LetterError("body_encoding is base64, but body is not valid base64.") from error
