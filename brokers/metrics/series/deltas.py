"""Delta-encodes rows of integers so that they compress well.

Most metrics change at a steady pace. A row is therefore stored as its first value, the median step between values, and
how far each step deviates from that median. Most deviations are zero or small. Their bytes are reordered so that the
high bytes are adjacent, which gives zstd long runs of zeros.
"""

import numpy as np
from numpy.typing import NDArray

Integers = NDArray[np.int64]

# The first value and the median difference of a row, as 64-bit integers.
_ROW_HEADER = 2
_WORD = 8


def pack_deltas(rows: Integers) -> bytes:
    """Delta-encode a matrix of integers that has one column per sample.

    The matrix needs at least two columns, and all absolute values must be below 2**53.
    """
    differences = np.diff(rows, axis=1)
    middle = differences.shape[1] // 2
    median = np.partition(differences, middle, axis=1)[:, middle]
    remainders = _zigzag_encode(differences - median[:, np.newaxis])
    width = max(1, (int(remainders.max()).bit_length() + 7) // 8)
    return _group_bytes_by_significance(
        _zigzag_encode(np.stack((rows[:, 0], median))), _WORD
    ) + _group_bytes_by_significance(remainders, width)


def compute_max_packed_size(count: int, samples: int) -> int:
    """Return the maximum size in bytes that `pack_deltas` can produce for a matrix of this shape."""
    return count * (_ROW_HEADER + samples) * _WORD


def unpack_deltas(data: bytes, count: int, samples: int, rows: slice | list[int]) -> Integers:
    """Decode the selected rows from the output of `pack_deltas`. Raises ValueError if the size doesn't match."""
    stored = np.frombuffer(data, dtype=np.uint8)
    header_size = count * _ROW_HEADER * _WORD
    header = np.ascontiguousarray(stored[:header_size].reshape(_WORD, _ROW_HEADER, count)[:, :, rows].T)
    first, median = _zigzag_decode(header.view("<i8")[:, :, 0]).T
    planes = stored[header_size:].reshape(-1, count, samples - 1)[:, rows]
    remainders = planes[0].astype(np.int64)
    for number in range(1, len(planes)):
        remainders |= planes[number].astype(np.int64) << 8 * number
    values = np.empty((len(first), samples), dtype=np.int64)
    values[:, 0] = first
    deviations, medians, steps = _zigzag_decode(remainders), median[:, np.newaxis], values[:, 1:]
    np.add(deviations, medians, out=steps)
    return np.cumsum(values, axis=1, out=values)


def _zigzag_encode(values: Integers) -> Integers:
    """Map 0, -1, 1, -2 … to 0, 1, 2, 3 …"""
    return (values << 1) ^ (values >> 63)


def _zigzag_decode(values: Integers) -> Integers:
    return (values >> 1) ^ -(values & 1)


def _group_bytes_by_significance(values: Integers, width: int) -> bytes:
    """Reorder the bytes of `values` by significance, with all the lowest bytes first."""
    return np.ascontiguousarray(values, dtype="<i8").view(np.uint8).reshape(-1, _WORD).T[:width].tobytes()
