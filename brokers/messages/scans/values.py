"""Stores the searchable form of each segment: its messages' text, their field values, and the words in both."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec
import numpy as np
from django.db import transaction

from brokers.messages.models import Scan, ScanChunk
from brokers.messages.scans.extract import MAX_VALUE_TEXT, IndexEntry
from brokers.messages.scans.index import Mask, ScanIndex, Segment
from brokers.messages.scans.segments import ANALYSIS_KINDS
from brokers.messages.scans.store import iter_chunks, write_chunk

_WORD_BYTES: Final = bytes(byte if byte >= 0x80 or chr(byte).isalnum() else 0x20 for byte in range(256))
_decoder: Final = msgspec.msgpack.Decoder(dict[int, str])

# A segment's fields by name. Pass each to `decode_column`.
Fields = dict[str, msgspec.Raw]


def decode_column(fields: Fields, name: str) -> dict[int, str]:
    """Return a field's values, by each message's offset in the segment."""
    return _decoder.decode(fields[name]) if name in fields else {}


def split_words(text: str) -> list[bytes]:
    return text.encode(errors="replace").translate(_WORD_BYTES).split()


def write_entries(scan: Scan, segment: Segment, entries: Sequence[IndexEntry]) -> None:
    columns: defaultdict[str, dict[int, str]] = defaultdict(dict)
    words: dict[bytes, None] = {}
    for offset, entry in enumerate(entries):
        words |= dict.fromkeys(split_words(entry.search_text))
        for name, value in entry.fields.items():
            columns[_replace_surrogates(name)][offset] = _replace_surrogates(value)
    for name, column in columns.items():
        words |= dict.fromkeys(split_words(" ".join({name, *column.values()}).casefold()))
    with transaction.atomic():
        scan.chunks.filter(kind__in=ANALYSIS_KINDS, first=segment.number).delete()
        write_chunk(scan, ScanChunk.Kind.SEARCH_TEXT, [entry.search_text for entry in entries], segment.number)
        write_chunk(scan, ScanChunk.Kind.VALUES, columns, segment.number)
        write_chunk(scan, ScanChunk.Kind.WORDS, b" ".join(words), segment.number)


def narrow_by_words(scan: Scan, index: ScanIndex, text: str, among: Mask) -> Mask:
    """Unselect the segments that can't contain all words of `text`. This is much faster than searching them."""
    wanted, found = sorted(set(split_words(" ".join(text.casefold().split()))), key=len, reverse=True), among.copy()
    segments = index.list_segments(among)
    chunks = iter_chunks(scan, ScanChunk.Kind.WORDS, bytes, [segment.number for segment, _ in segments])
    for (_, rows), words in zip(segments, chunks, strict=True):
        if not all(word in words for word in wanted):
            found[rows] = False
    return found


def iter_texts(scan: Scan, index: ScanIndex, among: Mask) -> Iterator[tuple[slice, list[str]]]:
    """Yield the rows and the case-folded text of each segment that has selected messages."""
    segments = index.list_segments(among)
    chunks = iter_chunks(scan, ScanChunk.Kind.SEARCH_TEXT, list[str], [segment.number for segment, _ in segments])
    return zip((rows for _, rows in segments), chunks, strict=True)


def iter_fields(scan: Scan, index: ScanIndex, among: Mask) -> Iterator[tuple[slice, Fields]]:
    """Yield the rows and the fields of each segment that has selected messages."""
    segments = index.list_segments(among)
    chunks = iter_chunks(scan, ScanChunk.Kind.VALUES, Fields, [segment.number for segment, _ in segments])
    return zip((rows for _, rows in segments), chunks, strict=True)


def iter_values(scan: Scan, index: ScanIndex, name: str, among: Mask) -> Iterator[tuple[slice, list[str]]]:
    """Yield one field's value in each row, in a form that survives an HTML form. A missing value is empty."""
    for rows, fields in iter_fields(scan, index, among):
        values = [""] * (rows.stop - rows.start)
        for offset, value in decode_column(fields, name).items():
            values[offset] = (value if value.isprintable() else repr(value)[1:-1])[:MAX_VALUE_TEXT]
        yield rows, values


class ValueCounts:
    """A field's values in some messages, most common first. Slice it to get (value, count) pairs."""

    def __init__(self, scan: Scan, index: ScanIndex, name: str, among: Mask) -> None:
        self._scan, self._index, self._name = scan, index, name
        # Every value can be different, so the text is loaded only for the slice.
        hashes = np.zeros(len(index), np.int64)
        for span, values in iter_values(scan, index, name, among):
            hashes[span] = list(map(hash, values))
        rows = index.list_rows(among)
        _, firsts, counts = np.unique(hashes[rows], return_index=True, return_counts=True)
        order = np.lexsort((firsts, -counts))
        self._rows, self._counts = rows[firsts[order]], counts[order]

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, page: slice) -> list[tuple[str, int]]:
        wanted = np.zeros(len(self._index), np.bool_)
        wanted[self._rows[page]] = True
        texts = {
            span.start + offset: values[offset]
            for span, values in iter_values(self._scan, self._index, self._name, wanted)
            for offset in np.flatnonzero(wanted[span]).tolist()
        }
        return [(texts[row], int(count)) for row, count in zip(self._rows[page], self._counts[page], strict=True)]


def _replace_surrogates(text: str) -> str:
    return text if text.isascii() else text.encode(errors="replace").decode()
