"""Finds the field values that are typical of a failure."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice, repeat
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.messages.index.extract import is_key_field, is_short_text
from brokers.messages.index.index import Mask
from brokers.messages.index.layout import BlockRows, load_manifest
from brokers.messages.index.records import iter_spans
from brokers.messages.index.store import iter_chunks, read_chunk
from brokers.messages.models import Scan, ScanChunk

MAX_FIELDS: Final = 300
# A message's code is one byte: no value, one of the field's most common values, or any other value.
_ABSENT, _OTHER, _MAX_VALUES = 0, 255, 254
# The most bytes in all columns together, which limits the fields of a very large scan.
_MAX_CODES: Final = 32 << 20
_SHOWN_VALUES: Final = 3


class Column(msgspec.Struct, frozen=True):
    """The values of one field, such as `body.customer.id`, for all messages in a queue scan.

    To save space, `values` lists each of the most common values once. `codes` has one byte per message, which is the
    position of its value in that list, starting at 1. Code 0 means that the field is absent, and 255 that the value is
    not listed.
    """

    name: str
    values: list[str]
    codes: bytearray


@dataclass(frozen=True, slots=True)
class FieldValue:
    """How often a value occurs in a failure group. `share_elsewhere` is None if there are no other messages."""

    value: str
    count: int
    share: float
    share_elsewhere: float | None


@dataclass(frozen=True, slots=True)
class FieldSummary:
    """A field's most common values in a failure group. The higher the `score`, the better they distinguish it."""

    name: str
    values: tuple[FieldValue, ...]
    score: float


def _find_examples(groups: NDArray[Any]) -> Mask:
    """A value that dominates a small group can be rare overall, so each group's first and last values are kept."""
    is_example = np.zeros(len(groups), np.bool_)
    is_example[np.unique(groups, return_index=True)[1]] = True
    is_example[::-1][np.unique(groups[::-1], return_index=True)[1]] = True
    return is_example


def collect_block_columns(
    groups: NDArray[Any], segments: Sequence[tuple[slice, Mapping[str, dict[int, str]]]]
) -> list[Column]:
    """Build the columns for one block. A value that is unique here may repeat in other blocks."""
    names: Counter[str] = Counter()
    for _, fields in segments:
        names.update({name: len(column) for name, column in fields.items()})
    examples = np.flatnonzero(_find_examples(groups)).tolist()
    columns = []
    for name in [name for name, _ in names.most_common() if is_key_field(name)][:MAX_FIELDS]:
        values: list[str | None] = []
        for rows, fields in segments:
            values += map(fields.get(name, {}).get, range(rows.stop - rows.start))
        counts = Counter(filter(None, values))
        counts.update({value for row in examples if (value := values[row])})
        listed = [value for value, _ in counts.most_common(_MAX_VALUES) if is_short_text(value)]
        codes: dict[str | None, int] = {value: code for code, value in enumerate(listed, 1)}
        codes[None] = _ABSENT
        columns.append(Column(name, listed, bytearray(map(codes.get, values, repeat(_OTHER)))))
    return columns


def _iter_block_columns(scan: Scan) -> Iterator[tuple[int, list[Column]]]:
    """Yield each block's number of rows and its columns."""
    blocks = load_manifest(scan).blocks
    numbers = [block.fields_number for block in blocks if block.fields_number]
    stored = iter_chunks(scan, ScanChunk.Kind.FIELDS, list[Column], numbers)
    for block in blocks:
        size = sum(segment.count for segment in block.segments)
        if block.fields_number:
            yield size, next(stored)
            continue
        groups = read_chunk(scan, ScanChunk.Kind.BLOCK, BlockRows, block.number).records["group"]
        segments = [
            (rows, read_chunk(scan, ScanChunk.Kind.VALUES, dict[str, dict[int, str]], segment.number))
            for segment, rows in iter_spans(block.segments)
        ]
        yield size, collect_block_columns(groups, segments)


def load_columns(scan: Scan) -> list[Column]:
    """Load the common field values of a scan's messages. Raises ScanUnavailableError."""
    parts: dict[str, list[tuple[int, Column]]] = {}
    total = 0
    for size, columns in _iter_block_columns(scan):
        for column in columns:
            if column.name in parts or len(parts) < MAX_FIELDS:
                parts.setdefault(column.name, []).append((total, column))
        total += size
    joined = (_join_column(name, found, total) for name, found in parts.items())
    return list(islice((column for column in joined if column.values), _MAX_CODES // max(1, total)))


def _join_column(name: str, parts: Sequence[tuple[int, Column]], size: int) -> Column:
    counts: Counter[str] = Counter()
    for _, part in parts:
        found = np.bincount(np.frombuffer(part.codes, np.uint8))[1:].tolist()
        counts.update(dict(zip(part.values, found, strict=False)))
    column = Column(name, [value for value, count in counts.most_common(_MAX_VALUES) if count > 1], bytearray(size))
    codes = {value: code for code, value in enumerate(column.values, 1)}
    for start, part in parts:
        table = bytes([_ABSENT, *map(codes.get, part.values, repeat(_OTHER))]).ljust(256, bytes([_OTHER]))
        column.codes[start : start + len(part.codes)] = part.codes.translate(table)
    return column


def summarize_fields(columns: Iterable[Column], inside: Mask, outside: Mask) -> list[FieldSummary]:
    """Summarize how each field's values differ between two sets of messages. The fields that differ most come first."""
    rows, other_rows = np.flatnonzero(inside), np.flatnonzero(outside)
    summaries = (_summarize_column(column, rows, other_rows) for column in columns)
    return sorted((summary for summary in summaries if summary.values), key=lambda one: (-one.score, one.name))


def select_distinctive_fields(summaries: Sequence[FieldSummary], limit: int = 4) -> list[FieldSummary]:
    """Return the fields that best distinguish a failure group. `summaries` must be sorted by score, highest first."""
    return [summary for summary in summaries[:limit] if summary.score >= 0.1]


def _summarize_column(column: Column, rows: NDArray[np.intp], other_rows: NDArray[np.intp]) -> FieldSummary:
    codes = np.frombuffer(column.codes, np.uint8)
    counts = np.bincount(codes[rows], minlength=256)[1:_OTHER]
    if not counts.any():
        return FieldSummary(column.name, (), 0)
    elsewhere = np.bincount(codes[other_rows], minlength=256)
    values = tuple(
        FieldValue(
            column.values[code],
            int(counts[code]),
            int(counts[code]) / len(rows),
            int(elsewhere[code + 1]) / len(other_rows) if len(other_rows) else None,
        )
        for code in np.argsort(-counts, kind="stable")[:_SHOWN_VALUES].tolist()
        if counts[code]
    )
    top = values[0]
    comparable = len(other_rows) - int(elsewhere[_ABSENT])
    if not comparable:
        # Without a baseline, a skewed field is more useful than a constant or an evenly spread one.
        return FieldSummary(column.name, values, 0.12 if top.share == 1 else 0.3 * top.share)
    difference = max(value.share - (value.share_elsewhere or 0) * len(other_rows) / comparable for value in values)
    # A difference among a few messages may be chance.
    return FieldSummary(column.name, values, difference * (1 - 1 / math.sqrt(1 + min(len(rows), comparable))))
