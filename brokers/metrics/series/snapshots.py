"""Reads metric columns from stored snapshots through a size-limited LRU cache.

The cache needs no invalidation, because snapshots never change. To save memory, columns keep their compact stored
dtypes, typically one or two bytes per value.
"""

import logging
import math
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

import numpy as np
from cachetools import TTLCache
from numpy.typing import NDArray

from brokers.core import clock
from brokers.metrics.series import sql
from brokers.metrics.series.blob_cache import clear_blob_cache, iter_blobs
from brokers.metrics.series.codec import CorruptSnapshotError, PackedTable, decode_packed_table
from brokers.metrics.series.index import SnapshotRow
from brokers.metrics.series.metrics import Kind

logger = logging.getLogger(__name__)

# The cache size per process. Ten minutes of 10,000 queues take 1 to 3 MB per metric.
CACHE_BYTES = 48_000_000
# An older snapshot has been compacted and deleted, so its tables are never read again.
_CACHE_S = 30 * 60
# The Python objects of an entry. On a small broker, they take much more memory than its values.
_ENTRY_BYTES = 500


class HistoryMovedError(Exception):
    """Maintenance compacted or merged the history while it was being read, so the read must be retried."""


_Key = tuple[int, int, int, Kind]
_cache: TTLCache[_Key, PackedTable] = TTLCache(
    CACHE_BYTES, _CACHE_S, timer=clock.monotonic, getsizeof=lambda table: table.nbytes + _ENTRY_BYTES
)
_last_slots: dict[Kind, NDArray[np.uint32]] = {}
_lock = threading.Lock()


def iter_payloads(rows: Iterable[SnapshotRow]) -> Iterator[tuple[int, bytes]]:
    """Yield (ID, payload) for the snapshots that still exist, in the order of their IDs."""
    return iter_blobs({row.id: row.cache_key for row in rows}, sql.iter_snapshot_payloads)


def iter_snapshot_metrics(
    rows: Sequence[SnapshotRow], kind: Kind, metrics: Sequence[str]
) -> Iterator[tuple[int, PackedTable]]:
    """Yield the requested metrics of each snapshot, paired with the snapshot's index in `rows`.

    Corrupt snapshots are skipped. Raises `HistoryMovedError` if a snapshot no longer exists.
    """
    names = frozenset(metrics)
    missing: dict[int, int] = {}
    for index, row in enumerate(rows):
        cached = _get_cached_table(row, kind)
        if cached is not None and names <= cached.columns.keys():
            yield index, cached
        else:
            missing[row.id] = index
    for row_id, payload in iter_payloads([rows[index] for index in missing.values()]):
        index = missing.pop(row_id)
        try:
            table = decode_packed_table(payload, kind, names)
        except CorruptSnapshotError as error:
            logger.warning("Snapshot %s can't be read: %s", row_id, error)
            continue
        yield index, _cache_table(rows[index], kind, names, table)
    if missing:
        raise HistoryMovedError


def build_metric_matrices(
    count: int, tables: Sequence[tuple[int, PackedTable]], slots: NDArray[np.uint32], metrics: Sequence[str]
) -> tuple[NDArray[np.float64], dict[str, NDArray[np.float64]]]:
    """Combine snapshots into matrices with one row per object ID in `slots` and one column per snapshot.

    `slots` must be sorted. Return (presence, values), where `presence` is a matrix with 1 wherever the object existed,
    and `values` maps each metric to a matrix of its values.
    """
    if len(slots) == 1:
        return _build_single_object_matrices(count, tables, int(slots[0]), metrics)
    # Filling contiguous memory one snapshot at a time and then transposing is several times faster.
    presence = np.zeros((count, len(slots)))
    values = {name: np.full((count, len(slots)), np.nan) for name in metrics}
    last_match: tuple[NDArray[np.uint32], NDArray[np.intp], NDArray[np.bool_]] | None = None
    for index, table in tables:
        if len(table.slots) == 0:
            continue
        if last_match is None or not (last_match[0] is table.slots or np.array_equal(last_match[0], table.slots)):
            place = np.minimum(np.searchsorted(table.slots, slots), len(table.slots) - 1)
            last_match = table.slots, place, table.slots[place] == slots
        _, place, is_present = last_match
        presence[index, is_present] = 1.0
        rows = place[is_present]
        for name in metrics:
            column = table.get_values(name, rows)
            if column is not None:
                values[name][index, is_present] = column
    return presence.T, {name: column.T for name, column in values.items()}


def _build_single_object_matrices(
    count: int, tables: Sequence[tuple[int, PackedTable]], slot: int, metrics: Sequence[str]
) -> tuple[NDArray[np.float64], dict[str, NDArray[np.float64]]]:
    """A faster version of `build_metric_matrices` for a single object."""
    presence = [0.0] * count
    values = {name: [math.nan] * count for name in metrics}
    slots, row = None, -1
    for index, table in tables:
        if table.slots is not slots:
            slots, row = table.slots, find_index_of_object_id(table.slots, slot)
        if row >= 0:
            presence[index] = 1.0
            for name, column in values.items():
                column[index] = table.value(name, row)
    return np.array([presence]), {name: np.array([column]) for name, column in values.items()}


def find_index_of_object_id(slots: NDArray[np.uint32], slot: int) -> int:
    """Return the index of an object ID in a sorted array, or -1 if it is missing."""
    row = int(slots.searchsorted(slot))
    return row if row < len(slots) and slots[row] == slot else -1


def list_object_id_arrays(tables: Iterable[tuple[int, PackedTable]]) -> list[NDArray[np.uint32]]:
    """Return each table's array of object IDs. If several tables share an array, it is listed only once."""
    return list({id(table.slots): table.slots for _, table in tables}.values())


def clear_table_cache() -> None:
    with _lock:
        _cache.clear()
    clear_blob_cache()


def _get_cached_table(row: SnapshotRow, kind: Kind) -> PackedTable | None:
    key = (row.id, row.at_ms, row.stored_ms, kind)
    with _lock:
        return _cache.get(key)


def _cache_table(row: SnapshotRow, kind: Kind, names: frozenset[str], table: PackedTable) -> PackedTable:
    """Cache the columns `names`, with None for those that the snapshot lacks, and return the updated cache entry."""
    key = (row.id, row.at_ms, row.stored_ms, kind)
    columns = {name: table.columns.get(name) for name in names}
    with _lock:
        if before := _cache.get(key):
            kept = PackedTable(before.slots, {**before.columns, **columns})
        else:
            # Most snapshots have the same slots as the previous one, so share the array.
            if kind not in _last_slots or not np.array_equal(_last_slots[kind], table.slots):
                _last_slots[kind] = table.slots
            kept = PackedTable(_last_slots[kind], columns)
        with suppress(ValueError):  # a table can be larger than the whole cache
            _cache[key] = kept
    return kept
