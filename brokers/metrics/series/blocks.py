"""The binary format of a storage block, which holds all metrics of up to 64 objects for one time window.

A block has four parts, in this order:

- The magic bytes `WB1`.
- The header length, as a four-byte little-endian integer.
- The header, as zstd-compressed MessagePack.
- The data columns. Each can be decoded separately, and identical columns are stored once.

A column of raw samples is named after its metric, and a rollup column is named `metric:field`. One extra column, whose
name is empty, counts the polls in which each object existed.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Concatenate

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.series import columns as coding
from brokers.metrics.series.columns import UNREADABLE, CorruptBlockError, MatrixHeader
from brokers.metrics.series.samples import TIME_FIELDS, SampleTimes

GROUP = 64
MAGIC = b"WB1"
PRESENCE = ""
# A two-hour span has 7,200 samples at a poll interval of one second.
_MOST_SAMPLES = 1_000_000


class _Header(msgspec.Struct, array_like=True):
    samples: int
    offsets: bytes  # slot % 64 of each object, ascending
    columns: list[MatrixHeader]
    # Maps each duplicate column to the column that it equals.
    same: dict[str, str]


_header_decoder = msgspec.msgpack.Decoder(_Header)


class StorageBlock(msgspec.Struct, frozen=True):
    """Up to 64 objects' metrics for one time window. Reading a column decodes it, and can raise CorruptBlockError."""

    slots: NDArray[np.uint32]
    samples: int
    _places: Mapping[str, tuple[MatrixHeader, int]]
    _payload: bytes

    def has_column(self, name: str) -> bool:
        return name in self._places

    def list_column_names(self) -> list[str]:
        return list(self._places)

    def read_column(self, name: str, rows: Sequence[int]) -> Floats:
        """Return a row of samples for each of the block's objects at the positions `rows`. Unknown values are NaN."""
        if not self.has_column(name):
            return np.full((len(rows), self.samples), np.nan)
        return self._decode_column(name, coding.decode_rows, len(self.slots), self.samples, rows)

    def read_samples_for_object(self, name: str, row: int) -> Floats | float:
        """Return one object's samples, or a single float if they are all equal (NaN if all are unknown)."""
        if self.has_column(name):
            return self._decode_column(name, coding.decode_single_row, self.samples, row)
        return math.nan

    def aggregate_column_per_object(self, name: str) -> coding.RowAggregates | None:
        """Return each object's minimum, maximum, sum, count and last value in a column, or None if it has no data."""
        if not self.has_column(name) or not self.samples:
            return None
        return self._decode_column(name, coding.compute_aggregates_per_row, len(self.slots), self.samples)

    def sum_column_across_objects(self, name: str) -> Floats | None:
        """Return a column's total across all objects at each sample time, or None if any value is unknown."""
        return (
            self._decode_column(name, coding.sum_rows, len(self.slots), self.samples) if self.has_column(name) else None
        )

    def get_values_constant_over_time(self, name: str) -> Floats:
        """Return each object's value if it is known and constant across all samples, and NaN otherwise."""
        if not self.has_column(name):
            return np.full(len(self.slots), np.nan)
        return self._decode_column(name, lambda column, _: coding.get_values_of_constant_rows(column, len(self.slots)))

    def get_samples_if_same_for_all_objects(self, name: str) -> Floats | None:
        """Return the series of samples that all objects share in a column, or None if their samples differ."""
        place = self._places.get(name)
        if place is None or len(place[0].rows) > 1 or place[0].masks:
            return None
        row = self.read_samples_for_object(name, 0)
        return np.full(self.samples, row) if isinstance(row, float) else row

    def _decode_column[**P, T](
        self, name: str, read: Callable[Concatenate[MatrixHeader, memoryview, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> T:
        column, begin = self._places[name]
        try:
            return read(column, memoryview(self._payload)[begin : begin + column.size], *args, **kwargs)
        except UNREADABLE as error:
            raise CorruptBlockError(f"the column {name} can't be read: {error}") from error


class BlockBuilder:
    """Builds a block for the sorted object IDs in `slots`. `known` counts the added metric values, except NaNs."""

    def __init__(self, slots: NDArray[np.uint32], samples: int) -> None:
        self.known = 0
        self._shape = len(slots), samples
        self._header = _Header(samples, (slots % GROUP).astype(np.uint8).tobytes(), [], {})
        self._parts: list[bytes] = []
        self._seen: dict[tuple[object, ...], str] = {}

    def add(self, name: str, values: Floats) -> None:
        """Add a column with one row of samples per object. A column that is entirely NaN is not stored."""
        if values.shape != self._shape:
            raise ValueError(f"column {name} is {values.shape} for {self._shape} objects and samples")
        known_values = values.size - int(np.isnan(values).sum())
        if known_values == 0:
            return
        if name != PRESENCE and name.partition(":")[2] in {"", "last"}:
            self.known += known_values
        column, data = coding.encode_matrix(name, values)
        key = (*msgspec.structs.astuple(column)[1:5], tuple(column.pages), column.masks, data)
        if key in self._seen:
            self._header.same[name] = self._seen[key]
            return
        self._seen[key] = name
        self._header.columns.append(column)
        self._parts.append(data)

    def to_bytes(self) -> bytes:
        head = coding.compress_zstd(msgspec.msgpack.encode(self._header))
        return b"".join((MAGIC, len(head).to_bytes(4, "little"), head, *self._parts))


def decode_block(payload: bytes | memoryview, group: int) -> StorageBlock:
    """Parse a block's header, leaving columns to be decoded on demand. Raises CorruptBlockError."""
    payload = bytes(payload)
    begin = 7 + int.from_bytes(payload[3:7], "little")
    if payload[:3] != MAGIC or len(payload) < begin:
        raise CorruptBlockError("the payload does not begin like a block")
    try:
        plain = coding.decompress_zstd(payload[7:begin], 4_000_000)
        header = _header_decoder.decode(plain)
    except UNREADABLE as error:
        raise CorruptBlockError(f"the block's header can't be read: {error}") from error
    if not 0 <= header.samples <= _MOST_SAMPLES:
        raise CorruptBlockError(f"a block has no {header.samples} samples")
    places: dict[str, tuple[MatrixHeader, int]] = {}
    for column in header.columns:
        places[column.name] = column, begin
        begin += column.size
    for name, other in header.same.items():
        if other not in places:
            raise CorruptBlockError(f"the column {name} equals one that is not there")
        places[name] = places[other]
    slots = _decode_object_ids(header.offsets, group)
    return StorageBlock(slots, header.samples, places, payload)


@lru_cache(maxsize=512)
def _decode_object_ids(offsets: bytes, group: int) -> NDArray[np.uint32]:
    """Decode the IDs of the objects in a storage block. The returned array is cached and read-only."""
    slots = np.frombuffer(offsets, dtype=np.uint8).astype(np.uint32) + np.uint32(group * GROUP)
    slots.setflags(write=False)
    return slots


class _SampleTimesHeader(msgspec.Struct, array_like=True):
    columns: list[MatrixHeader]
    samples: int


def encode_sample_times(polls: SampleTimes) -> bytes:
    parts = [
        coding.encode_matrix(name, getattr(polls, name).astype(np.float64)[np.newaxis]) if len(polls) else None
        for name in TIME_FIELDS
    ]
    header = _SampleTimesHeader([part[0] for part in parts if part], len(polls))
    head = msgspec.msgpack.encode(header)
    return b"".join((len(head).to_bytes(4, "little"), head, *(part[1] for part in parts if part)))


def decode_sample_times(payload: bytes | memoryview) -> SampleTimes:
    """Deserialize the output of `encode_sample_times`. Raises CorruptBlockError."""
    try:
        polls = _parse_sample_times(bytes(payload))
    except UNREADABLE as error:
        raise CorruptBlockError(f"a span's samples can't be read: {error}") from error
    if len({len(getattr(polls, name)) for name in TIME_FIELDS}) > 1 or (np.diff(polls.times_ms) < 0).any():
        raise CorruptBlockError("a span's samples can't be read: they are not what was written")
    return polls


def _parse_sample_times(payload: bytes) -> SampleTimes:
    begin = 4 + int.from_bytes(payload[:4], "little")
    header = msgspec.msgpack.decode(payload[4:begin], type=_SampleTimesHeader)
    if not 0 <= header.samples <= _MOST_SAMPLES:
        raise CorruptBlockError(f"a span has no {header.samples} samples")
    fields: dict[str, NDArray[np.int64]] = {}
    for column in header.columns:
        data = payload[begin : begin + column.size]
        values = coding.decode_rows(column, data, 1, header.samples, [0])[0].astype(np.int64)
        # Most fields are constant, and broadcasting them takes no memory.
        fields[column.name] = values if column.pages else np.broadcast_to(values[0], header.samples)
        begin += column.size
    none = np.empty(0, dtype=np.int64)
    times, cadences, complete, polls, resolution = (fields.get(name, none) for name in TIME_FIELDS)
    return SampleTimes(times, cadences, complete.astype(np.bool_), polls, resolution)
