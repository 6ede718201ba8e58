"""The properties of a message (content type, headers, delivery mode …), as bytes and decoded.

`properties: bytes` means here and elsewhere the content header from the property flags on: two bytes of flags, then the
values of those that are present, as on the wire.
"""

from __future__ import annotations

import struct
from collections.abc import Container, Mapping
from dataclasses import dataclass
from functools import lru_cache
from types import MappingProxyType
from typing import Any, Final

from brokers.rabbitmq.amqp import entries
from brokers.rabbitmq.amqp.fields import (
    CodecError,
    Field,
    Table,
    decode_table,
    encode_name,
    encode_table,
    encode_value,
)

# No property present.
NONE: Final = b"\x00\x00"


@dataclass(frozen=True, slots=True)
class Properties:
    """A message's properties; None: absent. Text is bytes, since AMQP does not say its encoding.

    `timestamp` is in seconds since 1970, `expiration` is text in milliseconds.
    """

    content_type: bytes | None = None
    content_encoding: bytes | None = None
    headers: Table | None = None
    delivery_mode: int | None = None
    priority: int | None = None
    correlation_id: bytes | None = None
    reply_to: bytes | None = None
    expiration: bytes | None = None
    message_id: bytes | None = None
    timestamp: int | None = None
    type: bytes | None = None
    user_id: bytes | None = None
    app_id: bytes | None = None
    cluster_id: bytes | None = None


# Bytes that a property's value takes: 0 for text with its length in front, -1 for the table of headers.
_TABLE: Final = -1
_SIZES: Final = {"headers": _TABLE, "delivery_mode": 1, "priority": 1, "timestamp": 8}
_FLAGS: Final = {name: 1 << (15 - place) for place, name in enumerate(Properties.__slots__)}
_NAMES: Final = frozenset(_FLAGS)
_HEADERS: Final = _FLAGS["headers"]
_LENGTH: Final = struct.Struct(">I")


def decode(data: bytes) -> Properties:
    """Return the decoded properties. Raises `CodecError`. RabbitMQ ignores the two lowest flags, and so does this."""
    values: dict[str, Any] = {}
    for name, size, start, stop in _segments(data):
        if size == _TABLE:
            values[name] = decode_table(data[start + 4 : stop])
        else:
            values[name] = int.from_bytes(data[start:stop], "big") if size else data[start + 1 : stop]
    return Properties(**values)


def encode(properties: Properties) -> bytes:
    """Return the properties as on the wire. Raises `CodecError` for a value that does not fit."""
    flags = 0
    parts = [b""]
    for name, flag in _FLAGS.items():
        value = getattr(properties, name)
        if value is not None:
            flags |= flag
            parts.append(_encoded(name, value))
    parts[0] = flags.to_bytes(2, "big")
    return b"".join(parts)


def headers_of(data: bytes) -> Table | None:
    """Return the headers alone, None where the message has none. Cheaper than `decode`. Raises `CodecError`."""
    for _, size, start, stop in _segments(data):
        if size == _TABLE:
            return decode_table(data[start + 4 : stop])
    return None


def raw_headers(data: bytes, names: Container[bytes]) -> dict[bytes, bytes]:
    """Return the values of these headers undecoded, as `fields.encode_value` gives them. Raises `CodecError`."""
    for _, size, start, stop in _segments(data):
        if size == _TABLE:
            return entries.pick(data, start + 4, stop, names)
    return {}


def raw_text(data: bytes, name: str) -> bytes | None:
    """Return a property that is text, None where the message has none of it. Raises `CodecError`."""
    for present, _, start, stop in _segments(data):
        if present == name:
            return data[start + 1 : stop]
    return None


def edited(
    data: bytes,
    *,
    drop: frozenset[str] = frozenset(),
    drop_headers: Container[bytes] = (),
    set_headers: Mapping[bytes, Field | bytes] = MappingProxyType({}),
) -> bytes:
    """Return the properties without those named in `drop`, and with some headers dropped and some set.

    Made for replay: what is not named keeps its bytes. A header that is set comes last in the table and replaces all of
    its name; its value can be bytes that `fields.encode_value` or `raw_headers` gave. A table that loses its last
    header is left out. Raises `CodecError`, and `ValueError` where `drop` names something that is no property.
    """
    if not drop <= _NAMES:
        raise ValueError(f"AMQP has no property {', '.join(sorted(drop - _NAMES))}.")
    segments = _segments(data)
    flags = data[0] << 8 | data[1]
    added = b"".join(
        [
            encode_name(name) + (value if isinstance(value, bytes) else encode_value(value))
            for name, value in set_headers.items()
        ]
    )
    if added and not flags & _HEADERS:
        flags |= _HEADERS
        before = [segment for segment in segments if _FLAGS[segment[0]] > _HEADERS]
        place = before[-1][3] if before else 2
        segments = (*before, ("headers", _TABLE, place, place), *segments[len(before) :])
    parts = [b""]
    kept = 2  # what stands before this place is in `parts`, or dropped
    for name, size, start, stop in segments:
        if name in drop:
            flags &= ~_FLAGS[name]
            parts.append(data[kept:start])
            kept = stop
        elif size == _TABLE:
            old = b"" if start == stop else entries.without(data, start + 4, stop, drop_headers, set_headers)
            table = old + added
            parts.append(data[kept:start])
            kept = stop
            if table or stop == start + 4:
                parts += (_LENGTH.pack(len(table)), table)
            else:
                flags &= ~_HEADERS
    parts.append(data[kept:])
    parts[0] = flags.to_bytes(2, "big")
    return b"".join(parts)


@lru_cache(maxsize=64)
def _present(flags: int) -> tuple[tuple[str, int], ...]:
    """Return names and sizes of the properties that these flags announce."""
    return tuple((name, _SIZES.get(name, 0)) for name, flag in _FLAGS.items() if flags & flag)


@lru_cache(maxsize=8)
def _segments(data: bytes) -> tuple[tuple[str, int, int, int], ...]:
    """Return each property that is present: name, size, and where its bytes begin and end, its length included.

    A message's properties are looked at several times in a row.
    """
    segments = []
    at, end = 2, len(data)
    if end < 2:
        raise CodecError("The message's properties are cut off.")
    for name, size in _present(data[0] << 8 | data[1] & 0xFC):
        start = at
        if size > 0:
            at += size
        elif size == _TABLE:
            at += 4 + int.from_bytes(data[at : at + 4], "big")
        else:
            at += 1 + data[at] if at < end else 1
        if at > end:
            raise CodecError(f"The message's properties are cut off within {name}.")
        segments.append((name, size, start, at))
    if at != end:
        raise CodecError("The message's properties are longer than their flags specify.")
    return tuple(segments)


def _encoded(name: str, value: Any) -> bytes:
    size = _SIZES.get(name, 0)
    if size == _TABLE:
        table = encode_table(value)
        return _LENGTH.pack(len(table)) + table
    if size:
        if not 0 <= value < 1 << 8 * size:
            raise CodecError(f"The property {name} must be between 0 and {(1 << 8 * size) - 1}, not {value}.")
        return int(value).to_bytes(size, "big")
    if len(value) > 255:
        raise CodecError(f"The property {name} has {len(value)} bytes; AMQP allows 255.")
    return b"%c%b" % (len(value), value)
