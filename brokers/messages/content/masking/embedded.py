"""Reads data that is embedded in a field, such as the Base64 body in an error report, so that it can be masked."""

import base64
import re
from typing import Final

from brokers.messages.content.decoding.body import Body, BodyForm, decode_body, is_json_or_xml
from brokers.messages.content.decoding.compression import decompress_body
from brokers.messages.content.decoding.selection import BodyHints, Decoders
from brokers.messages.content.decoding.values import MAX_BYTES, is_plain_text

_BASE64: Final = re.compile(r"[A-Za-z0-9+/][A-Za-z0-9+/\r\n]{5,}+={0,2}\s?\s?")
# A quoted string that is JSON in Base64, in text that was not parsed.
QUOTED_BASE64: Final = re.compile(r'"((?:eyJ|W3s|ewo|ew0K)[A-Za-z0-9+/=\\]{8,}+)(?="|\Z)')
# An ID such as GraphQL's `Product:7` has no format to detect.
_IDENTIFIER: Final = re.compile(rb"\w[\w:/.-]{0,99}")
_COMPRESSED: Final = (b"\x1f\x8b\x08", b"\x28\xb5\x2f\xfd")
# The field that holds the failed message's body in the reports of EasyNetQ and Sneakers, and a field that marks them.
WRAPPED_BODIES: Final = {"Message": "BasicProperties", "payload": "num_attempts"}
# The cost of a body and of a value, in bytes of text.
_BODY_COST, _VALUE_COST = 400, 40
_NO_HINTS, _NO_DECODERS = BodyHints(), Decoders((), {})


def looks_like_base64(text: str) -> bool:
    return (not len(text) % 4 or "\n" in text) and _BASE64.fullmatch(text) is not None


def decode_base64(text: str, *, allow_binary: bool = False) -> bytes | None:
    """Decode a string that is text or compressed data in Base64. Other bytes are likely an ID or an ordinary word."""
    if not looks_like_base64(text):
        return None
    try:
        data = base64.b64decode(text)
    except ValueError:
        return None
    is_readable = data.startswith(_COMPRESSED) or is_plain_text(data) or is_json_or_xml(data)
    return data if allow_binary or is_readable else None


def decode_quoted_base64(text: str) -> bytes:
    """Decode a match of QUOTED_BASE64, which may be escaped or truncated."""
    digits = re.sub(r"\\++(?:[nr]|u003[Dd])?|=", "", text.replace("\\u002B", "+"))
    return base64.b64decode(f"{digits[:-1] if len(digits) % 4 == 1 else digits}==")


class EmbeddedReader:
    """Decodes the embedded data of one message, up to about the cost of decoding one more body."""

    def __init__(self) -> None:
        self._left = MAX_BYTES

    def read(self, data: bytes) -> Body | None:
        """Decode data, or return None if that would cost too much."""
        if self._left <= 0:
            return None
        if _IDENTIFIER.fullmatch(data):
            self._left -= _VALUE_COST + len(data)
            return Body(BodyForm.TEXT, data=data)
        data = decompress_body(data, ())[0]
        self._left -= _BODY_COST + len(data)
        is_text = is_plain_text(data) and not data.startswith(b"\n")
        cost = _VALUE_COST * (data.count(b",") + data.count(b"[") + data.count(b"{") if is_text else len(data))
        if cost > self._left:
            return None
        body = decode_body(data, _NO_HINTS, _NO_DECODERS)
        # An Avro container, or data that was compressed twice, can be much larger than it looks.
        self._left -= max(cost, 0 if is_text else _VALUE_COST * len(body.data))
        return body
