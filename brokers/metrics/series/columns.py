"""Compresses a matrix of metric values that has one row per object and one column per sample.

Identical rows are stored once, and a constant row is stored as one number. Other rows are compressed with delta
encoding or with pcodec. The positions of NaN values are stored in a bit mask. The encoding is lossless, except that -0
can become 0.
"""

import math
import struct
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any

import msgspec
import numpy as np
import zstandard
from numpy.typing import NDArray
from pcodec import ChunkConfig, PagingSpec, wrapped

from brokers.core.arrays import Floats
from brokers.metrics.series import deltas

PAGE_ROWS = 4
# float64 represents integers exactly up to this value.
_EXACT = 2.0**53
_UNKNOWN = 255
_DTYPES = {"i4": "i32", "i8": "i64", "f4": "f32", "f8": "f64"}
_NUMBERS = {dtype: struct.Struct(f"<{code}") for dtype, code in zip(_DTYPES, "iqfd", strict=True)}
_PCO_HEADER = wrapped.FileCompressor().write_header()


class CorruptBlockError(Exception):
    """A stored block is truncated or otherwise invalid."""


# The exceptions that Python, msgspec, numpy and pcodec raise for corrupt input.
UNREADABLE = (
    msgspec.MsgspecError,
    struct.error,
    zstandard.ZstdError,
    ArithmeticError,
    LookupError,
    RuntimeError,
    TypeError,
    ValueError,
)


class MatrixHeader(msgspec.Struct, array_like=True):
    """Describes how one matrix of metric values is encoded. `size` is the compressed length in bytes."""

    name: str
    size: int
    dtype: str
    # Each object's index among the distinct rows (constant rows first), or 255 if it has no data. A single byte applies
    # to all objects.
    rows: bytes
    constants: bytes
    meta: int
    pages: list[int]
    # Each object's index among the distinct masks, or 255 if all its values are known. Empty if there are no masks.
    masks: bytes
    mask_size: int
    # The rows are one page of differences, not pcodec pages. Older blocks lack this field.
    as_deltas: bool = False


# zstandard contexts are not thread-safe and are expensive to create.
_local = threading.local()


def compress_zstd(data: bytes) -> bytes:
    """Compress at a high level, which suits small data that is written once."""
    if not hasattr(_local, "compressor"):
        _local.compressor = zstandard.ZstdCompressor(level=9)
    snapshot: bytes = _local.compressor.compress(data)
    return snapshot


def decompress_zstd(data: bytes | memoryview, limit: int) -> bytes:
    """Decompress a zstd frame. Raises ZstdError if it is invalid or larger than `limit` bytes."""
    # zstandard ignores `max_output_size` if the frame declares a size, and a damaged frame may declare any.
    if zstandard.frame_content_size(data) > limit:
        raise zstandard.ZstdError(f"the frame declares more than {limit} bytes")
    if not hasattr(_local, "decompressor"):
        _local.decompressor = zstandard.ZstdDecompressor()
    plain: bytes = _local.decompressor.decompress(data, max_output_size=limit)
    return plain


