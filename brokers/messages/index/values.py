"""Stores the searchable form of each segment: its messages' text, their field values, and the words in both."""

from collections import defaultdict
from collections.abc import Container, Iterator
from typing import Final

import msgspec
import numpy as np

from brokers.messages.index.extract import MAX_VALUE_TEXT
from brokers.messages.index.index import Mask, ScanIndex
from brokers.messages.index.store import encrypt_value, iter_chunks, read_chunk
from brokers.messages.models import Scan, ScanChunk

_WORD_BYTES: Final = bytes(byte if byte >= 0x80 or chr(byte).isalnum() else 0x20 for byte in range(256))
_decoder: Final = msgspec.msgpack.Decoder(dict[int, str])

# A segment's fields by name. Pass each to `decode_column`.
Fields = dict[str, msgspec.Raw]


def decode_column(fields: Fields, name: str) -> dict[int, str]:
    """Return a field's values, by each message's offset in the segment."""
    return _decoder.decode(fields[name]) if name in fields else {}


def split_words(text: str) -> list[bytes]:
    return text.encode(errors="replace").translate(_WORD_BYTES).split()


class SegmentText:
    """The searchable form of one segment, in memory."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self.columns: defaultdict[str, dict[int, str]] = defaultdict(dict)
        self.size = 0

    @classmethod
    def load(cls, scan: Scan, number: int) -> SegmentText:
        text = cls()
        text.texts = read_chunk(scan, ScanChunk.Kind.SEARCH_TEXT, list[str], number)
        text.columns.update(read_chunk(scan, ScanChunk.Kind.VALUES, dict[str, dict[int, str]], number))
        text.size = sum(map(len, text.texts))
        return text

    def add(self, text: str, fields: dict[str, str]) -> None:
        offset = len(self.texts)
        self.texts.append(text)
        self.size += len(text)
        if not ("".join(fields).isascii() and "".join(fields.values()).isascii()):
            fields = {_replace_surrogates(name): _replace_surrogates(value) for name, value in fields.items()}
        columns = self.columns
        for name, value in fields.items():
            columns[name][offset] = value

    def copy_without(self, erased: Container[int], dropped: Container[int]) -> SegmentText:
        """Leave out messages by offset. An erased message keeps its offset, but has no text."""
        fields: list[dict[str, str]] = [{} for _ in self.texts]
        for name, column in self.columns.items():
            for offset, value in column.items():
                fields[offset][name] = value
        copy = SegmentText()
        for offset, text in enumerate(self.texts):
            if offset in dropped:
                continue
            if offset in erased:
                copy.add("", {})
            else:
                copy.add(text, fields[offset])
        return copy

    def build_chunks(self, scan: Scan, number: int) -> list[ScanChunk]:
        values = {
            ScanChunk.Kind.SEARCH_TEXT: self.texts,
            ScanChunk.Kind.VALUES: self.columns,
            ScanChunk.Kind.WORDS: self._join_distinct_words(),
        }
        return [
            ScanChunk(scan=scan, kind=kind, first=number, sealed=encrypt_value(scan, value))
            for kind, value in values.items()
        ]

    def _join_distinct_words(self) -> bytes:
        values = ["\n".join({name, *column.values()}).casefold() for name, column in self.columns.items()]
        data = b"\n".join([text.encode() for text in (*self.texts, *values)])
        # Headers and the lines of stack traces repeat, so most of them don't have to be split into words.
        lines = dict.fromkeys(data.replace(b"\0", b"\n").split(b"\n"))
        return b" ".join(dict.fromkeys(b" ".join(lines).translate(_WORD_BYTES).split()))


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


def load_row_fields(scan: Scan, index: ScanIndex, row: int) -> dict[str, str]:
    segment, rows = next((segment, rows) for segment, rows in index.list_segments() if row < rows.stop)
    columns = read_chunk(scan, ScanChunk.Kind.VALUES, dict[str, dict[int, str]], segment.number)
    return {name: column[row - rows.start] for name, column in columns.items() if row - rows.start in column}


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
