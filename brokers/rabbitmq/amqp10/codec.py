"""The type system of AMQP 1.0. Pure."""

from __future__ import annotations

import struct
from dataclasses import dataclass
from io import BytesIO
from typing import Any

_CONSTANTS = {0x40: None, 0x41: True, 0x42: False, 0x43: 0, 0x44: 0, 0x45: ()}
# The high four bits of a format code give the bytes of a value, or from 0xA on those of its size.
_WIDTHS = {0x5: 1, 0x6: 2, 0x7: 4, 0x8: 8, 0x9: 16, 0xA: 1, 0xB: 4, 0xC: 1, 0xD: 4, 0xE: 1, 0xF: 4}
_UNSIGNED = {0x50, 0x52, 0x53, 0x56, 0x60, 0x70, 0x80}
_TEXTS = {0xA1, 0xA3, 0xB1, 0xB3}
_LISTS = {0xC0, 0xD0}


class Symbol(str):
    """A text that is sent as a symbol."""


class UByte(int):
    """A number that is sent as a ubyte. A plain int is sent as a uint."""


@dataclass(frozen=True, slots=True)
class Described:
    """A performative, a section of a message, or another value with a descriptor."""

    code: int
    value: Any

    def field(self, index: int) -> Any:
        """Return a field of a list; None where the sender left it out."""
        return self.value[index] if isinstance(self.value, list) and index < len(self.value) else None


def encode(value: object) -> bytes:
    """Return the bytes of a value. Raises TypeError."""
    match value:
        case None | bool():
            return {None: b"\x40", True: b"\x41", False: b"\x42"}[value]
        case int():
            return b"\x50" + value.to_bytes(1) if isinstance(value, UByte) else b"\x70" + value.to_bytes(4)
        case str():
            return _sized(0xB3 if isinstance(value, Symbol) else 0xB1, value.encode())
        case bytes():
            return _sized(0xB0, value)
        case list():
            return _sized(0xD0, len(value).to_bytes(4) + b"".join(map(encode, value)))
        case dict():
            pairs = b"".join(encode(key) + encode(item) for key, item in value.items())
            return _sized(0xD1, (2 * len(value)).to_bytes(4) + pairs)
        case Described():
            return bytes((0x00, 0x53, value.code)) + encode(value.value)
    raise TypeError(f"{type(value).__name__} can't be encoded as AMQP 1.0.")


def decode(data: bytes) -> list[Any]:
    """Return the values in some bytes. Raises ValueError.

    What the probe never reads stays bytes: maps, arrays, signed numbers and the like.
    """
    stream, values = BytesIO(data), []
    try:
        while stream.tell() < len(data):
            values.append(_value(stream))
    except (KeyError, RecursionError) as error:
        raise ValueError("The data is not valid AMQP 1.0.") from error
    return values


def _sized(code: int, data: bytes) -> bytes:
    return struct.pack(">BI", code, len(data)) + data


def _value(stream: BytesIO) -> Any:
    code = _read(stream, 1)[0]
    if code == 0x00:
        descriptor = _value(stream)
        return Described(descriptor if isinstance(descriptor, int) else -1, _value(stream))
    if code in _CONSTANTS:
        return _CONSTANTS[code]
    width = _WIDTHS[code >> 4]
    data = _read(stream, width)
    if code >= 0xA0:
        data = _read(stream, int.from_bytes(data))
    if code in _UNSIGNED:
        return int.from_bytes(data)
    if code in _TEXTS:
        return data.decode(errors="replace")
    return decode(data[width:]) if code in _LISTS else data


def _read(stream: BytesIO, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise ValueError("An AMQP 1.0 value is cut off.")
    return data
