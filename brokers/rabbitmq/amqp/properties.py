"""Encodes, decodes and edits message properties, such as the content type, headers and delivery mode.

Throughout Warren, `properties: bytes` is the wire format: two bytes of property flags, followed by the values of the
properties that are present. A message that was read over AMQP 1.0 has one more, which RabbitMQ never sends: see
`amqp10.message`.
"""

import struct
from collections.abc import Collection, Container, Mapping, Sequence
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
    encode_header_name,
    encode_table,
    encode_value,
)

# The encoding of a message without properties.
NONE: Final = b"\x00\x00"


@dataclass(frozen=True, slots=True)
class Properties:
    """A message's decoded properties. Absent properties are None.

    Text values are bytes, because AMQP doesn't specify their encoding. `timestamp` is in Unix seconds, and `expiration`
    is a number of milliseconds as text.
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
    # The sections of an AMQP 1.0 message, which take up the remaining bytes.
    amqp10: bytes | None = None


# The size of each property in bytes. 0 marks a length-prefixed string.
_TABLE: Final = -1
_REST: Final = -2
_SIZES: Final = {"amqp10": _REST, "headers": _TABLE, "delivery_mode": 1, "priority": 1, "timestamp": 8}
_FLAGS: Final = {name: 1 << (15 - place) for place, name in enumerate(Properties.__slots__)}
_NAMES: Final = frozenset(_FLAGS)
_HEADERS: Final = _FLAGS["headers"]
_ORIGINAL: Final = _FLAGS["amqp10"]
_LENGTH: Final = struct.Struct(">I")


def decode_properties(data: bytes) -> Properties:
    """Decode a message's properties. Raises `CodecError`."""
    values: dict[str, Any] = {}
    for name, size, start, stop in _locate_properties(data):
        if size == _TABLE:
            values[name] = decode_table(data[start + 4 : stop])
        elif size == _REST:
            values[name] = data[start:]
        else:
            values[name] = int.from_bytes(data[start:stop], "big") if size else data[start + 1 : stop]
    return Properties(**values)


def encode_properties(properties: Properties) -> bytes:
    """Encode properties in the wire format. Raises `CodecError` if a value doesn't fit."""
    flags = 0
    parts = [b""]
    for name, flag in _FLAGS.items():
        value = getattr(properties, name)
        if value is not None:
            flags |= flag
            parts.append(_encode_property(name, value))
    parts[0] = flags.to_bytes(2, "big")
    return b"".join(parts)


def decode_headers(data: bytes) -> Table | None:
    """Decode only the headers, which is cheaper than all properties. None if there are none. Raises `CodecError`."""
    for _, size, start, stop in _locate_properties(data):
        if size == _TABLE:
            return decode_table(data[start + 4 : stop])
    return None


def get_raw_headers(data: bytes, names: Container[bytes]) -> dict[bytes, bytes]:
    """Return the named headers' values, still encoded as by `fields.encode_value`. Raises `CodecError`."""
    for _, size, start, stop in _locate_properties(data):
        if size == _TABLE:
            return entries.get_raw_values(data, start + 4, stop, names)
    return {}


def get_text_property(data: bytes, name: str) -> bytes | None:
    """Return a text property's bytes, or None if the property is absent. Raises `CodecError`."""
    for present, _, start, stop in _locate_properties(data):
        if present == name:
            return data[start + 1 : stop]
    return None


@lru_cache(maxsize=64)
def split_properties(data: bytes) -> tuple[Mapping[str, bytes], Sequence[tuple[bytes, bytes]]]:
    """Return the bytes of each property by name, and the headers without decoding their values. Raises `CodecError`."""
    values = {}
    headers = []
    for name, size, start, stop in _locate_properties(data):
        if size == _TABLE:
            headers = entries.list_raw_values(data, start + 4, stop)
        elif size != _REST:
            values[name] = data[start:stop] if size else data[start + 1 : stop]
    return values, headers


def join_properties(values: Mapping[str, bytes], table: bytes, original: bytes) -> bytes:
    """Return the properties of an AMQP 1.0 message. The values are as in `split_properties`."""
    flags = _combine_flags(frozenset(values)) | _ORIGINAL | (_HEADERS if table else 0)
    parts = [flags.to_bytes(2)]
    for name, size in _list_present_properties(flags & ~_ORIGINAL):
        if size == _TABLE:
            parts += (_LENGTH.pack(len(table)), table)
        else:
            parts.append(values[name] if size else b"%c%b" % (len(values[name]), values[name]))
    parts.append(original)
    return b"".join(parts)


def get_original(data: bytes) -> bytes:
    """Return the sections of a message that was read over AMQP 1.0, or else empty bytes. Raises `CodecError`."""
    if len(data) < 2 or not data[1] & _ORIGINAL:
        return b""
    return next((data[start:] for _, size, start, _ in _locate_properties(data) if size == _REST), b"")


