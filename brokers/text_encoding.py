"""Text files as people save them: UTF-8, UTF-16 or UTF-32, with or without a byte-order mark."""

from __future__ import annotations

import codecs
from typing import Final

# The longer marks first: that of UTF-32 begins as that of UTF-16 does.
_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def encoding_of(start: bytes) -> str:
    """Return the encoding of a text that begins with an ASCII character, from its first four bytes."""
    for mark, name in _MARKS:
        if start.startswith(mark):
            return name
    if len(start) == 4 and start[:1] != b"\0" == start[1:2]:
        return "utf-32-le" if start[2:4] == b"\0\0" else "utf-16-le"
    if len(start) == 4 and start[:1] == b"\0":
        return "utf-32-be" if start[1:3] == b"\0\0" else "utf-16-be"
    return "utf-8"
