"""Fast access to the entries of an AMQP field table, without decoding their values.

Each function reads the table in `data[start:end]`. A raw value is a type code followed by the value's bytes, as
returned by `fields.encode_value`.
"""

import struct
from collections.abc import Container
from typing import Final

from brokers.rabbitmq.amqp.fields import SIZES, CodecError, decode_table

# For each type code, the number of bytes to the next entry. 0 means that the value has a length prefix. Unknown codes
# skip past the end of any table.
_STEPS: Final = tuple(
    0 if message in b"SxFA" else 1 + SIZES[message] if message in SIZES else 1 << 40 for message in range(256)
)
_length = struct.Struct(">I").unpack_from


def split_table(
    data: bytes, start: int, end: int, drop: Container[bytes], copy: Container[bytes] = ()
) -> tuple[bytes, bytes]:
    """Return a table's entries that aren't named in `drop`, and those named in `copy`. Raises `CodecError`."""
    remaining, copied = [], []
    at = start
    try:
        while at < end:
            entry = at
            at += 1 + data[at]
            name = data[entry + 1 : at]
            at += _STEPS[data[at]] or 5 + _length(data, at + 1)[0]
            if name not in drop:
                remaining.append(data[entry:at])
            if name in copy:
                copied.append(data[entry:at])
    except IndexError, struct.error:
        at = end + 1
    if at != end:
        raise _build_malformed_table_error(data[start:end])
    return b"".join(remaining), b"".join(copied)


def get_raw_values(data: bytes, start: int, end: int, names: Container[bytes]) -> dict[bytes, bytes]:
    """Return the raw values of `names`. If a name is repeated, the first value is used. Raises `CodecError`."""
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
    except IndexError, struct.error:
        at = end + 1
    if at != end:
        raise _build_malformed_table_error(data[start:end])
    return values


def list_raw_values(data: bytes, start: int, end: int) -> list[tuple[bytes, bytes]]:
    """Return the name and the raw value of every entry, including repeated names. Raises `CodecError`."""
    values = []
    at = start
    try:
        while at < end:
            entry = at
            at += 1 + data[at]
            value = at
            at += _STEPS[data[at]] or 5 + _length(data, at + 1)[0]
            values.append((data[entry + 1 : value], data[value:at]))
    except IndexError, struct.error:
        at = end + 1
    if at != end:
        raise _build_malformed_table_error(data[start:end])
    return values


def _build_malformed_table_error(table: bytes) -> CodecError:
    try:
        decode_table(table)
    except CodecError as error:
        return error
    return CodecError("The headers are cut off.")
