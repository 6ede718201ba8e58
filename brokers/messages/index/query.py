"""Matches a user's search against scanned messages.

A search matches if a message contains it as typed, or if each of its terms matches:

- `word` or `"some words"` is text anywhere in the message.
- `name:value` is a field with exactly that value. `*` stands for any text.
- `name value` is also a field as lists display it. If the value has a digit and the message's body has that field, the
  value must be in the field, so that `order 306` doesn't find `total 306`.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from fnmatch import translate
from typing import Final

import msgspec
import numpy as np

from brokers.messages.content.text_search import build_casefolded_variants
from brokers.messages.index.extract import ERROR, SEPARATOR, IndexEntry
from brokers.messages.index.index import Mask, ScanIndex
from brokers.messages.index.values import Fields, SegmentText, decode_column, iter_fields, iter_texts, narrow_by_words
from brokers.messages.models import Scan

_TERM: Final = re.compile(
    r'(?:(?P<mark>"?)(?P<name>[^\s:="]+)(?P=mark)[:=](?=\S))?(?:"(?P<quoted>[^"]+)"(?!\S)|(?P<word>\S+))'
)
# Lists put a dot between fields, and an ellipsis where they leave out text.
_LIST_MARKS: Final = re.compile(r"\s·\s|…")
_STRAIGHT_QUOTES: Final = str.maketrans("“”", '""')
# `error:timeout` is meant as part of the value.
_PROSE_FIELDS: Final = frozenset({ERROR, "exception"})


def match_text(scan: Scan, index: ScanIndex, text: str, among: Mask) -> Mask:
    """Select the messages that contain a text, ignoring case and JSON whitespace."""
    found = narrow_by_words(scan, index, text, among)
    for rows, texts in iter_texts(scan, index, found):
        found[rows] &= _Segment(texts, {}).find_text(text)
    return found


def match_query(scan: Scan, index: ScanIndex, query: str, among: Mask) -> Mask:
    """Select the messages that match a search."""
    parts = _split_query(query)
    found = narrow_by_words(scan, index, " ".join(parts).translate(_STRAIGHT_QUOTES), among)
    for (rows, texts), (_, fields) in zip(iter_texts(scan, index, found), iter_fields(scan, index, found), strict=True):
        for part in parts:
            found[rows] &= _Segment(texts, fields).match(part)
    return found


def match_entries(entries: Sequence[IndexEntry], query: str) -> Mask:
    """Select the messages that match a search, for messages that aren't stored."""
    text = SegmentText()
    for entry in entries:
        text.add(entry.search_text, entry.fields)
    segment = _Segment(text.texts, msgspec.msgpack.decode(msgspec.msgpack.encode(text.columns), type=Fields))
    found = np.ones(len(entries), np.bool_)
    for part in _split_query(query):
        found &= segment.match(part)
    return found


def _split_query(query: str) -> list[str]:
    return [part.strip() for part in _LIST_MARKS.split(query.casefold()) if part.strip()] or [query]


@dataclass(frozen=True, slots=True)
class _Segment:
    texts: list[str]
    fields: Fields

    def match(self, query: str) -> Mask:
        terms = list(_TERM.finditer(query.translate(_STRAIGHT_QUOTES)))
        found = np.ones(len(self.texts), np.bool_)
        while terms and found.any():
            term = terms.pop(0)
            value = _get_value(term)
            if term["name"]:
                found &= self._find_value(term["name"], value) | self._find_typed_term(term[0])
            elif terms and not terms[0]["name"] and not term["quoted"] and self._list_fields(value.strip('":')):
                after = terms.pop(0)
                found &= self._find_pair(value.strip('":'), _get_value(after))
            else:
                found &= self.find_text(value)
        if " " not in query:
            return found
        # A displayed value can look like a term, as in `at 12:30`.
        name, _, rest = query.partition(" ")
        return found | self.find_text(query) | self._find_in_fields(name, _build_word_test(rest))

    def find_text(self, text: str) -> Mask:
        found = np.zeros(len(self.texts), np.bool_)
        for form in build_casefolded_variants(text):
            found |= [form in searched for searched in self.texts]
        return found

    def _find_value(self, name: str, value: str) -> Mask:
        pattern = re.sub(r"[?[]", r"[\g<0>]", f"*{value}*" if name in _PROSE_FIELDS else value)
        return self._find_in_fields(name, re.compile(translate(pattern)).match)

    def _find_typed_term(self, term: str) -> Mask:
        """Find text that only looks like `name:value`, such as a URL. `order:306` must not find `order:3061`."""
        search = re.compile(re.escape(term) + (r"(?!\d)" if term[-1].isdigit() else "")).search
        return np.array([term in text and bool(search(text)) for text in self.texts], np.bool_)

    def _find_pair(self, name: str, value: str) -> Mask:
        as_words = self.find_text(name) & self.find_text(value)
        if any(map(str.isdigit, value)):
            as_words &= ~self._find_in_fields(f"body.{name}", bool)
        return as_words | self._find_in_fields(name, _build_word_test(value)) | self.find_text(f"{name} {value}")

    def _find_in_fields(self, name: str, test: Callable[[str], object]) -> Mask:
        found = np.zeros(len(self.texts), np.bool_)
        for field in self._list_fields(name):
            column = decode_column(self.fields, field)
            matching = {
                value
                for value in set(column.values())
                if test(value.casefold()) or ("[]" in field and any(map(test, value.casefold().split(SEPARATOR))))
            }
            found[[offset for offset, value in column.items() if value in matching]] = True
        return found

    def _list_fields(self, name: str) -> list[str]:
        """Return the fields whose path ends with a name: `id` and `customer.id` both mean `body.customer.id`."""
        ending = f".{name}".replace("[]", "")
        return [field for field in self.fields if f".{field}".casefold().replace("[]", "").endswith(ending)]


def _get_value(term: re.Match[str]) -> str:
    """Return a term's text. Users write `#991234` for an ID that a message has without the sign."""
    return term["quoted"] or (term["word"] if term["name"] else re.sub(r"^#(?=\d)", "", term["word"]))


def _build_word_test(word: str) -> Callable[[str], object]:
    return re.compile(rf"(?<![^\W_]){re.escape(word)}").search
