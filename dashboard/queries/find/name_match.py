"""How well a name matches a search."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum

# Longer searches are truncated: names have at most 255 bytes.
LONGEST = 300


class Nearness(IntEnum):
    """The quality of a match, best first."""

    EXACT = 0
    CASE = 1
    BEGINS = 2
    WORD = 3
    CONTAINS = 4


def clean_search(search: str) -> str:
    """Return the search trimmed, truncated and encodable."""
    return search[:LONGEST].encode("utf-8", "replace").decode().strip()


def nearness(name: str, search: str) -> Nearness | None:
    """Return how well a name matches, or None. A word starts after any character that is not a letter or digit."""
    if name == search:
        return Nearness.EXACT
    folded, needle = name.casefold(), search.casefold()
    at = folded.find(needle)
    if at < 0:
        return None
    if folded == needle:
        return Nearness.CASE
    if at == 0:
        return Nearness.BEGINS
    while at > 0:
        if not folded[at - 1].isalnum():
            return Nearness.WORD
        at = folded.find(needle, at + 1)
    return Nearness.CONTAINS


def answers(name: str, where: Sequence[str], search: str) -> Nearness | None:
    """Return how well an object matches, or None.

    With several words (`payments dlq`, `orders shop`), each must be in the name or in `where`, and at least one in the
    name.
    """
    of_phrase = nearness(name, search)
    words = search.split()
    if of_phrase is not None or len(words) < 2:
        return of_phrase
    of_words = [nearness(name, word) for word in words]
    for word, near in zip(words, of_words, strict=True):
        if near is None and not any(word.casefold() in part.casefold() for part in where):
            return None
    in_name = [near for near in of_words if near is not None]
    # Only the whole name is an exact match.
    return max(*in_name, Nearness.CASE) if in_name else None
