"""Applies edits made in the browser to a message body, without changing the bytes that the user didn't touch.

A text area converts every line ending to LF and every zero byte to U+FFFD, so the submitted text can't be used as is.
Instead, this module finds what the user changed and makes the same changes to the original body.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from typing import Final

_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")
_LINE_ENDING: Final = re.compile(r"\r\n?|\n")
# Comparing sequences takes quadratic time in the worst case.
_MOST_COMPARISONS: Final = 4_000_000


def normalize_newlines_and_nul_characters(text: str) -> str:
    """Convert line endings and zero bytes the way a browser's text area does."""
    return _LINE_ENDING.sub("\n", text).replace("\0", "\ufffd")


def apply_body_edit(original: str, edited: str) -> str:
    """Keep the original line endings. Added lines get the one that is most common in the original."""
    endings = Counter(_LINE_ENDING.findall(original)).most_common(1)
    default_ending = endings[0][0] if endings else "\n"
    old, new = _LINE.findall(original), _LINE.findall(edited)
    result = []
    for before, line in _pair_new_items_with_old_indexes(
        [normalize_newlines_and_nul_characters(line) for line in old], new
    ):
        if before is None:
            result.append(line.replace("\n", default_ending))
        else:
            result.append(_apply_line_edit(old[before], line, default_ending))
    return "".join(result)


def _apply_line_edit(original: str, edited: str, default_ending: str) -> str:
    if normalize_newlines_and_nul_characters(original) == edited:
        return original
    old, new = original.rstrip("\r\n"), edited.removesuffix("\n")
    ending = (original[len(old) :] or default_ending) if edited.endswith("\n") else ""
    if "\0" in old:
        shown = normalize_newlines_and_nul_characters(old)
        new = "".join(
            old[at] if at is not None and shown[at] == char else char
            for at, char in _pair_new_items_with_old_indexes(shown, new)
        )
    return new + ending


def _pair_new_items_with_old_indexes(old: Sequence[str], new: Sequence[str]) -> Iterator[tuple[int | None, str]]:
    """Yield each item in `new` with the index of its counterpart in `old`, or with None if it was inserted."""
    start = _get_common_prefix_length(old, new)
    end = _get_common_prefix_length(old[start:][::-1], new[start:][::-1])
    old_end, new_end = len(old) - end, len(new) - end
    blocks = [(start, old_end, start, new_end)]
    if (old_end - start) * (new_end - start) <= _MOST_COMPARISONS:
        opcodes = SequenceMatcher(None, old[start:old_end], new[start:new_end]).get_opcodes()
        blocks = [(start + a, start + b, start + c, start + d) for _, a, b, c, d in opcodes]
    for old_from, old_to, new_from, new_to in [(0, start, 0, start), *blocks, (old_end, len(old), new_end, len(new))]:
        for index, item in enumerate(new[new_from:new_to], old_from):
            yield index if index < old_to else None, item


def _get_common_prefix_length(old: Sequence[str], new: Sequence[str]) -> int:
    differing = (index for index, (was, now) in enumerate(zip(old, new, strict=False)) if was != now)
    return next(differing, min(len(old), len(new)))
