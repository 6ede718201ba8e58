"""Keeps the most recently read snapshot payloads, sample times and blocks.

One page reads the same few of them for its tiles, its status and its charts. Once stored, they change only by losing
expired objects, whose slots are never used again.
"""

from __future__ import annotations

import heapq
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping

_MAX_BYTES = 1_000_000
# The key and the Python objects of an entry.
_ENTRY_BYTES = 300

_blobs: OrderedDict[Hashable, bytes] = OrderedDict()
_size = 0
_lock = threading.Lock()


def iter_blobs(
    keys: Mapping[int, Hashable], fetch: Callable[[list[int]], Iterable[tuple[int, bytes]]]
) -> Iterator[tuple[int, bytes]]:
    """Yield (row ID, blob) in the order of the IDs. `fetch` does the same, and leaves out rows that no longer exist.

    `keys` has a cache key for each row ID. The ID isn't enough, because a restored database uses IDs again.
    """
    with _lock:
        cached = {row_id: _blobs[key] for row_id, key in keys.items() if key in _blobs}
        for row_id in cached:
            _blobs.move_to_end(keys[row_id])
    missing = sorted(keys.keys() - cached.keys())

    def iter_missing() -> Iterator[tuple[int, bytes]]:
        for begin in range(0, len(missing), 200):
            for row_id, blob in fetch(missing[begin : begin + 200]):
                _add_blob(keys[row_id], blob)
                yield row_id, blob

    return heapq.merge(sorted(cached.items()), iter_missing())


def _add_blob(key: Hashable, blob: bytes) -> None:
    global _size  # noqa: PLW0603 - the limit belongs to the process
    with _lock:
        if key not in _blobs:
            _blobs[key] = blob
            _size += len(blob) + _ENTRY_BYTES
        while _size > _MAX_BYTES:
            _size -= len(_blobs.popitem(last=False)[1]) + _ENTRY_BYTES


def clear_blob_cache() -> None:
    global _size  # noqa: PLW0603
    with _lock:
        _blobs.clear()
        _size = 0