def encode_matrix(name: str, values: Floats) -> tuple[MatrixHeader, bytes]:
    """Compress a matrix of at most 64 rows (objects) and at least one column (sample). Return its header and data."""
    # Most rows are constant and need only their first value. Rows with NaN count as varying.
    moving = np.flatnonzero((values != values[:, :1]).any(axis=1))
    moved = values[moving]
    unknown = np.isnan(moved)
    filled = _forward_fill_nan_values(moved, unknown)
    first = values[:, 0].copy()
    first[moving] = filled[:, 0]
    dtype = _choose_dtype(np.concatenate((first, filled.reshape(-1))))
    stored = np.where(np.isnan(filled), 0.0, filled).astype(f"<{dtype}")
    varies = (stored != stored[:, :1]).any(axis=1)
    which = np.full(len(values), _UNKNOWN, dtype=np.uint8)
    constant = ~np.isnan(first)
    constant[moving[varies]] = False
    rows = np.flatnonzero(constant)
    bits = first[rows].astype(f"<{dtype}").view(f"<u{dtype[1]}")
    constants = {value: number for number, value in enumerate(dict.fromkeys(bits.tolist()))}
    which[rows] = [constants[value] for value in bits.tolist()]
    distinct: dict[bytes, int] = {}
    varying: list[int] = []
    for place in np.flatnonzero(varies).tolist():
        key = stored[place].tobytes()
        if key not in distinct:
            distinct[key] = len(constants) + len(varying)
            varying.append(place)
        which[moving[place]] = distinct[key]
    masks, mask_data = _encode_nan_masks(unknown, moving, len(values))
    # Differences are 10 to 25% smaller for single polls. For rollups (`metric:field`), pcodec is as small or smaller.
    as_deltas = bool(varying) and dtype.startswith("i") and ":" not in name
    if as_deltas:
        meta, pages = b"", [compress_zstd(deltas.pack_deltas(stored[varying].astype(np.int64)))]
    else:
        meta, pages = _compress_with_pcodec(stored[varying]) if varying else (b"", [])
    column = MatrixHeader(
        name,
        len(mask_data) + len(meta) + sum(map(len, pages)),
        dtype,
        which[:1].tobytes() if (which == which[:1]).all() else which.tobytes(),
        np.array(list(constants), dtype=bits.dtype).tobytes(),
        len(meta),
        [len(page) for page in pages],
        masks,
        len(mask_data),
        as_deltas,
    )
    return column, b"".join((mask_data, meta, *pages))


def decode_rows(
    column: MatrixHeader, data: bytes | memoryview, objects: int, samples: int, rows: Sequence[int]
) -> Floats:
    """Decode the given rows of a stored matrix. Raises CorruptBlockError."""
    if len(data) != column.size:
        raise CorruptBlockError("the block is cut off")
    which = _get_stored_row_index_per_object(column, objects)
    stored_rows = which[list(rows)]
    constants = _decode_constants(column)
    values = np.full((len(stored_rows), samples), np.nan)
    still = stored_rows < len(constants)
    if still.any():
        values[still] = constants[stored_rows[still]][:, np.newaxis]
    moving = np.flatnonzero((stored_rows != _UNKNOWN) & ~still)
    if len(moving):
        numbers = (stored_rows[moving].astype(np.intp) - len(constants)).tolist()
        values[moving] = _decode_selected_rows(column, data, samples, numbers)
    if column.masks:
        _restore_nan_values(column, data, values, rows)
    return values


def decode_single_row(column: MatrixHeader, data: bytes | memoryview, samples: int, row: int) -> Floats | float:
    """Decode one row faster than `decode_rows`, as a single float if it is constant. Raises CorruptBlockError."""
    if len(data) != column.size:
        raise CorruptBlockError("the block is cut off")
    which = column.rows[0] if len(column.rows) == 1 else column.rows[row]
    if which == _UNKNOWN:
        return math.nan
    number = _NUMBERS[column.dtype]
    still = len(column.constants) // number.size
    masked = bool(column.masks) and column.masks[row] != _UNKNOWN
    if which < still:
        value = float(number.unpack_from(column.constants, which * number.size)[0])
        if not masked:
            return value
        values = np.full((1, samples), value)
    else:
        values = _decode_selected_rows(column, data, samples, [which - still]).astype(np.float64)
    if masked:
        _restore_nan_values(column, data, values, [row])
    series: Floats = values[0]
    return series


@dataclass(frozen=True, slots=True)
class RowAggregates:
    """Each object's statistics. Without known values, `total` and `count` are 0, and the other fields are NaN."""

    last: Floats
    least: Floats
    greatest: Floats
    total: Floats
    count: Floats


def compute_aggregates_per_row(
    column: MatrixHeader, data: bytes | memoryview, objects: int, samples: int
) -> RowAggregates:
    """Raises CorruptBlockError."""
    rows: NDArray[Any] = _decode_varying_rows(column, data, samples)
    constants = _decode_constants(column)
    # Unknown values are stored as the previous value, so they don't affect the last value or the bounds.
    last = np.concatenate((constants, rows[:, -1], (np.nan,)))
    least = np.concatenate((constants, rows.min(axis=1), (np.nan,)))
    greatest = np.concatenate((constants, rows.max(axis=1), (np.nan,)))
    total = np.concatenate((constants * samples, rows.sum(axis=1, dtype=np.float64), (0.0,)))
    which = np.minimum(_get_stored_row_index_per_object(column, objects), len(last) - 1)
    count = np.where(which == len(last) - 1, 0.0, float(samples))
    reduced = RowAggregates(last[which], least[which], greatest[which], total[which], count)
    if column.masks:
        masked, unknown = _decode_nan_masks(column, data, samples, range(objects))
        filled = np.concatenate((np.broadcast_to(constants[:, np.newaxis], (len(constants), samples)), rows))
        masked_rows = filled[which[masked]]
        placeholders = np.where(unknown, masked_rows, 0.0)
        reduced.total[masked] -= placeholders.sum(axis=1)
        reduced.count[masked] -= unknown.sum(axis=1)
    return reduced


