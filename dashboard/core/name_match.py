"""Rates how well a name matches a search."""

from collections.abc import Sequence
from enum import IntEnum

# Longer searches are truncated: names have at most 255 bytes.
LONGEST = 300


class MatchQuality(IntEnum):
    """How well a name matches a search. Lower values are better matches."""

    EXACT = 0
    CASE = 1
    BEGINS = 2
    WORD = 3
    CONTAINS = 4


def sanitize_search_text(search: str) -> str:
    """Return the search text stripped, truncated and safe to encode as UTF-8."""
    return search[:LONGEST].encode("utf-8", "replace").decode().strip()


def compute_name_match_quality(name: str, search: str) -> MatchQuality | None:
    """Return None if the name doesn't match. Words are separated by any character other than a letter or digit."""
    if name == search:
        return MatchQuality.EXACT
    folded, needle = name.casefold(), search.casefold()
    at = folded.find(needle)
    if at < 0:
        return None
    if folded == needle:
        return MatchQuality.CASE
    if at == 0:
        return MatchQuality.BEGINS
    while at > 0:
        if not folded[at - 1].isalnum():
            return MatchQuality.WORD
        at = folded.find(needle, at + 1)
    return MatchQuality.CONTAINS


def compute_match_quality_with_location(name: str, where: Sequence[str], search: str) -> MatchQuality | None:
    """Return how well an object's name and location match the search, or None if they don't.

    `where` is the location, such as the vhost and broker names. Each word of the search must occur in the name or the
    location, and at least one word must occur in the name.
    """
    of_phrase = compute_name_match_quality(name, search)
    words = search.split()
    if of_phrase is not None or len(words) < 2:
        return of_phrase
    of_words = [compute_name_match_quality(name, word) for word in words]
    for word, near in zip(words, of_words, strict=True):
        if near is None and not any(word.casefold() in part.casefold() for part in where):
            return None
    in_name = [near for near in of_words if near is not None]
    # Only the whole name is an exact match.
    return max(*in_name, MatchQuality.CASE) if in_name else None
