"""Decodes MessagePack and CBOR, which need no schema."""

from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, Final

import cbor2
import msgspec

from brokers.messages.content.decoding.values import Cursor, DecodeBudget, DecodeError, to_json_value

_COMPOSITE_KEY: Final = "A map key is not a string or a number."

# MessagePack's type bytes: the size of a fixed-length value, or the size of a length prefix.
_FIXED: Final = {0xC0: 0, 0xC2: 0, 0xC3: 0, 0xCA: 4, 0xCB: 8}
_FIXED.update({first + power: 1 << power for first in (0xCC, 0xD0) for power in range(4)})
_FIXED.update({0xD4 + power: 1 + (1 << power) for power in range(5)})
_FIXED.update({0xA0 + size: size for size in range(32)})
_PREFIXED: Final = {first + power: 1 << power for first in (0xC4, 0xC7, 0xD9) for power in range(3)}
_EXTENSIONS: Final = range(0xC7, 0xCA)
_CONTAINERS: Final = {0xDC: (2, False), 0xDD: (4, False), 0xDE: (2, True), 0xDF: (4, True)}

# cbor2 may only interpret dates and UUIDs. For other tags, it would compile regular expressions or parse MIME.
_LIBRARY_TAGS: Final = frozenset({0, 1, 37, 100, 1004})
_REFERENCE_TAGS: Final = frozenset({25, 29})
_BREAK: Final = b"\xff"
_MAX_BIGNUM_BYTES: Final = 64

_MESSAGEPACK_ERRORS: Final = (msgspec.MsgspecError, ValueError, OverflowError, TypeError)
_CBOR_ERRORS: Final = (cbor2.CBORError, ValueError, ArithmeticError, TypeError)

_messagepack: Final = msgspec.msgpack.Decoder(ext_hook=lambda code, data: {"extension": code, "data": bytes(data)})


def decode_messagepack(data: bytes) -> Any:
    """Decode a MessagePack body. Raises DecodeError."""
    cursor = Cursor(data)
    scalars: list[tuple[int, int, int]] = []
    _check_messagepack_against_limits(cursor, DecodeBudget(), scalars, 0)
    cursor.expect_end()
    with suppress(*_MESSAGEPACK_ERRORS):
        return to_json_value(_messagepack.decode(data))
    try:
        return to_json_value(_messagepack.decode(_convert_invalid_scalars_to_binary(data, scalars)))
    except _MESSAGEPACK_ERRORS as error:
        raise DecodeError(_COMPOSITE_KEY) from error


def _convert_invalid_scalars_to_binary(data: bytes, scalars: list[tuple[int, int, int]]) -> bytes:
    """Rewrite the strings and timestamps that msgspec rejects as binary values."""
    parts, at = [], 0
    for start, size, end in scalars:
        try:
            _messagepack.decode(data[start:end])
        except _MESSAGEPACK_ERRORS:
            parts += [data[at:start], msgspec.msgpack.encode(data[end - size : end])]
            at = end
    return b"".join((*parts, data[at:]))


def _check_messagepack_against_limits(
    cursor: Cursor, budget: DecodeBudget, scalars: list[tuple[int, int, int]], depth: int, *, is_key: bool = False
) -> None:
    """Check one value, and add the start, content size and end of each of its scalars to `scalars`."""
    budget.spend(0 if is_key else 1, depth)
    start, head = cursor.at, cursor.read_byte()
    if head < 0x80 or head >= 0xE0:
        return
    size = _FIXED.get(head)
    if head in _PREFIXED:
        size = int.from_bytes(cursor.read_bytes(_PREFIXED[head])) + (head in _EXTENSIONS)
    if size is not None:
        cursor.skip(size)
        scalars.append((start, size, cursor.at))
    elif head == 0xC1:
        raise DecodeError(f"Byte {cursor.at - 1:,} is not a MessagePack type.")
    elif is_key:
        # Tuples with colliding hashes would make building the map quadratic.
        raise DecodeError(_COMPOSITE_KEY)
    else:
        prefix, is_map = _CONTAINERS.get(head, (0, head < 0x90))
        for _ in range(int.from_bytes(cursor.read_bytes(prefix)) if prefix else head & 0x0F):
            if is_map:
                _check_messagepack_against_limits(cursor, budget, scalars, depth + 1, is_key=True)
            _check_messagepack_against_limits(cursor, budget, scalars, depth + 1)


def decode_cbor(data: bytes) -> Any:
    """Decode a CBOR body. Only the tags for dates, UUIDs and numbers are interpreted. Raises DecodeError."""
    cursor = Cursor(data)
    tags: set[int] = set()
    _check_cbor_against_limits(cursor, DecodeBudget(), tags, 0)
    cursor.expect_end()
    if tags & _REFERENCE_TAGS:
        raise DecodeError("Shared values and string references are not supported.")
    decoders = {tag: partial(_decode_cbor_tag, tag) for tag in tags}
    try:
        return to_json_value(cbor2.loads(data, semantic_decoders=decoders, str_errors="replace"))
    except _CBOR_ERRORS as error:
        raise DecodeError("The body is not well-formed CBOR.") from error


def _decode_cbor_tag(tag: int, value: Any, _immutable: bool) -> Any:
    """Interpret a tagged value. A value that is invalid for its tag is returned without the tag."""
    if tag in _LIBRARY_TAGS and isinstance(value, str | bytes | int | float):
        with suppress(*_CBOR_ERRORS):
            return cbor2.loads(cbor2.dumps(cbor2.CBORTag(tag, value)))
    if tag in {2, 3} and isinstance(value, bytes) and len(value) <= _MAX_BIGNUM_BYTES:
        return int.from_bytes(value) if tag == 2 else -1 - int.from_bytes(value)
    if tag == 4 and isinstance(value, list) and [type(part) for part in value] == [int, int]:
        with suppress(ArithmeticError):
            return Decimal(f"{value[1]}e{value[0]}")
    return value


def _check_cbor_against_limits(
    cursor: Cursor, budget: DecodeBudget, tags: set[int], depth: int, *, is_key: bool = False
) -> None:
    head = cursor.read_byte()
    major, info = head >> 5, head & 0x1F
    indefinite = info == 31 and 2 <= major <= 5
    if info > 27 and not indefinite:
        raise DecodeError(f"Byte {cursor.at - 1:,} is not a CBOR type.")
    if is_key and 4 <= major <= 6:
        raise DecodeError(_COMPOSITE_KEY)
    budget.spend(0 if is_key else 1, depth)
    argument = info if info < 24 or indefinite else int.from_bytes(cursor.read_bytes(1 << (info - 24)))
    if major == 6:
        tags.add(argument)
        _check_cbor_against_limits(cursor, budget, tags, depth + 1)
    elif indefinite or major in {4, 5}:
        count = 0
        while not cursor.data.startswith(_BREAK, cursor.at) if indefinite else count < argument:
            if major == 5:
                _check_cbor_against_limits(cursor, budget, tags, depth + 1, is_key=True)
            _check_cbor_against_limits(cursor, budget, tags, depth + 1)
            count += 1
        cursor.skip(1 if indefinite else 0)
    elif major in {2, 3}:
        cursor.skip(argument)