def get_values_of_constant_rows(column: MatrixHeader, objects: int) -> Floats:
    """Return the value of each row that never changes, and NaN for the other rows."""
    which, constants = _get_stored_row_index_per_object(column, objects), _decode_constants(column)
    values = np.full(objects, np.nan)
    same = which < len(constants)
    values[same] = constants[which[same]]
    if column.masks:
        values[np.frombuffer(column.masks, dtype=np.uint8) != _UNKNOWN] = np.nan
    return values


def sum_rows(column: MatrixHeader, data: bytes | memoryview, objects: int, samples: int) -> Floats | None:
    """Return the sum over all objects at each sample, or None if any value is unknown. Raises CorruptBlockError."""
    which = _get_stored_row_index_per_object(column, objects)
    if column.masks or (which == _UNKNOWN).any():
        return None
    constants = _decode_constants(column)
    times = np.bincount(which, minlength=len(constants))
    rows = _decode_varying_rows(column, data, samples)
    moving: Floats = times[len(constants) :].astype(np.float64) @ rows.astype(np.float64)
    return moving + float(times[: len(constants)] @ constants)


def _decode_varying_rows(column: MatrixHeader, data: bytes | memoryview, samples: int) -> NDArray[np.generic]:
    if len(data) != column.size:
        raise CorruptBlockError("the block is cut off")
    if not column.pages:
        return np.empty((0, samples), dtype=column.dtype)
    if column.as_deltas:
        return _decode_deltas(column, data, samples, slice(None))
    pages = _decompress_pcodec_pages(column, data, samples, range(len(column.pages)), _count_varying_rows(column))
    return np.concatenate(list(pages.values()))


