"""AMQP field tables with their types: decoding and encoding keep every byte.

RabbitMQ's own parser and generator decide what a type letter means (`rabbit_binary_parser.erl`,
`rabbit_binary_generator.erl`), not the AMQP specification: `l` and `L` are both signed 64-bit integers there, and `s`
is a 16-bit integer. Clients for Python lose types (pika turns a double into an integer), so Warren has its own codec.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

# Tables and arrays within each other. A table nested deeper is refused: it would exhaust the stack.
DEEPEST: Final = 64


class CodecError(ValueError):
    """Bytes that are no AMQP field table, or a value that its type can't hold. The text is a sentence for a person."""


class Decimal(NamedTuple):
    """An AMQP decimal: `digits` divided by ten to the power of `scale`. 1.20 has scale 2 and digits 120."""

    scale: int
    digits: int

    def __str__(self) -> str:
        text = str(self.digits).rjust(self.scale + 1, "0")
        return f"{text[: -self.scale]}.{text[-self.scale :]}" if self.scale else text


class Field(msgspec.Struct, frozen=True, gc=False):
    """One AMQP value as on the wire.

    `tag` is RabbitMQ's type letter. `value` by tag: bool `t` (an integer where the byte is neither 0 nor 1); int `b B s
    u I i l L T`; float `f d`; `Decimal` `D`; bytes `S x`; tuple of `Field` `A`; `Table` `F`; None `V`.
    """

    tag: str
    value: Any


# Names and values in the order in which they were sent. A name can occur twice.
Table: TypeAlias = tuple[tuple[bytes, Field], ...]

# Type letter: how `struct` reads and writes it.
_NUMBERS: Final = {
    "b": struct.Struct(">b"),
    "B": struct.Struct(">B"),
    "s": struct.Struct(">h"),
    "u": struct.Struct(">H"),
    "I": struct.Struct(">i"),
    "i": struct.Struct(">I"),
    "l": struct.Struct(">q"),
    "L": struct.Struct(">q"),
    "T": struct.Struct(">Q"),
    "d": struct.Struct(">d"),
}
_FLOAT: Final = struct.Struct(">f")
_DECIMAL: Final = struct.Struct(">BI")
_LENGTH: Final = struct.Struct(">I")
_DOUBLE_BITS: Final = struct.Struct(">Q")

_WITH_LENGTH: Final = frozenset(b"SxFA")
# Bytes that a value takes by its type letter's byte, where no length stands in front of it.
SIZES: Final = {ord(tag): number.size for tag, number in _NUMBERS.items()} | {
    ord("t"): 1,
    ord("f"): 4,
    ord("D"): 5,
    ord("V"): 0,
}
_READ: Final = {ord(tag): (tag, number.unpack_from, number.size) for tag, number in _NUMBERS.items()}
_WRITE: Final = {tag: (ord(tag), struct.Struct(">B" + number.format[1:]).pack) for tag, number in _NUMBERS.items()}
_WRITE_LENGTH: Final = struct.Struct(">BI").pack
_STRING: Final = ord("S")


def decode_table(data: bytes) -> Table:
    """Return a table's entries. `data` is the table without the length in front of it. Raises `CodecError`."""
    return _table(data, 0, len(data), 1)


def encode_table(table: Table) -> bytes:
    """Return the table's bytes, without a length in front. Raises `CodecError` for a value that its type can't hold."""
    return _table_bytes(table, 1)


def decode_value(data: bytes) -> Field:
    """Return the value that `encode_value` wrote. Raises `CodecError`."""
    if data:
        field, end = _value(data, 0, len(data), 1)
        if end == len(data):
            return field
    raise CodecError("The data is not a single AMQP value.")


def encode_value(field: Field) -> bytes:
    """Return a value as it stands after its name in a table: type letter, then value. Raises `CodecError`."""
    return _encoded(field, 1)


def encode_name(name: bytes) -> bytes:
    """Return a header's name as it stands in a table. Raises `CodecError` for more than 255 bytes."""
    if len(name) > 255:
        raise CodecError(f"The header name {_quoted(name)} has {len(name)} bytes; AMQP allows 255.")
    return b"%c%b" % (len(name), name)


def find(table: Table | None, name: bytes) -> Field | None:
    """Return the first value of that name, None where there is none."""
    for key, field in table or ():
        if key == name:
            return field
    return None


def _table(data: bytes, at: int, end: int, depth: int) -> Table:
    entries = []
    while at < end:
        start = at + 1
        at = start + data[at]
        if at >= end:
            raise CodecError("The field table is cut off in a header name.")
        name = data[start:at]
        field, at = _value(data, at, end, depth)
        entries.append((name, field))
    return tuple(entries)


