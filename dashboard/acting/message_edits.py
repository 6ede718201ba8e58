"""Applying edits from a browser to a message without changing the parts that the user didn't touch. Pure.

A text area turns every line ending into LF and a zero byte into U+FFFD. The form therefore carries the original in a
hidden field, and the edit is applied to that original.
"""

from __future__ import annotations

import base64
import re
from collections import Counter
from typing import Final

from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import decode

_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")
_LINE_ENDING: Final = re.compile(r"\r\n?|\n")
_ENDING_NAMES: Final = {"\r\n": "CR LF", "\r": "CR", "\n": "LF"}


def pack_original(message: Letter) -> str:
    """Return the value of the hidden field: the properties, and the body if a text area would change it."""
    text = message.body.decode()
    body = b"" if text == as_displayed(text) else message.body
    return ":".join(base64.b64encode(part).decode() for part in (message.properties, body))


def unpack_original(packed: str) -> Letter:
    """Return the message from `pack_original`. Raises ValueError or CodecError if the value is damaged."""
    properties, body = (base64.b64decode(part, validate=True) for part in packed.split(":"))
    decode(properties)
    body.decode()
    return Letter(b"", b"", properties, body)


def as_displayed(text: str) -> str:
    """Return a text as a text area holds it."""
    return _LINE_ENDING.sub("\n", text).replace("\0", "\ufffd")


def apply_body_edit(original: str, edited: str) -> str:
    """Return the edited body. Lines before the first edit and after the last keep their bytes.

    The lines in between get the original's most common line ending.
    """
    old, new = _LINE.findall(original), _LINE.findall(edited)
    start = _count_unchanged(old, new)
    end = _count_unchanged(old[start:][::-1], new[start:][::-1])
    changed = "".join(new[start : len(new) - end]).replace("\n", _line_endings(original)[0])
    return "".join((*old[:start], changed, *old[len(old) - end :]))


def describe_body(original: str) -> str:
    """Return a hint about what the text area doesn't show of a body, or an empty string."""
    common, *others = (_ENDING_NAMES[ending] for ending in _line_endings(original))
    if others or "\0" in original:
        hidden = "null bytes" if "\0" in original else "mixed line endings"
        lose = " and lose their null bytes" if "\0" in original else ""
        return (
            f"The body contains {hidden}. All lines from your first edit to your last will get {common} line "
            f"endings{lose}."
        )
    return "" if common == "LF" else f"{common} line endings are preserved."


def _count_unchanged(old: list[str], new: list[str]) -> int:
    differing = (index for index, (was, now) in enumerate(zip(old, new, strict=False)) if as_displayed(was) != now)
    return next(differing, min(len(old), len(new)))


def _line_endings(text: str) -> list[str]:
    """Return the line endings of a text, the most common first; LF if it has none."""
    return [ending for ending, _ in Counter(_LINE_ENDING.findall(text)).most_common()] or ["\n"]
