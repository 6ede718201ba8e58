"""Keeps the most recently read snapshot payloads, sample times and blocks.

One page reads the same few of them for its tiles, its status and its charts. Once stored, they change only by losing
expired objects, whose slots are never used again.
"""

import heapq
import threading
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress

from cachetools import LRUCache

_MAX_BYTES = 1_000_000
# The key and the Python objects of an entry.
_ENTRY_BYTES = 300

_blobs = LRUCache[Hashable, bytes](_MAX_BYTES, getsizeof=lambda blob: len(blob) + _ENTRY_BYTES)
_lock = threading.Lock()


def iter_blobs(
    keys: Mapping[int, Hashable], fetch: Callable[[list[int]], Iterable[tuple[int, bytes]]]
) -> Iterator[tuple[int, bytes]]:
    """Yield (row ID, blob) in the order of the IDs. `fetch` does the same, and leaves out rows that no longer exist.

    `keys` has a cache key for each row ID. The ID isn't enough, because a restored database uses IDs again.
    """
    with _lock:
        cached = {row_id: _blobs[key] for row_id, key in keys.items() if key in _blobs}
    missing = sorted(keys.keys() - cached.keys())

    def iter_missing() -> Iterator[tuple[int, bytes]]:
        for begin in range(0, len(missing), 200):
            for row_id, blob in fetch(missing[begin : begin + 200]):
                with _lock, suppress(ValueError):  # a blob can be larger than the whole cache
                    _blobs[keys[row_id]] = blob
                yield row_id, blob

    return heapq.merge(sorted(cached.items()), iter_missing())


def clear_blob_cache() -> None:
    with _lock:
        _blobs.clear()
