"""A range of many objects as text, a row for each object and time, a piece at a time: JSON lines or CSV.

Nothing but one piece is ever in memory. A piece covers all objects over a stretch of time, or a part of them over one
step where they are very many, so that rows ascend by time and every stored block is read about once.
"""

from __future__ import annotations

import csv
import io
import logging
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.measures.read import SeriesByObject, read, read_each
from brokers.measures.registry import names_of
from brokers.series.metrics import Kind
from dashboard.api.measure_names import unit_of
from dashboard.api.series_objects import ObjectName, Subject
from dashboard.api.series_request import Form, SeriesRequest
from dashboard.api.shapes import figure, figure_or_never, moment

logger = logging.getLogger(__name__)

# Values that are read at once, and rows that are written at once: some 10 MB, and some 50 ms of a thread.
PIECE_VALUES = 500_000
PIECE_ROWS = 5_000
# What begins a formula in some spreadsheet, in full width too; white space before it does not keep one from it.
_FORMULA = ("=", "+", "-", "@", "\uff1d", "\uff0b", "\uff0d", "\uff20")
_BLANKS_THAT_COUNT = ("\t", "\r", "\n")
_LOW, _HIGH = "_low", "_high"


@dataclass(frozen=True, slots=True)
class Export:
    """What a stream is to hold. `spread`: least and greatest within each step too."""

    broker_id: int
    kind: Kind
    subject: Subject
    spec: SeriesRequest
    form: Form
    spread: bool = False

    @property
    def objects(self) -> tuple[ObjectName, ...]:
        """Return what there are rows of: the objects, or the broker where one figure for all of them is asked for."""
        return (ObjectName(0, "", ""),) if self.subject.summed else self.subject.objects

    @property
    def columns(self) -> tuple[str, ...]:
        """Return the names of the figures of a row."""
        if not self.spread:
            return self.spec.metrics
        return tuple(name + end for name in self.spec.metrics for end in ("", _LOW, _HIGH))


@dataclass(frozen=True, slots=True)
class Piece:
    """Objects `first` to `last` (not included) of a subject, between two moments."""

    first: int
    last: int
    start_ms: int
    end_ms: int