def replace_original(data: bytes, original: bytes) -> bytes:
    return data.removesuffix(get_original(data)) + original


def edit_properties(
    data: bytes,
    *,
    drop: frozenset[str] = frozenset(),
    drop_headers: Collection[bytes] = (),
    set_headers: Mapping[bytes, Field | bytes] = MappingProxyType({}),
) -> bytes:
    """Return a message's encoded properties with the given changes. All other bytes are preserved.

    - `drop` names the properties to remove.
    - `drop_headers` names the headers to remove.
    - `set_headers` holds the headers to add or replace, as Fields or encoded bytes.

    If no headers remain, the headers property is removed. Raises `CodecError`, or `ValueError` if `drop` names an
    unknown property.
    """
    if not drop <= _NAMES:
        raise ValueError(f"AMQP has no property {', '.join(sorted(drop - _NAMES))}.")
    remaining, _ = split_headers(data, {*drop_headers, *set_headers} if set_headers else drop_headers)
    return replace_headers(data, remaining + encode_headers(set_headers), drop)


def encode_headers(headers: Mapping[bytes, Field | bytes]) -> bytes:
    """Encode headers as table entries. A bytes value is treated as already encoded. Raises `CodecError`."""
    return b"".join(
        [
            encode_header_name(name) + (value if isinstance(value, bytes) else encode_value(value))
            for name, value in headers.items()
        ]
    )


def split_headers(data: bytes, drop: Container[bytes], copy: Container[bytes] = ()) -> tuple[bytes, bytes]:
    """Return the encoded headers that aren't named in `drop`, and those named in `copy`. Raises `CodecError`."""
    for _, size, start, stop in _locate_properties(data):
        if size == _TABLE:
            return entries.split_table(data, start + 4, stop, drop, copy)
    return b"", b""


def replace_headers(data: bytes, table: bytes, drop: frozenset[str] = frozenset()) -> bytes:
    """Replace the headers with `table` and remove the properties named in `drop`. Raises `CodecError`."""
    segments = _locate_properties(data)
    flags = data[0] << 8 | data[1]
    if table and not flags & _combine_flags(drop):
        for _, size, start, stop in segments:
            if size == _TABLE:
                return b"".join((data[:start], _LENGTH.pack(len(table)), table, data[stop:]))
    if table and not flags & _HEADERS:
        flags |= _HEADERS
        before = [segment for segment in segments if _FLAGS[segment[0]] > _HEADERS]
        place = before[-1][3] if before else 2
        segments = (*before, ("headers", _TABLE, place, place), *segments[len(before) :])
    parts = [b""]
    kept = 2  # everything before this offset is in `parts` or was dropped
    for name, size, start, stop in segments:
        if name in drop:
            flags &= ~_FLAGS[name]
            parts.append(data[kept:start])
            kept = stop
        elif size == _TABLE:
            parts.append(data[kept:start])
            kept = stop
            if table or stop == start + 4:
                parts += (_LENGTH.pack(len(table)), table)
            else:
                flags &= ~_HEADERS
    parts.append(data[kept:])
    parts[0] = flags.to_bytes(2, "big")
    return b"".join(parts)


@lru_cache(maxsize=256)
def _combine_flags(names: frozenset[str]) -> int:
    return sum(_FLAGS[name] for name in names)


@lru_cache(maxsize=64)
def _list_present_properties(flags: int) -> tuple[tuple[str, int], ...]:
    """Return the name and size of each property whose flag is set."""
    return tuple((name, _SIZES.get(name, 0)) for name, flag in _FLAGS.items() if flags & flag)


@lru_cache(maxsize=64)
def _locate_properties(data: bytes) -> tuple[tuple[str, int, int, int], ...]:
    """Return the name, size, start and end of each property that is present, including any length prefix.

    The result is cached because a message's properties are usually read several times in a row.
    """
    segments = []
    at, end = 2, len(data)
    if end < 2:
        raise CodecError("The message's properties are cut off.")
    for name, size in _list_present_properties(data[0] << 8 | data[1] & 0xFC):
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
    # RabbitMQ passes on the two lowest flags, so only the remaining bytes show that there are sections.
    if at < end and data[1] & _ORIGINAL:
        segments.append(("amqp10", _REST, at, end))
    elif at != end:
        raise CodecError("The message's properties are longer than their flags specify.")
    return tuple(segments)


def _encode_property(name: str, value: Any) -> bytes:
    size = _SIZES.get(name, 0)
    if size == _TABLE:
        table = encode_table(value)
        return _LENGTH.pack(len(table)) + table
    if size == _REST:
        return bytes(value)
    if size:
        if not 0 <= value < 1 << 8 * size:
            raise CodecError(f"The property {name} must be between 0 and {(1 << 8 * size) - 1}, not {value}.")
        return int(value).to_bytes(size, "big")
    if len(value) > 255:
        raise CodecError(f"The property {name} has {len(value)} bytes; AMQP allows 255.")
    return b"%c%b" % (len(value), value)
