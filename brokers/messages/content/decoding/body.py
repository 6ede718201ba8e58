"""Decompresses a message body and decodes it as a binary format, JSON or text."""

import re
from contextlib import suppress
from dataclasses import dataclass, replace
from decimal import Decimal
from enum import StrEnum
from functools import lru_cache
from itertools import chain
from typing import Any, Final

import msgspec

from brokers.messages.content.decoding.amqp10 import decode_sections, join_data_sections
from brokers.messages.content.decoding.compression import decompress_body
from brokers.messages.content.decoding.framing import strip_framing
from brokers.messages.content.decoding.selection import BodyHints, Decoder, Decoders, guess_decoders
from brokers.messages.content.decoding.values import (
    MAX_BYTES,
    MAX_DEPTH,
    MAX_VALUES,
    TOO_DEEP,
    TOO_LARGE,
    TOO_MANY,
    DecodeError,
    encode_json,
    is_plain_text,
)
from brokers.messages.content.models import BodyFormat

_CHARSETS: Final = frozenset(
    {"utf-8", "utf8", "us-ascii", "ascii", "iso-8859-1", "latin-1", "latin1", "iso-8859-15", "windows-1252", "cp1252"}
    | {"windows-1251", "koi8-r", "utf-16", "utf-16le", "utf-16be", "utf-32", "gb18030", "gbk", "big5", "shift_jis"}
    | {"euc-jp", "euc-kr"}
)
_CHARSET: Final = re.compile(r"charset=[\"']?([\w-]+)")
_SEPARATORS: Final = re.compile(r"[\s,;:]+")
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b\x0e-\x1a\x1c-\x1f]")
_JSON_STRINGS: Final = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_DOCUMENT_START: Final = re.compile(rb'(?:\xef\xbb\xbf)?\s*+(?:[\[{][\[\]{,\s]*+"|<[?A-Za-z][\w:.-]*+[\s>])')
_CONTAINERS: Final = frozenset({dict, list})
_TEXT_SAMPLE: Final = 4096
_EXECUTABLE: Final = {
    "python-serialize": "Python pickle",
    "pickle": "Python pickle",
    "java-serial": "Java serialization",
}
_json: Final = msgspec.json.Decoder(float_hook=Decimal)


class BodyForm(StrEnum):
    """The detected form of a message body."""

    EMPTY = "empty"
    JSON = "json"
    DECODED = "decoded"  # a binary format, converted to JSON
    TEXT = "text"
    BINARY = "binary"
    AMQP_1_0 = "amqp_1_0"
    HIDDEN = "hidden"  # masked completely, because the rules can't be applied to it


@dataclass(frozen=True, slots=True)
class Body:
    """A decoded message body.

    - `data`: the body as UTF-8, or the decompressed bytes if it is binary.
    - `value`: the parsed value, if the body is structured.
    - `format`: the binary format that the body was decoded from, if any.
    - `remark`: a note for the user about any problem with decoding.
    - `unverified`: the decompressed bytes of a body that claims to be text, but may not have its declared encoding.
    """

    form: BodyForm
    data: bytes = b""
    value: Any = None
    format: str = ""
    compression: str = ""
    truncated: bool = False
    remark: str = ""
    unverified: bytes = b""

    @property
    def is_structured(self) -> bool:
        return self.form in {BodyForm.JSON, BodyForm.DECODED}


def decode_body(body: bytes, hints: BodyHints, decoders: Decoders) -> Body:
    """If decoding fails, return text or raw bytes with the reason in `remark`. The default charset is UTF-8."""
    if not body:
        return Body(BodyForm.EMPTY)
    if "amqp-1.0" in hints.message_types:
        return _decode_amqp10_body(body)
    encodings, charset = _parse_encodings(hints.content_type, hints.content_encoding)
    data, compression, remark = decompress_body(body, encodings)
    decoded = _decode_decompressed_body(data, charset, hints, decoders)
    if not compression and not remark:
        return decoded
    return replace(decoded, compression=compression, remark=f"{remark} {decoded.remark}".strip())


def _decode_amqp10_body(body: bytes) -> Body:
    try:
        joined = join_data_sections(body) if len(body) <= MAX_BYTES else None
        value = decode_sections(body) if joined is None else _read_joined_sections(joined)
    except DecodeError as error:
        remark = f"Decoding as AMQP 1.0 failed. {error}"
        return Body(BodyForm.AMQP_1_0, body[:MAX_BYTES], truncated=len(body) > MAX_BYTES, remark=remark)
    return Body(BodyForm.DECODED, encode_json(value), value, "AMQP 1.0")


def _read_joined_sections(data: bytes) -> Any:
    """A field can be split over two sections, so they are masked together."""
    body = _read_json_or_text(data, "utf-8", declares_json=False)
    if body.form is BodyForm.BINARY:
        raise DecodeError("The data sections are neither JSON nor text.")
    return body.value if body.is_structured else body.data.decode()


@lru_cache(maxsize=64)
def _parse_encodings(content_type: str, content_encoding: str) -> tuple[tuple[str, ...], str]:
    """Return the content encodings, and the declared charset or ""."""
    encodings = _SEPARATORS.split(content_encoding.lower())
    match = _CHARSET.search(content_type.lower())
    charset = next((name for name in ([match[1]] if match else encodings) if name in _CHARSETS), "")
    return tuple(encodings), charset