def _decode_selected_rows(
    column: MatrixHeader, data: bytes | memoryview, samples: int, numbers: list[int]
) -> NDArray[np.generic]:
    if column.as_deltas:
        return _decode_deltas(column, data, samples, numbers)
    needed = sorted({number // PAGE_ROWS for number in numbers})
    pages = _decompress_pcodec_pages(column, data, samples, needed, _count_varying_rows(column))
    rows = [pages[number // PAGE_ROWS][number % PAGE_ROWS] for number in numbers]
    return np.array(rows)


def _decode_deltas(
    column: MatrixHeader, data: bytes | memoryview, samples: int, rows: slice | list[int]
) -> deltas.Integers:
    count = _count_varying_rows(column)
    try:
        plain = decompress_zstd(data[column.mask_size :], deltas.compute_max_packed_size(count, samples))
        return deltas.unpack_deltas(plain, count, samples, rows)
    except UNREADABLE as error:
        raise CorruptBlockError(f"a column can't be unpacked: {error}") from error


def _get_stored_row_index_per_object(column: MatrixHeader, objects: int) -> NDArray[np.uint8]:
    which = np.frombuffer(column.rows, dtype=np.uint8)
    return np.broadcast_to(which, objects) if len(which) == 1 else which


def _decode_constants(column: MatrixHeader) -> Floats:
    return np.frombuffer(column.constants, dtype=f"<{column.dtype}").astype(np.float64)


def _count_varying_rows(column: MatrixHeader) -> int:
    stored_rows = column.rows.replace(bytes((_UNKNOWN,)), b"")
    return max(stored_rows) + 1 - len(column.constants) // int(column.dtype[1]) if stored_rows else 0


def _forward_fill_nan_values(values: Floats, unknown: NDArray[np.bool_]) -> Floats:
    if not unknown.any():
        return values
    place = np.where(unknown, -1, np.arange(values.shape[1]))
    first = np.argmax(~unknown, axis=1)[:, np.newaxis]
    before = np.maximum.accumulate(place, axis=1)
    return np.take_along_axis(values, np.where(before < 0, first, before), axis=1)


def _choose_dtype(values: Floats) -> str:
    """Return the narrowest dtype that holds all known values without loss."""
    values = values[~np.isnan(values)]
    if values.size == 0:
        return "i4"
    least, greatest = values.min(), values.max()
    if least > -_EXACT and greatest < _EXACT and (values == np.rint(values)).all():
        return "i4" if least >= -(2**31) and greatest < 2**31 else "i8"
    with np.errstate(over="ignore"):
        return "f4" if (values.astype(np.float32) == values).all() else "f8"


def _compress_with_pcodec(stored: NDArray[np.generic]) -> tuple[bytes, list[bytes]]:
    count, samples = stored.shape
    sizes = [min(PAGE_ROWS, count - begin) * samples for begin in range(0, count, PAGE_ROWS)]
    flat = np.ascontiguousarray(stored).reshape(-1)
    chunk = wrapped.FileCompressor().chunk_compressor(flat, ChunkConfig(paging_spec=PagingSpec.exact_page_sizes(sizes)))
    return bytes(chunk.write_meta()), [bytes(chunk.write_page(page)) for page in range(len(sizes))]


def _decompress_pcodec_pages(
    column: MatrixHeader, data: bytes | memoryview, samples: int, numbers: Sequence[int], rows: int
) -> dict[int, NDArray[np.generic]]:
    begins = list(accumulate(column.pages, initial=column.mask_size + column.meta))
    pages: dict[int, NDArray[np.generic]] = {}
    try:
        file, _ = wrapped.FileDecompressor.new(_PCO_HEADER)
        meta = bytes(data[column.mask_size : column.mask_size + column.meta])
        chunk, _ = file.chunk_decompressor(meta, _DTYPES[column.dtype])
        for page in numbers:
            many = min(PAGE_ROWS, rows - page * PAGE_ROWS)
            target = np.empty(many * samples, dtype=column.dtype)
            chunk.read_page_into(bytes(data[begins[page] : begins[page + 1]]), len(target), target)
            pages[page] = target.reshape(many, samples)
    except (RuntimeError, TypeError, ValueError, IndexError) as error:
        raise CorruptBlockError(f"a column can't be unpacked: {error}") from error
    return pages


def _encode_nan_masks(unknown: NDArray[np.bool_], rows: NDArray[np.intp], objects: int) -> tuple[bytes, bytes]:
    """Return the index of each row's bit mask of NaN positions, and the distinct masks in compressed form."""
    # An all-NaN object has no stored row to mask.
    partly = np.flatnonzero(unknown.any(axis=1) & ~unknown.all(axis=1))
    if not len(partly):
        return b"", b""
    which = np.full(objects, _UNKNOWN, dtype=np.uint8)
    distinct: dict[bytes, int] = {}
    for row, mask in zip(rows[partly].tolist(), np.packbits(unknown[partly], axis=1), strict=True):
        which[row] = distinct.setdefault(mask.tobytes(), len(distinct))
    return which.tobytes(), compress_zstd(b"".join(distinct))


def _restore_nan_values(column: MatrixHeader, data: bytes | memoryview, values: Floats, rows: Sequence[int]) -> None:
    masked, unknown = _decode_nan_masks(column, data, values.shape[1], rows)
    if len(masked):
        values[masked] = np.where(unknown, np.nan, values[masked])


def _decode_nan_masks(
    column: MatrixHeader, data: bytes | memoryview, samples: int, rows: Sequence[int]
) -> tuple[NDArray[np.intp], NDArray[np.bool_]]:
    """Return the indexes of the rows that contain NaN, and a mask of the NaN positions in each."""
    which = np.frombuffer(column.masks, dtype=np.uint8)[list(rows)]
    masked = np.flatnonzero(which != _UNKNOWN)
    width = (samples + 7) // 8
    try:
        plain = decompress_zstd(data[: column.mask_size], 64 * width) if len(masked) else b""
    except zstandard.ZstdError as error:
        raise CorruptBlockError(f"a mask can't be unpacked: {error}") from error
    distinct = np.frombuffer(plain, dtype=np.uint8).reshape(-1, width)
    return masked, np.unpackbits(distinct[which[masked]], axis=1, count=samples).astype(np.bool_)
