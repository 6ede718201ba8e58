"""The binary format of a metrics snapshot.

A snapshot has four parts, in this order:

- The magic bytes `WS1`.
- The header length, as a four-byte little-endian integer.
- The header, as MessagePack (see `_Header`).
- The data columns. Each is a separate zstd frame, so it can be read without the others.

A column of non-negative integers uses the smallest unsigned type that fits, and that type's maximum marks an unknown
value. Other columns use float64, and NaN marks an unknown value.
"""

import math
import threading
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Any

import msgspec
import numpy as np
import zstandard
from numpy.typing import NDArray

from brokers.metrics.series.metrics import Kind

MAGIC = b"WS1"
_UNSIGNED = ("u1", "u2", "u4")
_DTYPES = frozenset((*_UNSIGNED, "u8", "f8"))
_KINDS = frozenset(str(kind) for kind in Kind)
# float64 represents integers exactly up to this value.
_EXACT = 2.0**53


class CorruptSnapshotError(Exception):
    """A stored payload is truncated or is not a snapshot."""


@dataclass(frozen=True, slots=True)
class Table:
    """The metrics of one kind of object, with a column per metric and a row per object.

    Rows are sorted by object ID, and unknown values are NaN.
    """

    slots: NDArray[np.uint32]
    columns: Mapping[str, NDArray[np.float64]]

    def column(self, name: str) -> NDArray[np.float64]:
        """Return a metric's values, or all NaN if the table has no such column."""
        values = self.columns.get(name)
        return values if values is not None else np.full(len(self.slots), np.nan)

    def value(self, slot: int, name: str) -> float:
        """Return one object's value, or NaN if the object or the metric is missing."""
        index = int(np.searchsorted(self.slots, slot))
        if index >= len(self.slots) or self.slots[index] != slot or name not in self.columns:
            return float("nan")
        return float(self.columns[name][index])


EMPTY = Table(np.empty(0, dtype=np.uint32), {})


@dataclass(frozen=True, slots=True)
class Snapshot:
    """All metrics of one broker at one point in time. `at_ms` is in Unix milliseconds."""

    at_ms: int
    tables: Mapping[Kind, Table] = field(default_factory=dict)
    complete: bool = True

    def table(self, kind: Kind) -> Table:
        """Return the table for a kind of object, or an empty table if there is none."""
        return self.tables.get(kind, EMPTY)

    def with_columns(self, kind: Kind, columns: Mapping[str, NDArray[np.float64]]) -> Snapshot:
        table = self.table(kind)
        return replace(self, tables={**self.tables, kind: Table(table.slots, {**table.columns, **columns})})


class _Column(msgspec.Struct, array_like=True):
    name: str
    dtype: str
    size: int


class _Table(msgspec.Struct, array_like=True):
    kind: str
    rows: int
    columns: list[_Column]


class _Header(msgspec.Struct, array_like=True):
    at_ms: int
    complete: bool
    tables: list[_Table]


# zstandard's objects must not be shared between threads.
class _Zstd(threading.local):
    def __init__(self) -> None:
        self.compressor = zstandard.ZstdCompressor(level=3)
        self.decompressor = zstandard.ZstdDecompressor()


_zstd = _Zstd()


def encode_snapshot(snapshot: Snapshot) -> bytes:
    """Encode a snapshot as bytes. Columns that are entirely NaN are not stored."""
    header = _Header(snapshot.at_ms, snapshot.complete, [])
    parts: list[bytes] = []
    for kind, table in snapshot.tables.items():
        entry = _Table(str(kind), len(table.slots), [])
        _append_column(entry, parts, "", *_encode_object_ids(table.slots))
        for name, values in table.columns.items():
            if len(values) != len(table.slots):
                raise ValueError(f"column {name} of {kind} has {len(values)} values for {len(table.slots)} slots")
            if len(values) and np.isnan(values).all():
                continue
            _append_column(entry, parts, name, *_encode_values(values))
        header.tables.append(entry)
    head = msgspec.msgpack.encode(header)
    return b"".join((MAGIC, len(head).to_bytes(4, "little"), head, *parts))


def decode_snapshot(
    payload: bytes | memoryview, kinds: Collection[Kind] | None = None, metrics: Collection[str] | None = None
) -> Snapshot:
    """Decode a snapshot, optionally limited to some kinds and metrics. Raises CorruptSnapshotError."""
    payload = bytes(payload)
    header = _parse_header(payload)
    tables: dict[Kind, Table] = {}
    for entry, parts in _iter_compressed_tables(payload):
        kind = Kind(entry.kind)
        if kinds is not None and kind not in kinds:
            continue
        slots: NDArray[np.uint32] = EMPTY.slots
        columns: dict[str, NDArray[np.float64]] = {}
        for column, data in parts:
            if column.name == "":
                slots = _decode_object_ids(data, column, entry.rows)
            elif metrics is None or column.name in metrics:
                columns[column.name] = _to_floats(_decompress_column(data, column.dtype, entry.rows))
        tables[kind] = Table(slots, columns)
    return Snapshot(header.at_ms, tables, header.complete)


def _parse_header(payload: bytes) -> _Header:
    if payload[:3] != MAGIC or len(payload) < 7:
        raise CorruptSnapshotError("the payload does not begin like a snapshot")
    try:
        header = msgspec.msgpack.decode(payload[7 : 7 + int.from_bytes(payload[3:7], "little")], type=_Header)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CorruptSnapshotError(f"the snapshot's header can't be read: {error}") from error
    for table in header.tables:
        sound = (
            table.kind in _KINDS
            and table.rows >= 0
            and [column.dtype for column in table.columns if column.name == ""] == ["u4"]
        )
        if not sound or any(column.size < 0 or column.dtype not in _DTYPES for column in table.columns):
            raise CorruptSnapshotError("the snapshot's header is not what was written")
    return header