def _decode_decompressed_body(data: bytes, declared_charset: str, hints: BodyHints, decoders: Decoders) -> Body:
    charset = declared_charset or "utf-8"
    plain = _read_json_or_text(data, charset, declares_json="json" in hints.media_type)
    # A queue can mix JSON with a binary format, and binary formats are almost never valid JSON objects.
    if plain.form is BodyForm.JSON:
        return plain
    if payload := strip_framing(data):
        framed = _read_json_or_text(payload, charset, declares_json=False)
        if framed.form is BodyForm.JSON:
            return replace(framed, form=BodyForm.DECODED, format="JSON (Confluent)")
    if plain.form is BodyForm.BINARY and (
        declared_charset or hints.has_text_content_type or is_json_or_xml(payload or data)
    ):
        plain = replace(plain, remark=f"The body is not {charset.upper()} text.", unverified=plain.data)
    decoder = decoders.select_decoder(hints)
    if decoder is not None:
        try:
            return _apply_decoder(decoder, data)
        except DecodeError as error:
            if decoder.schema is not None and decoder.format is BodyFormat.PROTOBUF:
                with suppress(DecodeError):
                    plain = _apply_decoder(Decoder(BodyFormat.PROTOBUF), data)
            return replace(plain, remark=f"Decoding as {decoder.label} failed. {error}")
    if name := next((name for word, name in _EXECUTABLE.items() if word in hints.media_type), ""):
        remark = f"Warren does not decode {name}, because decoding can execute code."
        return Body(
            BodyForm.BINARY, data[:MAX_BYTES], truncated=plain.truncated, remark=remark, unverified=plain.unverified
        )
    return _guess_binary_format(data, hints) or plain


def _guess_binary_format(data: bytes, hints: BodyHints) -> Body | None:
    # A Protobuf message that consists of strings can pass for text.
    if data and not hints.has_text_content_type and (data.startswith(b"\n") or not is_plain_text(data[:_TEXT_SAMPLE])):
        for guess in guess_decoders(data):
            with suppress(DecodeError):
                return replace(_apply_decoder(guess, data), remark="The format was guessed from the body.")
    return None


def is_json_or_xml(data: bytes) -> bool:
    """Return whether data starts and ends like a JSON or XML document. It may be invalid in between."""
    return _DOCUMENT_START.match(data) is not None and data.rstrip(b" \t\r\n\0").endswith((b"}", b"]", b">"))


def _apply_decoder(decoder: Decoder, data: bytes) -> Body:
    if len(data) > MAX_BYTES:
        raise DecodeError(TOO_LARGE)
    value = decoder.decode(data)
    try:
        return Body(BodyForm.DECODED, encode_json(value), value, decoder.label)
    except UnicodeEncodeError as error:
        raise DecodeError("A name in the schema is not valid Unicode.") from error


def _read_json_or_text(data: bytes, charset: str, *, declares_json: bool) -> Body:
    truncated, data = len(data) > MAX_BYTES, data[:MAX_BYTES]
    try:
        text = data.decode(charset)
    except UnicodeDecodeError as error:
        # Truncation can split the last character.
        if not truncated or error.start < len(data) - 4:
            return Body(BodyForm.BINARY, data, truncated=truncated)
        text = data[: error.start].decode(charset)
    utf8, remark = text.encode(), ""
    if not truncated and (declares_json or text.lstrip("\ufeff \t\r\n")[:1] in {"{", "["}):
        try:
            return _read_json(utf8.removeprefix(b"\xef\xbb\xbf"))
        except DecodeError as error:
            remark = f"The JSON is shown as text. {error}"
        except msgspec.MsgspecError, ArithmeticError:
            remark = "The content type is JSON, but the body is not valid JSON." if declares_json else ""
    # Some text formats use a few control characters as separators.
    sample = text[:_TEXT_SAMPLE]
    if len(_CONTROLS.findall(sample)) * 10 > len(sample):
        return Body(BodyForm.BINARY, data, truncated=truncated)
    # Almost any bytes decode as UTF-16, to characters that no masking rule would match.
    if charset.startswith("utf-16") and not text.isascii() and not is_json_or_xml(utf8):
        if declares_json:
            return Body(BodyForm.BINARY, data, truncated=truncated)
        remark = f"Warren can't verify that the body is {charset.upper()} text."
        return Body(BodyForm.TEXT, utf8, truncated=truncated, remark=remark, unverified=data)
    return Body(BodyForm.TEXT, utf8, truncated=truncated, remark=remark)


def _read_json(data: bytes) -> Body:
    if len(data) > MAX_VALUES and _estimate_json_value_count(data) > MAX_VALUES:
        raise DecodeError(TOO_MANY)
    try:
        value = _json.decode(data)
    except RecursionError as error:
        raise DecodeError(TOO_DEEP) from error
    if data.count(b"[") + data.count(b"{") > MAX_DEPTH:
        _check_nesting_depth(value)
    return Body(BodyForm.JSON, data, value)


def _estimate_json_value_count(data: bytes) -> int:
    structure, strings = _JSON_STRINGS.subn(b"", data, 2 * MAX_VALUES + 1)
    return max(strings // 2, structure.count(b",") + structure.count(b"[") + structure.count(b"{"))


def _check_nesting_depth(value: Any) -> None:
    level = [value] if type(value) in _CONTAINERS else []
    for _ in range(MAX_DEPTH + 1):
        members = chain.from_iterable(one.values() if type(one) is dict else one for one in level)
        if not (level := [member for member in members if type(member) in _CONTAINERS]):
            return
    raise DecodeError(TOO_DEEP)
