"""How well a name answers what somebody typed. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum

# A longer question is cut off: no name is longer than 255 bytes, save an address that somebody pasted.
LONGEST = 300


class Nearness(IntEnum):
    """How well a name answers a question, the best first."""

    EXACT = 0
    CASE = 1
    BEGINS = 2
    WORD = 3
    CONTAINS = 4


def nearness(name: str, search: str) -> Nearness | None:
    """Tell how well a name answers, None where it does not; a word begins behind what is no letter or digit."""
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
    """Tell how well a thing answers a question, None where it does not.

    Several words are each to be found in its name or in `where` it is (`payments dlq`, `orders shop`), one at least in
    its name.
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
    # Only a whole name is exactly meant.
    return max(*in_name, Nearness.CASE) if in_name else None