def _iter_compressed_tables(payload: bytes) -> Iterator[tuple[_Table, list[tuple[_Column, bytes]]]]:
    """Yield each table's header with its still-compressed columns."""
    position = 7 + int.from_bytes(payload[3:7], "little")
    for entry in _parse_header(payload).tables:
        parts = []
        for column in entry.columns:
            end = position + column.size
            if end > len(payload):
                raise CorruptSnapshotError("the snapshot is cut off")
            parts.append((column, payload[position:end]))
            position = end
        yield entry, parts


def _decode_object_ids(data: bytes, column: _Column, rows: int) -> NDArray[np.uint32]:
    return np.cumsum(_decompress_column(data, column.dtype, rows), dtype=np.uint32)


@dataclass(frozen=True, slots=True)
class PackedTable:
    """A table whose columns keep their compact stored dtypes. A metric that the snapshot lacks maps to None."""

    slots: NDArray[np.uint32]
    columns: Mapping[str, NDArray[np.generic] | None]

    def get_values(self, name: str, rows: NDArray[np.intp]) -> NDArray[np.float64] | None:
        """Return a column's values for the given rows as floats, or None if there is no such column."""
        column = self.columns.get(name)
        return None if column is None else _to_floats(column[rows])

    def value(self, name: str, row: int) -> float:
        """Return one value of a column; NaN if the value is unknown or the snapshot has no such column."""
        column = self.columns.get(name)
        if column is None:
            return math.nan
        value = column.item(row)
        return math.nan if value == _get_missing_value_sentinel(column.dtype) else float(value)

    @property
    def nbytes(self) -> int:
        """The approximate memory use. The object IDs count for only an eighth, because tables usually share them."""
        return self.slots.nbytes // 8 + sum(column.nbytes for column in self.columns.values() if column is not None)


def decode_packed_table(
    payload: bytes | memoryview, kind: Kind, metrics: Collection[str], *, slots: NDArray[np.uint32] | None = None
) -> PackedTable:
    """Decode the given metrics for one kind of object, without converting the values to floats.

    To avoid decoding the object IDs again, pass them as `slots` if you already have them. Raises CorruptSnapshotError.
    """
    table = PackedTable(EMPTY.slots, {})
    for entry, parts in _iter_compressed_tables(bytes(payload)):
        if entry.kind != kind:
            continue
        if slots is None:
            slots = next(
                (_decode_object_ids(data, column, entry.rows) for column, data in parts if column.name == ""),
                EMPTY.slots,
            )
        columns = {
            column.name: _decompress_column(data, column.dtype, entry.rows)
            for column, data in parts
            if column.name in metrics
        }
        table = PackedTable(slots, columns)
    return table


def validate_payload(payload: bytes | memoryview) -> None:
    """Raise CorruptSnapshotError if any part of a payload can't be decoded."""
    for entry, parts in _iter_compressed_tables(bytes(payload)):
        for column, data in parts:
            _decompress_column(data, column.dtype, entry.rows)


def list_column_names(payload: bytes, kind: Kind) -> set[str]:
    """Return the column names of one table in a payload. Raises CorruptSnapshotError."""
    return {column.name for entry in _parse_header(payload).tables if entry.kind == kind for column in entry.columns}


def _append_column(entry: _Table, parts: list[bytes], name: str, dtype: str, data: bytes) -> None:
    packed = _zstd.compressor.compress(data)
    entry.columns.append(_Column(name, dtype, len(packed)))
    parts.append(packed)


def _encode_object_ids(slots: NDArray[np.uint32]) -> tuple[str, bytes]:
    deltas = np.diff(slots, prepend=np.uint32(0))
    if len(slots) > 1 and (np.diff(slots.astype(np.int64)) <= 0).any():
        raise ValueError("slots must ascend")
    return "u4", deltas.astype("<u4").tobytes()


def _encode_values(values: NDArray[np.float64]) -> tuple[str, bytes]:
    unknown = np.isnan(values)
    numbers = values[~unknown]
    if len(numbers) and numbers.min() >= 0 and numbers.max() < _EXACT and (numbers == np.floor(numbers)).all():
        for dtype in _UNSIGNED:
            top = np.iinfo(dtype).max
            if numbers.max() < top:
                return dtype, np.where(unknown, top, values).astype(f"<{dtype}").tobytes()
        top64 = np.iinfo("u8").max
        integers = np.where(unknown, 0, values).astype("<u8")
        integers[unknown] = top64
        return "u8", integers.tobytes()
    return "f8", values.astype("<f8").tobytes()


def _decompress_column(data: bytes, dtype: str, rows: int) -> NDArray[np.generic]:
    try:
        plain = _zstd.decompressor.decompress(data, max_output_size=rows * 8 + 8)
        values = np.frombuffer(plain, dtype=f"<{dtype}")
    except (zstandard.ZstdError, OverflowError, ValueError) as error:
        raise CorruptSnapshotError(f"a column can't be unpacked: {error}") from error
    if len(values) != rows:
        raise CorruptSnapshotError(f"a column has {len(values)} values for {rows} rows")
    return values


@cache
def _get_missing_value_sentinel(dtype: np.dtype[Any]) -> float:
    return math.nan if dtype.kind == "f" else int(np.iinfo(dtype).max)


def _to_floats(values: NDArray[np.generic]) -> NDArray[np.float64]:
    if values.dtype.kind == "f":
        return values.astype(np.float64)
    floats = values.astype(np.float64)
    floats[values == _get_missing_value_sentinel(values.dtype)] = np.nan
    return floats
