"""Searches a text for many strings at once."""

from collections.abc import Collection, Iterator
from typing import Final

from brokers.messages.content.masking.text import WorkBudget

# Up to this many strings, scanning the text once for each is faster than an index.
_MAX_SCANS: Final = 200
_PREFIX, _SHORT_PREFIX = 4, 2
# The cost of a lookup in the index, in scanned characters.
_LOOKUP_COST: Final = 50


def find_substrings(text: str, needles: Collection[str], effort: WorkBudget) -> Iterator[tuple[int, str]]:
    """Yield each occurrence of a needle and its position. Needles have 2 or more characters. Raises TooComplexError."""
    for width, group in (
        (_PREFIX, {needle for needle in needles if len(needle) >= _PREFIX}),
        (_SHORT_PREFIX, {needle for needle in needles if len(needle) < _PREFIX}),
    ):
        if len(group) > _MAX_SCANS:
            yield from _find_by_prefix(text, group, width, effort)
        elif group:
            yield from _find_by_scanning(text, group, effort)


def _find_by_scanning(text: str, needles: set[str], effort: WorkBudget) -> Iterator[tuple[int, str]]:
    effort.spend(characters=len(text) * len(needles) // 2)
    for needle in needles:
        start = text.find(needle)
        while start >= 0:
            effort.spend()
            yield start, needle
            start = text.find(needle, start + len(needle))


def _find_by_prefix(text: str, needles: set[str], width: int, effort: WorkBudget) -> Iterator[tuple[int, str]]:
    effort.spend(characters=(len(text) + len(needles)) * _LOOKUP_COST)
    lengths: dict[str, set[int]] = {}
    for needle in needles:
        lengths.setdefault(needle[:width], set()).add(len(needle))
    for start in (at for at in range(len(text)) if text[at : at + width] in lengths):
        candidates = lengths[text[start : start + width]]
        found = needles.intersection([text[start : start + length] for length in candidates])
        effort.spend(len(found) or 1, characters=sum(candidates) + len(candidates) * _LOOKUP_COST)
        for needle in found:
            yield start, needle
