"""Types for decoded values, and the limits that all decoders share."""

import base64
import datetime as dt
import math
import uuid
from decimal import Decimal
from typing import Any, Final

import msgspec

# Limits for one body, after decompression.
MAX_BYTES: Final = 2 << 20
MAX_VALUES: Final = 50_000
MAX_DEPTH: Final = 64

TOO_LARGE: Final = f"The body is larger than {MAX_BYTES >> 20} MiB."
TOO_MANY: Final = f"The body has more than {MAX_VALUES:,} values."
TOO_DEEP: Final = f"The body is nested more than {MAX_DEPTH} levels deep."


class DecodeError(Exception):
    """A body can't be decoded. The error text must not quote the body, because errors are not masked."""


class SchemaError(Exception):
    """A schema is invalid."""


class Binary(str):
    """Binary data encoded as a Base64 string. Masking rules can't inspect its content."""

    __slots__ = ()


class BinaryText(str):
    """Binary data that is shown as text because it is printable. It may still be a serialized message."""

    __slots__ = ()


class UnknownField(str):
    """A dict key, such as `#3`, for a Protobuf field that is not in the schema."""

    __slots__ = ()


class RedactedField(str):
    """The key of a Protobuf field that has the `debug_redact` option."""

    __slots__ = ()


encode_json: Final = msgspec.json.Encoder(enc_hook=str, decimal_format="number").encode


class DecodeBudget:
    """Limits the number and nesting depth of the values decoded from one message body."""

    def __init__(self) -> None:
        self.left = MAX_VALUES

    def spend(self, values: int = 1, depth: int = 0) -> None:
        """Raise DecodeError if `values` exceeds the remaining budget, or `depth` the nesting limit."""
        self.left -= values
        if self.left < 0:
            raise DecodeError(TOO_MANY)
        if depth > MAX_DEPTH:
            raise DecodeError(TOO_DEEP)


class Cursor:
    """Reads a body byte by byte, so that a decoder can check size and depth before a library allocates memory."""

    def __init__(self, data: bytes, at: int = 0) -> None:
        self.data, self.at = data, at

    @property
    def remaining_bytes(self) -> int:
        return len(self.data) - self.at

    def skip(self, size: int) -> None:
        if not 0 <= size <= len(self.data) - self.at:
            raise DecodeError(f"The value at byte {self.at:,} has an invalid length or is truncated.")
        self.at += size

    def read_bytes(self, size: int) -> bytes:
        self.skip(size)
        return self.data[self.at - size : self.at]

    def read_byte(self) -> int:
        if self.at >= len(self.data):
            raise DecodeError(f"The body ends unexpectedly at byte {self.at:,}.")
        self.at += 1
        return self.data[self.at - 1]

    def read_varint(self) -> int:
        """Read an unsigned base-128 integer."""
        number = 0
        for shift in range(0, 70, 7):
            byte = self.read_byte()
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                return number
        raise DecodeError(f"The integer at byte {self.at:,} is too long.")

    def expect_end(self) -> None:
        """Raise DecodeError if there are unread bytes."""
        if self.remaining_bytes:
            raise DecodeError(f"The body has extra data after byte {self.at:,}.")


def is_plain_text(data: bytes) -> bool:
    """Return whether bytes are UTF-8 without control characters, apart from tabs and line breaks."""
    try:
        data.decode()
    except UnicodeDecodeError:
        return False
    return not has_control_characters(data)


def has_control_characters(data: bytes) -> bool:
    return len(data.translate(None, _CONTROLS)) != len(data)


_CONTROLS: Final = bytes(set(range(32)) - set(b"\t\n\r\f\x1b"))


def decode_string(data: bytes) -> str:
    """Decode a string field. A string that is not valid UTF-8 becomes binary data."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Binary(base64.b64encode(data).decode())


def to_json_value(value: Any) -> Any:
    """Convert a decoded value, such as bytes or a date, to a value that JSON can represent."""
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, dict):
        return {_to_json_object_key(key): to_json_value(member) for key, member in value.items()}
    if isinstance(value, list | tuple):
        return [to_json_value(member) for member in value]
    if isinstance(value, bytes):
        return BinaryText(value.decode()) if is_plain_text(value) else Binary(base64.b64encode(value).decode())
    if isinstance(value, float):
        return value if math.isfinite(value) else str(value)
    if isinstance(value, Decimal):
        return value if value.is_finite() else str(value)
    if isinstance(value, dt.date | dt.time):
        return value.isoformat()
    if isinstance(value, uuid.UUID):
        return str(value)
    # What remains are CBOR's "undefined" and simple values.
    return repr(value)


def _to_json_object_key(key: Any) -> str:
    converted = to_json_value(key)
    if isinstance(converted, BinaryText):
        return str(converted)
    return converted if isinstance(converted, str) else encode_json(converted).decode()
