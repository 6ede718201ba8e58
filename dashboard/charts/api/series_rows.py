"""Streams time series as JSON Lines or CSV, with one row per object and timestamp.

To limit memory use, the data is read one chunk at a time. The export is split into time ranges, and a range is split
further by object only if it is too large. This keeps rows in time order and avoids rereading stored data.
"""

import csv
import io
import logging
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.metrics.read import read_metrics, read_metrics_by_object
from brokers.metrics.registry import list_metric_names
from brokers.metrics.series.metrics import NAME_FIELDS, Kind
from brokers.metrics.series.read import SeriesByObject
from dashboard.accounts.api.streaming import BrokenOffError, encode_csv_error
from dashboard.charts.api.series_objects import ObjectName, SeriesObjects
from dashboard.charts.api.series_request import SeriesFormat, SeriesRequest
from dashboard.common.api.metric_names import get_metric_unit
from dashboard.core.api.schemas import format_timestamp, serialize_number, serialize_number_or_infinity
from dashboard.core.csv_format import escape_spreadsheet_formula

logger = logging.getLogger(__name__)

# Values read and rows written per chunk, which takes about 10 MB of memory and 50 ms.
PIECE_VALUES = 500_000
PIECE_ROWS = 5_000
_LOW, _HIGH = "_low", "_high"


@dataclass(frozen=True, slots=True)
class SeriesExport:
    """A streamed time series export. With `spread`, each row also has the minimum and maximum of each metric."""

    broker_id: int
    kind: Kind
    subject: SeriesObjects
    spec: SeriesRequest
    form: SeriesFormat
    spread: bool = False

    @property
    def objects(self) -> tuple[ObjectName, ...]:
        """The objects to export, or one placeholder for the broker if the values are summed over vhosts."""
        return (ObjectName(0, "", ""),) if self.subject.summed else self.subject.objects

    @property
    def columns(self) -> tuple[str, ...]:
        """The names of a row's value columns."""
        if not self.spread:
            return self.spec.metrics
        return tuple(name + end for name in self.spec.metrics for end in ("", _LOW, _HIGH))


@dataclass(frozen=True, slots=True)
class ExportChunk:
    """One part of a time series export, covering some of its objects over a time range."""

    first: int
    last: int
    start_ms: int
    end_ms: int


