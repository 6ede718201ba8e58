"""A message's body as people can read it: formatted JSON, text or hexadecimal, unpacked where it was compressed. Pure.

Bodies are other people's data. Whatever they hold, reading one takes bounded time and memory, and gives plain text: the
page escapes it, and characters that would change how text is shown are made visible.
"""

from __future__ import annotations

import re
import zlib
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Final

import msgspec
import zstandard

# Bytes of a body that are shown, after unpacking; of binary data, which takes four characters a byte.
MOST: Final = 262_144
MOST_BINARY: Final = 4096
# JSON nested deeper is shown as it came: indentation would make it many times as large.
_DEEPEST: Final = 64
# Memory that unpacking zstd may take.
_WINDOW: Final = 1 << 23

_GZIP, _ZLIB, _DEFLATE = 31, 15, -15
_ENCODINGS: Final = {"gzip": _GZIP, "x-gzip": _GZIP, "zlib": _ZLIB, "deflate": _ZLIB}
_ZSTD_MAGIC: Final = b"\x28\xb5\x2f\xfd"
_CHARSETS: Final = frozenset(
    {"utf-8", "utf8", "us-ascii", "ascii", "iso-8859-1", "latin-1", "latin1", "iso-8859-15", "windows-1252", "cp1252"}
    | {"windows-1251", "koi8-r", "utf-16", "utf-16le", "utf-16be", "utf-32", "gb18030", "gbk", "big5", "shift_jis"}
    | {"euc-jp", "euc-kr"}
)
_CHARSET: Final = re.compile(r"charset=[\"']?([\w-]+)")
_NO_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_STRINGS: Final = re.compile(rb'"(?:[^"\\]|\\.)*"', re.DOTALL)
# Control characters as their pictures; marks that turn the direction of text by number.
_VISIBLE: Final = (
    {code: 0x2400 + code for code in range(32) if chr(code) not in "\t\n\r"}
    | {0x7F: 0x2421}
    | {code: f"⟨U+{code:04X}⟩" for code in (0x200E, 0x200F, 0x061C, *range(0x202A, 0x202F), *range(0x2066, 0x206A))}
)


class BodyForm(StrEnum):
    """How a body is shown."""

    EMPTY = "empty"
    JSON = "json"
    TEXT = "text"
    BINARY = "binary"
    AMQP_1_0 = "amqp_1_0"  # encoded with AMQP 1.0's types: only a client of that protocol reads it


@dataclass(frozen=True, slots=True)
class ShownBody:
    """A body to show. `text`: formatted JSON, text, or lines of hexadecimal; `size`: bytes of the body as it came.

    `unpacked_from`: the compression, empty where there was none. `cut`: there is more than `text` has. `remark`: a
    sentence where something is odd, else empty.
    """

    form: BodyForm
    text: str
    size: int
    unpacked_from: str = ""
    cut: bool = False
    remark: str = ""


def readable_body(
    body: bytes, *, content_type: bytes = b"", content_encoding: bytes = b"", message_type: bytes = b""
) -> ShownBody:
    """Return a body as people can read it. The three others are the message's properties; `message_type` is `type`."""
    if not body:
        return ShownBody(BodyForm.EMPTY, "", 0)
    if message_type == b"amqp-1.0":
        remark = "The body was published by an AMQP 1.0 client and uses AMQP 1.0 encoding."
        return replace(_binary(body, len(body)), form=BodyForm.AMQP_1_0, remark=remark)
    encodings = re.split(r"[\s,;:]+", content_encoding.decode(errors="replace").lower())
    data, unpacked_from, remark = _unpacked(body, encodings)
    readable = _readable(data, _charset(content_type, encodings), b"json" in content_type.lower())
    return replace(readable, size=len(body), unpacked_from=unpacked_from, remark=remark or readable.remark)


