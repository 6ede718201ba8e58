"""Encodes, splits and decodes AMQP 1.0 values. Functions that read raise CodecError for malformed data."""

import struct
from typing import Any, Final, NamedTuple
from uuid import UUID

from brokers.rabbitmq.amqp.fields import CodecError

NULL: Final = b"\x40"
BINARY, STRING, SYMBOL = 0xA0, 0xA1, 0xA3
TIMESTAMP, UUID_CODE = 0x83, 0x98
# Added to a format code, this gives its form with four-byte sizes.
WIDE: Final = 0x10
# Below the limit of field tables, so that every decoded value fits in one.
_DEEPEST: Final = 32
_MALFORMED: Final = "The data is not valid AMQP 1.0."
# The size of a value with its format code. It is 0 for a variable size, and past any end for an unknown code.
_SIZES: Final = tuple(
    0 if code == 0 or code >= 0xA0 else 1 << 40 if code < 0x40 else 1 + (0, 1, 2, 4, 8, 16)[(code >> 4) - 4]
    for code in range(256)
)
_CONSTANTS: Final = {0x40: None, 0x41: True, 0x42: False, 0x43: 0, 0x44: 0}
_UNSIGNED: Final = frozenset({0x50, 0x52, 0x53, 0x60, 0x70, 0x80})
_SIGNED: Final = frozenset({0x51, 0x54, 0x55, 0x61, 0x71, 0x81, TIMESTAMP})
_FLOATS: Final = {0x72: struct.Struct(">xf"), 0x82: struct.Struct(">xd")}
TEXTS: Final = frozenset({STRING, SYMBOL, STRING + WIDE, SYMBOL + WIDE})
MAPS: Final = frozenset({0xC1, 0xD1})
LISTS: Final = frozenset({0x45, 0xC0, 0xD0, 0xE0, 0xF0})
_COMPOUND: Final = struct.Struct(">BII")


class Symbol(str):
    """A string that is encoded as a symbol."""

    __slots__ = ()


class Encoded(bytes):
    """A value that `encode` passes through."""


class Described(NamedTuple):
    """A described type, such as a performative or a message section."""

    descriptor: Any
    value: Any


def encode(value: object) -> bytes:
    """Encode a value. An int becomes a uint."""
    match value:
        case None | bool():
            return NULL if value is None else b"\x41" if value else b"\x42"
        case int():
            return b"\x70" + (value & 0xFFFFFFFF).to_bytes(4)
        case str():
            return encode_bytes(SYMBOL if isinstance(value, Symbol) else STRING, value.encode())
        case bytes():
            return value if isinstance(value, Encoded) else encode_bytes(BINARY, value)
        case Described():
            return bytes((0x00, 0x53, value.descriptor)) + encode(value.value)
        case list():
            return join_list([encode(item) for item in value])
        case dict():
            return join_map([encode(item) for pair in value.items() for item in pair])
    raise TypeError(f"{type(value).__name__} can't be encoded as AMQP 1.0.")


def encode_bytes(code: int, data: bytes) -> bytes:
    """Encode a binary, string or symbol. The format code is widened if the data needs that."""
    if code & WIDE or len(data) > 255:
        return b"%c%b%b" % (code | WIDE, len(data).to_bytes(4), data)
    return b"%c%c%b" % (code, len(data), data)


def join_list(items: list[bytes], code: int = 0xD0) -> bytes:
    data = b"".join(items)
    return _COMPOUND.pack(code, len(data) + 4, len(items)) + data


def join_map(keys_and_values: list[bytes]) -> bytes:
    return join_list(keys_and_values, 0xD1)


def get_bytes(encoded: bytes) -> bytes:
    """Return the content of a binary, string or symbol."""
    return encoded[5:] if encoded[0] & WIDE else encoded[2:]


