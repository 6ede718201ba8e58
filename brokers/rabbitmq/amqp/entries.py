"""Entries of a field table found by their lengths, without decoding a value: for paths that many messages take.

A table lies in `data` from `start` to `end`. A raw value is a type letter and bytes, as `fields.encode_value` gives.
"""

from __future__ import annotations

import struct
from collections.abc import Container
from typing import Final

from brokers.rabbitmq.amqp.fields import SIZES, CodecError, decode_table

# Bytes from a type letter to the next entry; 0 where a length says it; beyond any end for a letter without a meaning.
_STEPS: Final = tuple(
    0 if letter in b"SxFA" else 1 + SIZES[letter] if letter in SIZES else 1 << 40 for letter in range(256)
)
_length = struct.Struct(">I").unpack_from


def without(data: bytes, start: int, end: int, names: Container[bytes], others: Container[bytes] = ()) -> bytes:
    """Return the table's bytes without the entries whose name is in one of the two. Raises `CodecError`."""
    parts = []
    at = kept = start
    try:
        while at < end:
            entry = at
            at += 1 + data[at]
            name = data[entry + 1 : at]
            at += _STEPS[data[at]] or 5 + _length(data, at + 1)[0]
            if name in names or name in others:
                parts.append(data[kept:entry])
                kept = at
    except (IndexError, struct.error):
        at = end + 1
    if at != end:
        raise _malformed(data[start:end])
    parts.append(data[kept:end])
    return b"".join(parts)


def pick(data: bytes, start: int, end: int, names: Container[bytes]) -> dict[bytes, bytes]:
    """Return the raw values of these names, the first of each. Raises `CodecError`."""
    values: dict[bytes, bytes] = {}
    at = start
    try:
        while at < end:
            entry = at
            at += 1 + data[at]
            name = data[entry + 1 : at]
            value = at
            at += _STEPS[data[at]] or 5 + _length(data, at + 1)[0]
            if name in names and name not in values:
                values[name] = data[value:at]
    except (IndexError, struct.error):
        at = end + 1
    if at != end:
        raise _malformed(data[start:end])
    return values


def _malformed(table: bytes) -> CodecError:
    try:
        decode_table(table)
    except CodecError as error:
        return error
    return CodecError("The headers are cut off.")