def pieces(objects: int, spec: SeriesRequest, most: int = PIECE_VALUES) -> Iterator[Piece]:
    """Yield what is read at once, ascending by time; each begins a whole number of steps after the start. Pure."""
    if not objects:
        return
    per_step = objects * len(spec.metrics)
    steps = max(1, most // per_step)
    at_once = objects if per_step <= most else max(1, most // len(spec.metrics))
    start_ms = spec.start_ms
    while start_ms < spec.end_ms:
        # Both ends belong to what a reader gives; the next piece begins with the moment after.
        end_ms = min(start_ms + steps * spec.step_ms, spec.end_ms)
        for first in range(0, objects, at_once):
            last_ms = end_ms if end_ms == spec.end_ms else end_ms - 1
            yield Piece(first, min(first + at_once, objects), start_ms, last_ms)
        start_ms = end_ms


def rows(export: Export, may_go_on: Callable[[], str]) -> Iterator[bytes]:
    """Yield the text of a range, a piece at a time, with a line at the end that says that it is whole.

    `may_go_on` is asked before each piece; where it answers with a sentence, the text ends with that. So it does
    where reading fails. Raises BrokenOffError after such a line, so that the transfer itself ends unfinished too.
    """
    writer = _Csv(export) if export.form is Form.CSV else _JsonLines(export)
    yield writer.begin()
    count = 0
    resolution_ms = 0
    try:
        for piece in pieces(len(export.objects), export.spec):
            sentence = may_go_on()
            if sentence:
                yield writer.broken(sentence)
                raise BrokenOffError(sentence)
            many = _read(export, piece)
            resolution_ms = max(resolution_ms, many.resolution_ms)
            objects = export.objects[piece.first : piece.last]
            for text, written in _batches(writer, export, objects, many):
                count += written
                yield text
    except (BrokenOffError, GeneratorExit):
        raise
    except Exception as error:
        logger.exception("A series stream for broker %s was interrupted.", export.broker_id)
        yield writer.broken("Reading failed. The rows so far are valid. See Warren's log for details.")
        raise BrokenOffError("Reading failed.") from error
    yield writer.end(count, resolution_ms)


class BrokenOffError(Exception):
    """A stream ended early, after its error line was written."""


def content_type(form: Form) -> str:
    """Return the media type of a form that is streamed."""
    return (_Csv if form is Form.CSV else _JsonLines).content_type


def _read(export: Export, piece: Piece) -> SeriesByObject:
    subject, spec = export.subject, export.spec
    if not subject.summed:
        slots = subject.slots[piece.first : piece.last]
        return read_each(
            export.broker_id, subject.kind, slots, spec.metrics, piece.start_ms, piece.end_ms, step_ms=spec.step_ms
        )
    names = [name for name in spec.metrics if name in names_of(subject.kind)]
    series = read(
        export.broker_id, subject.kind, subject.slots, names, piece.start_ms, piece.end_ms, step_ms=spec.step_ms
    )

    def rows_of(columns: dict[str, NDArray[np.float64]]) -> dict[str, NDArray[np.float64]]:
        nothing = np.full(len(series.times_ms), np.nan)
        return {name: columns.get(name, nothing)[np.newaxis] for name in spec.metrics}

    return SeriesByObject(
        np.zeros(1, dtype=np.uint32),
        series.times_ms,
        rows_of(series.values),
        rows_of(series.low),
        rows_of(series.high),
        series.step_ms,
        series.resolution_ms,
    )


def _batches(
    writer: _Csv | _JsonLines, export: Export, objects: Sequence[ObjectName], many: SeriesByObject
) -> Iterator[tuple[bytes, int]]:
    """Yield text and how many rows it has; a row in which nothing is known is left out."""
    by_slot = {entry.slot: entry for entry in objects}
    named = [by_slot[slot] for slot in many.slots.tolist()]
    columns = _columns(export, many)
    has_value = np.zeros((len(named), len(many.times_ms)), dtype=np.bool_)
    for name in export.spec.metrics:
        has_value |= ~np.isnan(many.values[name])
    buffer: list[bytes] = []
    count = 0
    for place, at_ms in enumerate(many.times_ms.tolist()):
        filled = np.flatnonzero(has_value[:, place])
        for first in range(0, len(filled), PIECE_ROWS):
            part = filled[first : first + PIECE_ROWS]
            figures = [column[part, place].tolist() for column in columns]
            buffer.append(writer.rows(moment(at_ms) or "", [named[row] for row in part.tolist()], figures))
            count += len(part)
            if count >= PIECE_ROWS:
                yield b"".join(buffer), count
                buffer, count = [], 0
    if buffer:
        yield b"".join(buffer), count


def _columns(export: Export, many: SeriesByObject) -> list[NDArray[np.float64]]:
    if not export.spread:
        return [many.values[name] for name in export.spec.metrics]
    return [part[name] for name in export.spec.metrics for part in (many.values, many.low, many.high)]


class _JsonLines:
    """JSON lines: the first says what follows, the last that it is whole, or why it is not."""

    content_type = "application/x-ndjson"

    def __init__(self, export: Export) -> None:
        self._export = export
        self._keys = [f',"{name}":'.encode() for name in export.columns]
        self._names: dict[ObjectName, bytes] = {}

    def begin(self) -> bytes:
        spec, kind = self._export.spec, self._export.kind
        return _line(
            {
                "broker_id": self._export.broker_id,
                "kind": self._export.kind.value,
                "objects": len(self._export.objects),
                "from": moment(spec.start_ms),
                "to": moment(spec.end_ms),
                "step": spec.step_ms / 1000,
                "units": {name: unit_of(kind, name) for name in spec.metrics},
            }
        )

    def rows(self, at: str, objects: Sequence[ObjectName], figures: Sequence[Sequence[float]]) -> bytes:
        begin = b'{"at":"' + at.encode() + b'"'
        lines: list[bytes] = []
        for row, named in enumerate(objects):
            parts = [begin, self._name(named)]
            for key, column in zip(self._keys, figures, strict=True):
                parts += (key, _json(column[row]))
            parts.append(b"}\n")
            lines.append(b"".join(parts))
        return b"".join(lines)

    def broken(self, sentence: str) -> bytes:
        return _line({"end": False, "error": sentence})

    def end(self, count: int, resolution_ms: int) -> bytes:
        return _line({"end": True, "rows": count, "resolution": resolution_ms / 1000})

    def _name(self, named: ObjectName) -> bytes:
        text = self._names.get(named)
        if text is None:
            fields = _fields(self._export.kind, named)
            encoded = (f',"{key}":'.encode() + msgspec.json.encode(text) for key, text in fields.items())
            text = self._names[named] = b"".join(encoded)
        return text


class _Csv:
    """CSV (RFC 4180, UTF-8) with a line of names; unknown is an empty field, and `inf` stands for never.

    A name that a spreadsheet would take for a formula begins with an apostrophe: names are other people's text.
    """

    content_type = "text/csv"

    def __init__(self, export: Export) -> None:
        self._export = export

    def begin(self) -> bytes:
        return csv_bytes([["at", *_fields(self._export.kind, ObjectName(0, "", "")), *self._export.columns]])

    def rows(self, at: str, objects: Sequence[ObjectName], figures: Sequence[Sequence[float]]) -> bytes:
        return csv_bytes(
            [
                at,
                *map(harmless, _fields(self._export.kind, named).values()),
                *(_plain(column[row]) for column in figures),
            ]
            for row, named in enumerate(objects)
        )

    def broken(self, sentence: str) -> bytes:
        return csv_bytes([[f"error: {sentence}"]])

    def end(self, _count: int, _resolution_ms: int) -> bytes:
        # A table has no line that is no row; that it is whole, the end of the transfer says.
        return b""


def harmless(text: str) -> str:
    """Return a name that no spreadsheet takes for a formula."""
    bad = text.startswith(_BLANKS_THAT_COUNT) or text.lstrip().startswith(_FORMULA)
    return f"'{text}" if bad else text


def _fields(kind: Kind, named: ObjectName) -> dict[str, str]:
    fields = {
        Kind.BROKER: {},
        Kind.NODE: {"name": named.name},
        Kind.VHOST: {"vhost": named.vhost},
        Kind.EXCHANGE: {"vhost": named.vhost, "name": named.name},
        Kind.QUEUE: {"vhost": named.vhost, "name": named.name},
    }
    return fields[kind]


def _line(fields: dict[str, object]) -> bytes:
    return msgspec.json.encode(fields) + b"\n"


def csv_bytes(table: Iterable[Iterable[object]]) -> bytes:
    """Return rows as CSV (RFC 4180, UTF-8)."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\r\n").writerows(table)
    return text.getvalue().encode(errors="replace")


def _json(value: float) -> bytes:
    number = figure_or_never(value)
    return b"null" if number is None else b'"never"' if number == "never" else repr(number).encode()


def _plain(value: float) -> str:
    if value == math.inf:
        return "inf"
    number = figure(value)
    return "" if number is None else repr(number)
