"""A lossless codec for AMQP field tables.

Type codes follow RabbitMQ's implementation (`rabbit_binary_parser.erl`, `rabbit_binary_generator.erl`) rather than the
AMQP specification: `l` and `L` are both signed 64-bit integers, and `s` is a 16-bit integer. Warren has its own codec
because Python clients lose type information. For example, pika turns a double into an integer.
"""

import struct
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import msgspec

# The maximum nesting depth of tables and arrays. Deeper nesting is rejected because it could exhaust the stack.
DEEPEST: Final = 64


class CodecError(ValueError):
    """A field table is malformed, or a value doesn't fit its type. The error message is shown to users."""


class Decimal(NamedTuple):
    """An AMQP decimal: `digits` divided by ten to the power of `scale`. 1.20 has scale 2 and digits 120."""

    scale: int
    digits: int

    def __str__(self) -> str:
        text = str(self.digits).rjust(self.scale + 1, "0")
        return f"{text[: -self.scale]}.{text[-self.scale :]}" if self.scale else text


class Field(msgspec.Struct, frozen=True, gc=False):
    """A typed AMQP value.

    `tag` is RabbitMQ's type code, which determines the Python type of `value`:

    - `t`: bool, or int if the byte is neither 0 nor 1
    - `b B s u I i l L T`: int
    - `f d`: float
    - `D`: Decimal
    - `S x`: bytes
    - `A`: tuple of Field
    - `F`: Table
    - `V`: None
    """

    tag: str
    value: Any


# Name-value pairs in wire order. Names can repeat.
type Table = tuple[tuple[bytes, Field], ...]

# The `struct` format for each numeric type code.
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
# The size in bytes of each fixed-width type, keyed by the type code's byte value.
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
    """Decode a field table that has no length prefix. Raises `CodecError`."""
    return _read_table(data, 0, len(data), 1)


def encode_table(table: Table) -> bytes:
    """Encode a field table without a length prefix. Raises `CodecError` if a value doesn't fit its type."""
    return _encode_table_entries(table, 1)


def decode_value(data: bytes) -> Field:
    """Decode a value produced by `encode_value`. Raises `CodecError`."""
    if data:
        field, end = _read_value(data, 0, len(data), 1)
        if end == len(data):
            return field
    raise CodecError("The data is not a single AMQP value.")


def encode_value(field: Field) -> bytes:
    """Encode a field as its type code followed by its value. Raises `CodecError`."""
    return _encode_field(field, 1)


def encode_header_name(name: bytes) -> bytes:
    """Encode a header name with its length prefix. Raises `CodecError` if it exceeds 255 bytes."""
    if len(name) > 255:
        raise CodecError(f"The header name {_quote_name(name)} has {len(name)} bytes; AMQP allows 255.")
    return b"%c%b" % (len(name), name)


def find_field(table: Table | None, name: bytes) -> Field | None:
    """Return the first field with the given name, or None."""
    for key, field in table or ():
        if key == name:
            return field
    return None


def _read_table(data: bytes, at: int, end: int, depth: int) -> Table:
    entries = []
    while at < end:
        start = at + 1
        at = start + data[at]
        if at >= end:
            raise CodecError("The field table is cut off in a header name.")
        name = data[start:at]
        field, at = _read_value(data, at, end, depth)
        entries.append((name, field))
    return tuple(entries)


def _read_array(data: bytes, at: int, end: int, depth: int) -> tuple[Field, ...]:
    fields = []
    while at < end:
        field, at = _read_value(data, at, end, depth)
        fields.append(field)
    return tuple(fields)


def _read_value(data: bytes, at: int, end: int, depth: int) -> tuple[Field, int]:
    """Read the value whose type code is at offset `at`. Return the field and the next offset."""
    message = data[at]
    at += 1
    if message in _WITH_LENGTH:
        start = at + 4
        stop = start + int.from_bytes(data[at:start], "big")
        if start > end or stop > end:
            raise CodecError("The field table is cut off in a value.")
        if message == _STRING:
            return Field("S", data[start:stop]), stop
        return _read_variable_width_value(data, message, start, stop, depth), stop
    number = _READ.get(message)
    if number is not None:
        tag, unpack, size = number
        stop = at + size
        if stop > end:
            raise CodecError("The field table is cut off in a value.")
        return Field(tag, unpack(data, at)[0]), stop
    return _read_fixed_width_value(data, message, at, end)