def find_end(data: bytes, at: int) -> int:
    """Return where the value that starts at `at` ends."""
    missing = 1
    try:
        while missing:
            code = data[at]
            if code:
                at += _SIZES[code] or (5 + int.from_bytes(data[at + 1 : at + 5]) if code & WIDE else 2 + data[at + 1])
                missing -= 1
            else:
                at += 1
                missing += 1
    except IndexError as error:
        raise CodecError(_MALFORMED) from error
    if at > len(data):
        raise CodecError(_MALFORMED)
    return at


def split(data: bytes, at: int = 0) -> list[bytes]:
    """Return a sequence's encoded values."""
    values = []
    end = len(data)
    while at < end:
        start = at
        code = data[at]
        if size := _SIZES[code]:
            at += size
        elif code and not code & WIDE and at + 1 < end:
            at += 2 + data[at + 1]
        else:
            at = find_end(data, at)
        values.append(data[start:at])
    if at > end:
        raise CodecError(_MALFORMED)
    return values


def list_items(encoded: bytes) -> list[bytes]:
    """Return the encoded items of a list or an array, or a map's keys and values in turn."""
    code = encoded[0]
    start = 9 if code & WIDE else 3
    if code >= 0xE0:
        return _list_array_items(encoded, start)
    if code in {0x40, 0x45}:
        return []
    if code < 0xC0:
        raise CodecError(_MALFORMED)
    items = split(encoded, start)
    if code in MAPS and len(items) % 2:
        raise CodecError(_MALFORMED)
    return items


def _list_array_items(encoded: bytes, at: int) -> list[bytes]:
    count = int.from_bytes(encoded[at // 2 + 1 : at])
    while encoded[at : at + 1] == b"\x00":
        at = find_end(encoded, at + 1)
    code = encoded[at : at + 1]
    # An item such as `true` takes no space, so a few bytes could claim billions of them.
    if not code or count > len(encoded):
        raise CodecError(_MALFORMED)
    at += 1
    items = []
    width = 4 if code[0] & WIDE else 1
    for _ in range(count):
        start = at
        at += _SIZES[code[0]] - 1 if code[0] < 0xA0 else width + int.from_bytes(encoded[at : at + width])
        items.append(code + encoded[start:at])
    if at != len(encoded):
        raise CodecError(_MALFORMED)
    return items


def split_described(encoded: bytes) -> tuple[bytes, bytes]:
    """Return the encoded descriptor and value."""
    middle = find_end(encoded, 1)
    return encoded[1:middle], encoded[middle:]


def check_depth(depth: int) -> None:
    if depth > _DEEPEST:
        raise CodecError(f"The AMQP 1.0 value is nested deeper than {_DEEPEST} levels.")


def decode(encoded: bytes, depth: int = 0) -> Any:
    """Decode one value from `split` or `list_items`. Map keys become text, and decimals stay bytes."""
    code = encoded[0]
    if code in _CONSTANTS:
        return _CONSTANTS[code]
    if code in _UNSIGNED or code in _SIGNED:
        return int.from_bytes(encoded[1:], signed=code in _SIGNED)
    if code in TEXTS:
        return get_bytes(encoded).decode(errors="replace")
    if 0 < code < 0xA0 and code not in LISTS:
        return _decode_fixed_width(encoded)
    if 0xA0 <= code < 0xC0:
        return get_bytes(encoded)
    check_depth(depth)
    if not code:
        return Described(*(decode(part, depth + 1) for part in split_described(encoded)))
    items = [decode(item, depth + 1) for item in list_items(encoded)]
    return dict(zip(map(str, items[::2]), items[1::2], strict=True)) if code in MAPS else items


def _decode_fixed_width(encoded: bytes) -> object:
    code = encoded[0]
    data = encoded[1:]
    if code in _FLOATS:
        return _FLOATS[code].unpack(encoded)[0]
    if code == UUID_CODE:
        return UUID(bytes=data)
    if code == 0x73:
        return data.decode("utf-32-be", errors="replace")
    return data != b"\x00" if code == 0x56 else data
