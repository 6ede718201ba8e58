"""Converts single values between AMQP 1.0 and AMQP 0-9-1. Both sides are encoded, and errors are CodecError."""

from contextlib import suppress
from typing import Final
from uuid import UUID

from brokers.rabbitmq.amqp import fields
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp10 import codec

# The types that have the same bytes in both protocols.
_INTEGER_TAGS: Final = {0x50: b"B", 0x51: b"b", 0x60: b"u", 0x61: b"s", 0x70: b"i", 0x71: b"I", 0x81: b"l"}
_TAGS: Final = {0x40: b"V", 0x56: b"t", 0x72: b"f", 0x82: b"d"} | _INTEGER_TAGS
_CODES: Final = {tag[0]: bytes([code]) for code, tag in _TAGS.items()} | {ord("L"): b"\x81"}
# The other integers and booleans, with their 0-9-1 type.
_SHORT_FORMS: Final = {0x41: "t", 0x42: "t", 0x43: "i", 0x52: "i", 0x54: "I", 0x44: "l", 0x53: "l", 0x55: "l"}
_ULONGS: Final = frozenset({0x44, 0x53, 0x80})
_LARGEST: Final = 2**63 - 1


def encode_sized(tag: bytes, data: bytes) -> bytes:
    """Encode a 0-9-1 string, byte array, array or table."""
    return b"%b%b%b" % (tag, len(data).to_bytes(4), data)


def to_field(value: bytes, depth: int = 0) -> bytes:
    """Return the closest 0-9-1 value. A UUID or a character becomes text, and a timestamp loses its milliseconds."""
    code = value[0]
    if code in codec.TEXTS:
        return encode_sized(b"S", codec.get_bytes(value))
    if code in _TAGS:
        return _TAGS[code] + value[1:]
    if code and code not in codec.LISTS and code not in codec.MAPS:
        return fields.encode_value(_convert_scalar(value))
    codec.check_depth(depth)
    if not code:
        descriptor, described = (to_field(part, depth + 1) for part in codec.split_described(value))
        return encode_sized(b"F", b"\x0adescriptor%b\x05value%b" % (descriptor, described))
    items = codec.list_items(value)
    if code in codec.LISTS:
        return encode_sized(b"A", b"".join([to_field(item, depth + 1) for item in items]))
    pairs = zip(items[::2], items[1::2], strict=True)
    entries = [fields.encode_header_name(to_text(key)[:255]) + to_field(item, depth + 1) for key, item in pairs]
    return encode_sized(b"F", b"".join(entries))


def to_text(value: bytes) -> bytes:
    """Return a key or an ID as text. A binary keeps its bytes."""
    return codec.get_bytes(value) if 0xA0 <= value[0] < 0xC0 else str(codec.decode(value)).encode(errors="replace")


def _convert_scalar(value: bytes) -> Field:
    decoded = codec.decode(value)
    if value[0] in _SHORT_FORMS:
        return Field(_SHORT_FORMS[value[0]], decoded)
    if value[0] == codec.TIMESTAMP and decoded >= 0:
        return Field("T", decoded // 1000)
    if isinstance(decoded, int) and decoded <= _LARGEST:
        return Field("l", decoded)
    return Field("x", decoded) if isinstance(decoded, bytes) else Field("S", str(decoded).encode())


def from_field(field: bytes, like: int = codec.STRING) -> bytes:
    """Return the closest 1.0 value. If it fits the type with the format code `like`, it gets that type."""
    tag = field[:1]
    if tag == b"S":
        return _encode_text(field[5:], like)
    if tag == b"x":
        return codec.encode_bytes(codec.BINARY, field[5:])
    if tag == b"l" and like in _ULONGS and field[1] < 0x80:
        return b"\x80" + field[1:]
    if field[0] in _CODES:
        return _CODES[field[0]] + field[1:]
    value = fields.decode_value(field).value
    if tag == b"T":
        return b"\x83" + min(value * 1000, _LARGEST).to_bytes(8)
    if tag == b"A":
        return codec.join_list([from_field(fields.encode_value(item)) for item in value])
    if tag == b"F":
        pairs = ((_encode_text(name, codec.STRING), from_field(fields.encode_value(item))) for name, item in value)
        return codec.join_map([part for pair in pairs for part in pair])
    # A 0-9-1 decimal has no counterpart.
    return codec.encode(str(value))


def _encode_text(text: bytes, like: int) -> bytes:
    code = like & ~codec.WIDE
    if code == codec.BINARY or (code == codec.SYMBOL and text.isascii()):
        return codec.encode_bytes(code, text)
    try:
        decoded = text.decode()
    except UnicodeDecodeError:
        return codec.encode_bytes(codec.BINARY, text)
    if like == codec.UUID_CODE:
        with suppress(ValueError):
            return b"\x98" + UUID(decoded).bytes
    if like in _ULONGS and text.isdigit() and len(text) < 20:
        return b"\x80" + int(text).to_bytes(8)
    return codec.encode_bytes(codec.STRING, text)
