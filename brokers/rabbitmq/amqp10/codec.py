"""Encodes and decodes AMQP 1.0 types."""

import struct
from dataclasses import dataclass
from io import BytesIO
from typing import Any

_CONSTANTS = {0x40: None, 0x41: True, 0x42: False, 0x43: 0, 0x44: 0, 0x45: ()}
# A format code's high four bits give the width of the value or, from 0xA up, the width of its size prefix.
_WIDTHS = {0x5: 1, 0x6: 2, 0x7: 4, 0x8: 8, 0x9: 16, 0xA: 1, 0xB: 4, 0xC: 1, 0xD: 4, 0xE: 1, 0xF: 4}
_UNSIGNED = {0x50, 0x52, 0x53, 0x56, 0x60, 0x70, 0x80}
_TEXTS = {0xA1, 0xA3, 0xB1, 0xB3}
_LISTS = {0xC0, 0xD0}


class Symbol(str):
    """A string that is encoded as an AMQP symbol."""


class UByte(int):
    """An integer that is encoded as a ubyte. A plain int is encoded as a uint."""


@dataclass(frozen=True, slots=True)
class Described:
    """An AMQP described type, such as a performative or a message section."""

    code: int
    value: Any

    def get_field(self, index: int) -> Any:
        """Return the list field at `index`, or None if the sender omitted it."""
        return self.value[index] if isinstance(self.value, list) and index < len(self.value) else None


def encode(value: object) -> bytes:
    """Encode a value as AMQP 1.0. Raises TypeError for an unsupported type."""
    match value:
        case None | bool():
            return {None: b"\x40", True: b"\x41", False: b"\x42"}[value]
        case int():
            return b"\x50" + value.to_bytes(1) if isinstance(value, UByte) else b"\x70" + value.to_bytes(4)
        case str():
            return _encode_with_size_prefix(0xB3 if isinstance(value, Symbol) else 0xB1, value.encode())
        case bytes():
            return _encode_with_size_prefix(0xB0, value)
        case list():
            return _encode_with_size_prefix(0xD0, len(value).to_bytes(4) + b"".join(map(encode, value)))
        case dict():
            pairs = b"".join(encode(key) + encode(item) for key, item in value.items())
            return _encode_with_size_prefix(0xD1, (2 * len(value)).to_bytes(4) + pairs)
        case Described():
            return bytes((0x00, 0x53, value.code)) + encode(value.value)
    raise TypeError(f"{type(value).__name__} can't be encoded as AMQP 1.0.")


def decode(data: bytes) -> list[Any]:
    """Decode a sequence of AMQP 1.0 values. Raises ValueError.

    Types that Warren doesn't need, such as maps, arrays and signed numbers, are left as bytes.
    """
    stream, values = BytesIO(data), []
    try:
        while stream.tell() < len(data):
            values.append(_read_value(stream))
    except (KeyError, RecursionError) as error:
        raise ValueError("The data is not valid AMQP 1.0.") from error
    return values


def _encode_with_size_prefix(code: int, data: bytes) -> bytes:
    return struct.pack(">BI", code, len(data)) + data


def _read_value(stream: BytesIO) -> Any:
    code = _read_exactly(stream, 1)[0]
    if code == 0x00:
        descriptor = _read_value(stream)
        return Described(descriptor if isinstance(descriptor, int) else -1, _read_value(stream))
    if code in _CONSTANTS:
        return _CONSTANTS[code]
    width = _WIDTHS[code >> 4]
    data = _read_exactly(stream, width)
    if code >= 0xA0:
        data = _read_exactly(stream, int.from_bytes(data))
    if code in _UNSIGNED:
        return int.from_bytes(data)
    if code in _TEXTS:
        return data.decode(errors="replace")
    return decode(data[width:]) if code in _LISTS else data


def _read_exactly(stream: BytesIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ValueError("An AMQP 1.0 value is cut off.")
    return data