def _array(data: bytes, at: int, end: int, depth: int) -> tuple[Field, ...]:
    fields = []
    while at < end:
        field, at = _value(data, at, end, depth)
        fields.append(field)
    return tuple(fields)


def _value(data: bytes, at: int, end: int, depth: int) -> tuple[Field, int]:
    """Read the value whose type letter stands at `at`; return it and where the next thing begins."""
    letter = data[at]
    at += 1
    if letter in _WITH_LENGTH:
        start = at + 4
        stop = start + int.from_bytes(data[at:start], "big")
        if start > end or stop > end:
            raise CodecError("The field table is cut off in a value.")
        if letter == _STRING:
            return Field("S", data[start:stop]), stop
        return _long(data, letter, start, stop, depth), stop
    number = _READ.get(letter)
    if number is not None:
        tag, unpack, size = number
        stop = at + size
        if stop > end:
            raise CodecError("The field table is cut off in a value.")
        return Field(tag, unpack(data, at)[0]), stop
    return _other(data, letter, at, end)


def _long(data: bytes, letter: int, start: int, stop: int, depth: int) -> Field:
    if letter == ord("x"):
        return Field("x", data[start:stop])
    if depth >= DEEPEST:
        raise CodecError(f"The headers are nested deeper than {DEEPEST} levels.")
    inner: Callable[[bytes, int, int, int], object] = _table if letter == ord("F") else _array
    return Field(chr(letter), inner(data, start, stop, depth + 1))


def _other(data: bytes, letter: int, at: int, end: int) -> tuple[Field, int]:
    size = SIZES.get(letter)
    if size is None:
        raise CodecError(f"RabbitMQ has no field type {chr(letter)!r}.")
    stop = at + size
    if stop > end:
        raise CodecError("The field table is cut off in a value.")
    tag = chr(letter)
    if tag == "t":
        return Field(tag, bool(data[at]) if data[at] < 2 else data[at]), stop
    if tag == "f":
        return Field(tag, _read_float(data[at:stop])), stop
    if tag == "D":
        return Field(tag, Decimal(*_DECIMAL.unpack_from(data, at))), stop
    return Field(tag, None), stop


def _table_bytes(table: Table, depth: int) -> bytes:
    return b"".join([encode_name(name) + _encoded(field, depth) for name, field in table])


def _encoded(field: Field, depth: int) -> bytes:
    """Return the type letter and the value."""
    tag, value = field.tag, field.value
    try:
        if tag in ("S", "x"):
            return _WRITE_LENGTH(ord(tag), len(value)) + value  # type: ignore[no-any-return]
        number = _WRITE.get(tag)
        if number is not None:
            return number[1](number[0], value)
        if tag in ("F", "A"):
            inner = _nested(field, depth)
            return _WRITE_LENGTH(ord(tag), len(inner)) + inner
        return tag.encode() + _other_bytes(tag, value)
    except CodecError:
        raise
    except (struct.error, TypeError, OverflowError, ValueError) as error:
        raise CodecError(f"The value {value!r:.80} does not fit the AMQP type {tag!r}.") from error


def _nested(field: Field, depth: int) -> bytes:
    if depth >= DEEPEST:
        raise CodecError(f"The headers are nested deeper than {DEEPEST} levels.")
    if field.tag == "F":
        return _table_bytes(field.value, depth + 1)
    return b"".join([_encoded(member, depth + 1) for member in field.value])


def _other_bytes(tag: str, value: Any) -> bytes:
    if tag == "t":
        return bytes((int(value),))
    if tag == "f":
        return _float_bytes(value)
    if tag == "D":
        return _DECIMAL.pack(*value)
    if tag == "V":
        return b""
    raise CodecError(f"RabbitMQ has no field type {tag!r}.")


def _read_float(data: bytes) -> float:
    """Read a 32-bit float. The bits of a NaN are moved by hand: the processor's conversion changes some."""
    bits = int.from_bytes(data, "big")
    if bits & 0x7F800000 == 0x7F800000 and bits & 0x7FFFFF:
        wide = (bits >> 31) << 63 | 0x7FF << 52 | (bits & 0x7FFFFF) << 29
        return float(_NUMBERS["d"].unpack(_DOUBLE_BITS.pack(wide))[0])
    return float(_FLOAT.unpack(data)[0])


def _float_bytes(value: float) -> bytes:
    if value == value:  # noqa: PLR0124 - only a NaN differs from itself
        return _FLOAT.pack(value)
    bits = int.from_bytes(_NUMBERS["d"].pack(value), "big")
    mantissa = bits >> 29 & 0x7FFFFF or 0x400000
    return _LENGTH.pack((bits >> 63) << 31 | 0x7F800000 | mantissa)


def _quoted(name: bytes) -> str:
    return repr(name[:40].decode(errors="replace"))
