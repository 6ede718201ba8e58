"""Classes of bytes as Erlang's expressions know them before OTP 28, which has PCRE 8 with tables for Latin-1.

Asked of the engine itself, byte by byte, on OTP 25 and 27 [measured].
"""

from __future__ import annotations

import string
from collections.abc import Iterable
from typing import Final

Bytes = frozenset[int]
ALL: Final[Bytes] = frozenset(range(256))


def _of(text: str, *ranges: tuple[int, int]) -> Bytes:
    return frozenset(text.encode()).union(*(range(first, last + 1) for first, last in ranges))


_LOWER_ALONE = (0xAA, 0xB5, 0xBA, 0xDF, 0xFF)
_UPPER = _of(string.ascii_uppercase, (0xC0, 0xD6), (0xD8, 0xDE))
_LOWER = _of(string.ascii_lowercase, (0xE0, 0xF6), (0xF8, 0xFE)) | frozenset(_LOWER_ALONE)
_ALPHA = _UPPER | _LOWER
_DIGITS = _of(string.digits)
_SPACE = _of(" \t\n\r\f\v")
_PUNCT = _of(string.punctuation, (0xA0, 0xBF), (0xD7, 0xD7), (0xF7, 0xF7)) - _ALPHA
_GRAPH = _of("", (0x21, 0x7E), (0xA0, 0xFF))

POSIX: Final[dict[bytes, Bytes]] = {
    b"alpha": _ALPHA,
    b"lower": _LOWER,
    b"upper": _UPPER,
    b"alnum": _ALPHA | _DIGITS,
    b"ascii": ALL,
    b"blank": _of(" \t"),
    b"cntrl": _of("", (0, 0x1F), (0x7F, 0x9F)),
    b"digit": _DIGITS,
    b"graph": _GRAPH,
    b"print": _GRAPH | _of(" "),
    b"punct": _PUNCT,
    b"space": _SPACE,
    b"word": _ALPHA | _DIGITS | _of("_"),
    b"xdigit": _of(string.hexdigits),
}
WORD: Final = POSIX[b"word"]
_HORIZONTAL = _of(" \t", (0xA0, 0xA0))
_VERTICAL = _of("\n\v\f\r", (0x85, 0x85))
# What stands behind a backslash, inside and outside of brackets alike.
ESCAPES: Final[dict[int, Bytes]] = {
    ord("d"): _DIGITS,
    ord("D"): ALL - _DIGITS,
    ord("s"): _SPACE,
    ord("S"): ALL - _SPACE,
    ord("w"): WORD,
    ord("W"): ALL - WORD,
    ord("h"): _HORIZONTAL,
    ord("H"): ALL - _HORIZONTAL,
    ord("v"): _VERTICAL,
    ord("V"): ALL - _VERTICAL,
}


def other_case(byte: int) -> int:
    """Return a letter in its other case, and every other byte as it is."""
    if byte in _UPPER:
        return byte + 32
    return byte - 32 if byte in _LOWER and byte not in _LOWER_ALONE else byte


def any_case(members: Iterable[int]) -> Bytes:
    """Return bytes with their other cases."""
    original = frozenset(members)
    return original | {other_case(byte) for byte in original}


def written(members: Bytes) -> bytes:
    """Return bytes as brackets of an expression, the same for every engine. Nothing matches where there are none."""
    if not members:
        return b"(?!)"
    parts, ordered = [], sorted(members)
    first = last = ordered[0]
    for byte in [*ordered[1:], 999]:
        if byte == last + 1:
            last = byte
            continue
        parts.append(f"\\x{first:02x}" if first == last else f"\\x{first:02x}-\\x{last:02x}")
        first = last = byte
    return f"(?-i:[{''.join(parts)}])".encode()