def _unpacked(body: bytes, encodings: list[str]) -> tuple[bytes, str, str]:
    """Return the data, at most a byte more than is shown; the compression, if any; and a remark."""
    for name in encodings:
        if name in _ENCODINGS or name == "zstd":
            data = _unpack(body, name)
            if data is None:
                return body, "", f"The content encoding is {name}, but the body is not valid {name} data."
            return data, name, ""
        if name in {"br", "lz4", "snappy", "compress", "bzip2", "xz"}:
            return body, "", f"The body is compressed with {name}, which Warren can't decompress."
    guess = "zstd" if body[:4] == _ZSTD_MAGIC else "gzip" if body[:3] == b"\x1f\x8b\x08" else ""
    if not guess and body[:1] == b"\x78" and int.from_bytes(body[:2], "big") % 31 == 0:
        guess = "zlib"
    data = _unpack(body, guess) if guess else None
    if data is None or _looks_like_text(body):
        return body, "", ""
    return data, guess, f"The body is compressed with {guess}, but content_encoding does not declare it."


def _unpack(body: bytes, name: str) -> bytes | None:
    """Return the first bytes of what was compressed; None where it was not compressed so."""
    try:
        if name == "zstd":
            with zstandard.ZstdDecompressor(max_window_size=_WINDOW).stream_reader(body) as reader:
                return reader.read(MOST + 1)
        return zlib.decompressobj(_ENCODINGS[name]).decompress(body, MOST + 1)
    except (zlib.error, zstandard.ZstdError):
        # Some write "deflate" without zlib's header.
        return _raw_deflate(body) if name == "deflate" else None


def _raw_deflate(body: bytes) -> bytes | None:
    try:
        return zlib.decompressobj(_DEFLATE).decompress(body, MOST + 1)
    except zlib.error:
        return None


def _charset(content_type: bytes, encodings: list[str]) -> str:
    match = _CHARSET.search(content_type.decode(errors="replace").lower())
    names = [match[1]] if match else encodings
    return next((name for name in names if name in _CHARSETS), "utf-8")


def _readable(data: bytes, charset: str, says_json: bool) -> ShownBody:
    cut = len(data) > MOST
    data = data[:MOST]
    try:
        text = data.decode(charset)
    except UnicodeDecodeError as error:
        # A character that the cut went through is no sign of binary data.
        if not cut or error.start < len(data) - 4:
            return _binary(data, len(data))
        text = data[: error.start].decode(charset)
    if not _looks_like_text(text[:MOST_BINARY].encode(errors="replace")):
        return _binary(data, len(data))
    if not cut and (says_json or text.lstrip()[:1] in ("{", "[")) and not _nested_deep(text.encode()):
        try:
            formatted = msgspec.json.format(text.encode()).decode()
            return ShownBody(BodyForm.JSON, formatted.translate(_VISIBLE), 0)
        except (msgspec.MsgspecError, RecursionError):
            remark = "The content type is JSON, but the body is not valid JSON." if says_json else ""
            return ShownBody(BodyForm.TEXT, text.translate(_VISIBLE), 0, remark=remark)
    return ShownBody(BodyForm.TEXT, text.translate(_VISIBLE), 0, cut=cut)


def _looks_like_text(data: bytes) -> bool:
    """Tell whether bytes are UTF-8 with few control characters. Some text has some, as separators."""
    try:
        data.decode()
    except UnicodeDecodeError as error:
        if error.start < len(data) - 4:
            return False
    controls = len(data) - len(data.translate(None, bytes(set(range(32)) - set(b"\t\n\r\f\x1b"))))
    return controls * 10 <= len(data)


def _nested_deep(data: bytes) -> bool:
    """Tell whether JSON is nested deeper than is formatted."""
    if data.count(b"[") + data.count(b"{") <= _DEEPEST:
        return False
    depth = deepest = 0
    for bracket in _STRINGS.sub(b"", data).translate(None, _NO_BRACKETS):
        depth += 1 if bracket in b"[{" else -1
        deepest = max(deepest, depth)
    return deepest > _DEEPEST


def _binary(data: bytes, size: int) -> ShownBody:
    """Return lines of an address, 16 bytes in hexadecimal, and the same as text."""
    lines = []
    for at in range(0, min(len(data), MOST_BINARY), 16):
        part = data[at : at + 16]
        printable = "".join(chr(byte) if 32 <= byte < 127 else "." for byte in part)
        lines.append(f"{at:08x}  {part[:8].hex(' '):<23}  {part[8:].hex(' '):<23}  {printable}")
    return ShownBody(BodyForm.BINARY, "\n".join(lines), size, cut=len(data) > MOST_BINARY)