def _read_variable_width_value(data: bytes, message: int, start: int, stop: int, depth: int) -> Field:
    if message == ord("x"):
        return Field("x", data[start:stop])
    if depth >= DEEPEST:
        raise CodecError(f"The headers are nested deeper than {DEEPEST} levels.")
    inner: Callable[[bytes, int, int, int], object] = _read_table if message == ord("F") else _read_array
    return Field(chr(message), inner(data, start, stop, depth + 1))


def _read_fixed_width_value(data: bytes, message: int, at: int, end: int) -> tuple[Field, int]:
    size = SIZES.get(message)
    if size is None:
        raise CodecError(f"RabbitMQ has no field type {chr(message)!r}.")
    stop = at + size
    if stop > end:
        raise CodecError("The field table is cut off in a value.")
    tag = chr(message)
    if tag == "t":
        return Field(tag, bool(data[at]) if data[at] < 2 else data[at]), stop
    if tag == "f":
        return Field(tag, _read_float(data[at:stop])), stop
    if tag == "D":
        return Field(tag, Decimal(*_DECIMAL.unpack_from(data, at))), stop
    return Field(tag, None), stop


def _encode_table_entries(table: Table, depth: int) -> bytes:
    return b"".join([encode_header_name(name) + _encode_field(field, depth) for name, field in table])


def _encode_field(field: Field, depth: int) -> bytes:
    tag, value = field.tag, field.value
    try:
        if tag in ("S", "x"):
            return _WRITE_LENGTH(ord(tag), len(value)) + value  # type: ignore[no-any-return]
        number = _WRITE.get(tag)
        if number is not None:
            return number[1](number[0], value)
        if tag in ("F", "A"):
            inner = _encode_container(field, depth)
            return _WRITE_LENGTH(ord(tag), len(inner)) + inner
        return tag.encode() + _encode_fixed_width_value(tag, value)
    except CodecError:
        raise
    except (struct.error, TypeError, OverflowError, ValueError) as error:
        raise CodecError(f"The value {value!r:.80} does not fit the AMQP type {tag!r}.") from error


def _encode_container(field: Field, depth: int) -> bytes:
    if depth >= DEEPEST:
        raise CodecError(f"The headers are nested deeper than {DEEPEST} levels.")
    if field.tag == "F":
        return _encode_table_entries(field.value, depth + 1)
    return b"".join([_encode_field(member, depth + 1) for member in field.value])


def _encode_fixed_width_value(tag: str, value: Any) -> bytes:
    if tag == "t":
        return bytes((int(value),))
    if tag == "f":
        return _encode_float(value)
    if tag == "D":
        return _DECIMAL.pack(*value)
    if tag == "V":
        return b""
    raise CodecError(f"RabbitMQ has no field type {tag!r}.")


def _read_float(data: bytes) -> float:
    """Decode a 32-bit float. NaNs are converted by hand, because the CPU's conversion would change their bits."""
    bits = int.from_bytes(data, "big")
    if bits & 0x7F800000 == 0x7F800000 and bits & 0x7FFFFF:
        wide = (bits >> 31) << 63 | 0x7FF << 52 | (bits & 0x7FFFFF) << 29
        return float(_NUMBERS["d"].unpack(_DOUBLE_BITS.pack(wide))[0])
    return float(_FLOAT.unpack(data)[0])


def _encode_float(value: float) -> bytes:
    if value == value:  # noqa: PLR0124 - only a NaN differs from itself
        return _FLOAT.pack(value)
    bits = int.from_bytes(_NUMBERS["d"].pack(value), "big")
    mantissa = bits >> 29 & 0x7FFFFF or 0x400000
    return _LENGTH.pack((bits >> 63) << 31 | 0x7F800000 | mantissa)


def _quote_name(name: bytes) -> str:
    return repr(name[:40].decode(errors="replace"))
