"""Builds variants of a search text, so that message searches ignore JSON whitespace."""

import re
from typing import Final

_GAP: Final = re.compile(r"\s+")
_IN_BRACES: Final = re.compile(r"(?<=[{\[])\s+|\s+(?=[}\]])")
_AFTER_MARKS: Final = re.compile(r"(?<=[:,])\s+")


def build_search_variants(text: str) -> tuple[bytes, ...]:
    """Return variants of a search text that differ only in whitespace.

    Warren displays JSON pretty-printed, so a user may copy `"id": 7` from a message that actually contains `"id":7`. A
    message matches if it contains any of the variants.
    """
    if '"' not in text:
        return (text.encode(),)
    loose = _GAP.sub(" ", text)
    tight = _IN_BRACES.sub("", loose)
    return tuple(dict.fromkeys(form.encode() for form in (text, loose, tight, _AFTER_MARKS.sub("", tight))))


def build_casefolded_variants(text: str) -> tuple[str, ...]:
    """Return case-folded variants of a search text, for searching stored scans."""
    return tuple(form.decode() for form in build_search_variants(text.casefold()))
