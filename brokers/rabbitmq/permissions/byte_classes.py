"""Defines which bytes each regex character class matches in Erlang versions before OTP 28.

Those versions use PCRE 8 and treat bytes as Latin-1. The definitions come from testing every byte on OTP 25 and 27.
"""

import string
from collections.abc import Iterable
from typing import Final

Bytes = frozenset[int]
ALL: Final[Bytes] = frozenset(range(256))


def _make_byte_set(text: str, *ranges: tuple[int, int]) -> Bytes:
    return frozenset(text.encode()).union(*(range(first, last + 1) for first, last in ranges))


_LOWER_ALONE = (0xAA, 0xB5, 0xBA, 0xDF, 0xFF)
_UPPER = _make_byte_set(string.ascii_uppercase, (0xC0, 0xD6), (0xD8, 0xDE))
_LOWER = _make_byte_set(string.ascii_lowercase, (0xE0, 0xF6), (0xF8, 0xFE)) | frozenset(_LOWER_ALONE)
_ALPHA = _UPPER | _LOWER
_DIGITS = _make_byte_set(string.digits)
_SPACE = _make_byte_set(" \t\n\r\f\v")
_PUNCT = _make_byte_set(string.punctuation, (0xA0, 0xBF), (0xD7, 0xD7), (0xF7, 0xF7)) - _ALPHA
_GRAPH = _make_byte_set("", (0x21, 0x7E), (0xA0, 0xFF))

POSIX: Final[dict[bytes, Bytes]] = {
    b"alpha": _ALPHA,
    b"lower": _LOWER,
    b"upper": _UPPER,
    b"alnum": _ALPHA | _DIGITS,
    b"ascii": ALL,
    b"blank": _make_byte_set(" \t"),
    b"cntrl": _make_byte_set("", (0, 0x1F), (0x7F, 0x9F)),
    b"digit": _DIGITS,
    b"graph": _GRAPH,
    b"print": _GRAPH | _make_byte_set(" "),
    b"punct": _PUNCT,
    b"space": _SPACE,
    b"word": _ALPHA | _DIGITS | _make_byte_set("_"),
    b"xdigit": _make_byte_set(string.hexdigits),
}
WORD: Final = POSIX[b"word"]
_HORIZONTAL = _make_byte_set(" \t", (0xA0, 0xA0))
_VERTICAL = _make_byte_set("\n\v\f\r", (0x85, 0x85))
# The classes for backslash escapes, both inside and outside brackets.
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


def swap_case(byte: int) -> int:
    """Swap the case of a Latin-1 letter. Other bytes are returned unchanged."""
    if byte in _UPPER:
        return byte + 32
    return byte - 32 if byte in _LOWER and byte not in _LOWER_ALONE else byte


def add_upper_and_lower_case(members: Iterable[int]) -> Bytes:
    """Return a set of Latin-1 bytes extended with the uppercase and lowercase form of each letter."""
    original = frozenset(members)
    return original | {swap_case(byte) for byte in original}


def format_character_class(members: Bytes) -> bytes:
    """An empty set never matches. The class uses hex escapes, which PCRE 8 and PCRE2 read identically."""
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