def split_into_chunks(objects: int, spec: SeriesRequest, max_values: int = PIECE_VALUES) -> Iterator[ExportChunk]:
    """Split an export into chunks, in time order. `max_values` is the approximate limit on values per chunk."""
    if not objects:
        return
    per_step = objects * len(spec.metrics)
    steps = max(1, max_values // per_step)
    at_once = objects if per_step <= max_values else max(1, max_values // len(spec.metrics))
    start_ms = spec.start_ms
    while start_ms < spec.end_ms:
        # Reads include both endpoints, so end 1 ms before the next chunk starts.
        end_ms = min(start_ms + steps * spec.step_ms, spec.end_ms)
        for first in range(0, objects, at_once):
            last_ms = end_ms if end_ms == spec.end_ms else end_ms - 1
            yield ExportChunk(first, min(first + at_once, objects), start_ms, last_ms)
        start_ms = end_ms


def build_writer(export: SeriesExport) -> _CsvWriter | _JsonLinesWriter:
    return _CsvWriter(export) if export.form is SeriesFormat.CSV else _JsonLinesWriter(export)


def generate_export(export: SeriesExport) -> Iterator[bytes]:
    """Yield a time series export as chunks of CSV or JSON Lines.

    If the export fails, this generator yields an error line and then raises BrokenOffError, so that the client can tell
    that the download is incomplete.
    """
    writer = build_writer(export)
    yield writer.encode_header()
    count = 0
    resolution_ms = 0
    try:
        for piece in split_into_chunks(len(export.objects), export.spec):
            many = _read_chunk(export, piece)
            resolution_ms = max(resolution_ms, many.resolution_ms)
            objects = export.objects[piece.first : piece.last]
            for text, written in _encode_batches(writer, export, objects, many):
                count += written
                yield text
    except Exception as error:
        logger.exception("A series stream for broker %s was interrupted.", export.broker_id)
        yield writer.encode_error("Reading failed. The rows so far are valid. See Warren's log for details.")
        raise BrokenOffError("Reading failed.") from error
    yield writer.encode_footer(count, resolution_ms)


def _read_chunk(export: SeriesExport, piece: ExportChunk) -> SeriesByObject:
    subject, spec = export.subject, export.spec
    if not subject.summed:
        slots = subject.series_ids[piece.first : piece.last]
        return read_metrics_by_object(
            export.broker_id, subject.kind, slots, spec.metrics, piece.start_ms, piece.end_ms, step_ms=spec.step_ms
        )
    names = [name for name in spec.metrics if name in list_metric_names(subject.kind)]
    series = read_metrics(
        export.broker_id, subject.kind, subject.series_ids, names, piece.start_ms, piece.end_ms, step_ms=spec.step_ms
    )

    def reshape_metrics_to_2d(columns: dict[str, NDArray[np.float64]]) -> dict[str, NDArray[np.float64]]:
        nothing = np.full(len(series.times_ms), np.nan)
        return {name: columns.get(name, nothing)[np.newaxis] for name in spec.metrics}

    return SeriesByObject(
        np.zeros(1, dtype=np.uint32),
        series.times_ms,
        reshape_metrics_to_2d(series.values),
        reshape_metrics_to_2d(series.low),
        reshape_metrics_to_2d(series.high),
        series.step_ms,
        series.resolution_ms,
    )


def _encode_batches(
    writer: _CsvWriter | _JsonLinesWriter, export: SeriesExport, objects: Sequence[ObjectName], many: SeriesByObject
) -> Iterator[tuple[bytes, int]]:
    """Yield batches of encoded rows with their row counts, skipping rows without any known value."""
    by_slot = {entry.slot: entry for entry in objects}
    named = [by_slot[slot] for slot in many.slots.tolist()]
    columns = _list_metric_value_arrays(export, many)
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
            buffer.append(
                writer.encode_rows(format_timestamp(at_ms) or "", [named[row] for row in part.tolist()], figures)
            )
            count += len(part)
            if count >= PIECE_ROWS:
                yield b"".join(buffer), count
                buffer, count = [], 0
    if buffer:
        yield b"".join(buffer), count


def _list_metric_value_arrays(export: SeriesExport, many: SeriesByObject) -> list[NDArray[np.float64]]:
    if not export.spread:
        return [many.values[name] for name in export.spec.metrics]
    return [part[name] for name in export.spec.metrics for part in (many.values, many.low, many.high)]


class _JsonLinesWriter:
    """Encodes an export as JSON Lines, with a header line and a final status line."""

    content_type = "application/x-ndjson"

    def __init__(self, export: SeriesExport) -> None:
        self._export = export
        self._keys = [f',"{name}":'.encode() for name in export.columns]
        self._names: dict[ObjectName, bytes] = {}

    def encode_header(self) -> bytes:
        spec, kind = self._export.spec, self._export.kind
        return _encode_json_line(
            {
                "broker_id": self._export.broker_id,
                "kind": self._export.kind.value,
                "objects": len(self._export.objects),
                "from": format_timestamp(spec.start_ms),
                "to": format_timestamp(spec.end_ms),
                "step": spec.step_ms / 1000,
                "units": {name: get_metric_unit(kind, name) for name in spec.metrics},
            }
        )

    def encode_rows(self, at: str, objects: Sequence[ObjectName], figures: Sequence[Sequence[float]]) -> bytes:
        begin = b'{"at":"' + at.encode() + b'"'
        lines: list[bytes] = []
        for row, named in enumerate(objects):
            parts = [begin, self._encode_object_name(named)]
            for key, column in zip(self._keys, figures, strict=True):
                parts += (key, _encode_json_value(column[row]))
            parts.append(b"}\n")
            lines.append(b"".join(parts))
        return b"".join(lines)

    def encode_error(self, detail: str) -> bytes:
        return _encode_json_line({"end": False, "error": detail})

    def encode_footer(self, count: int, resolution_ms: int) -> bytes:
        return _encode_json_line({"end": True, "rows": count, "resolution": resolution_ms / 1000})

    def _encode_object_name(self, named: ObjectName) -> bytes:
        text = self._names.get(named)
        if text is None:
            fields = _get_name_fields(self._export.kind, named)
            encoded = (f',"{key}":'.encode() + msgspec.json.encode(text) for key, text in fields.items())
            text = self._names[named] = b"".join(encoded)
        return text


class _CsvWriter:
    """Encodes an export as CSV (RFC 4180, UTF-8) with a header row.

    Unknown values are empty, and infinite durations are `inf`. Object names are untrusted, so any that look like a
    spreadsheet formula are prefixed with an apostrophe.
    """

    content_type = "text/csv"

    def __init__(self, export: SeriesExport) -> None:
        self._export = export

    def encode_header(self) -> bytes:
        return encode_csv([["at", *_get_name_fields(self._export.kind, ObjectName(0, "", "")), *self._export.columns]])

    def encode_rows(self, at: str, objects: Sequence[ObjectName], figures: Sequence[Sequence[float]]) -> bytes:
        return encode_csv(
            [
                at,
                *map(escape_spreadsheet_formula, _get_name_fields(self._export.kind, named).values()),
                *(_format_csv_value(column[row]) for column in figures),
            ]
            for row, named in enumerate(objects)
        )

    def encode_error(self, detail: str) -> bytes:
        return encode_csv_error(detail)

    def encode_footer(self, _count: int, _resolution_ms: int) -> bytes:
        # CSV has no footer. A normal end of the transfer shows that the export is complete.
        return b""


def _get_name_fields(kind: Kind, named: ObjectName) -> dict[str, str]:
    return {field: getattr(named, field) for field in NAME_FIELDS[kind]}


def _encode_json_line(fields: dict[str, object]) -> bytes:
    return msgspec.json.encode(fields) + b"\n"


def encode_csv(table: Iterable[Iterable[object]]) -> bytes:
    """Return rows as CSV (RFC 4180, UTF-8)."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\r\n").writerows(table)
    return text.getvalue().encode(errors="replace")


def _encode_json_value(value: float) -> bytes:
    number = serialize_number_or_infinity(value)
    return b"null" if number is None else b'"never"' if number == "never" else repr(number).encode()


def _format_csv_value(value: float) -> str:
    if value == math.inf:
        return "inf"
    number = serialize_number(value)
    return "" if number is None else repr(number)
