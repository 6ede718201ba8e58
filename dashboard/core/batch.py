"""Shares query results between live pages that are updated at the same time, such as after a poll.

To share a query's result, run the query through `run_query_once_per_batch`. Results are shared only between users with
the same permissions and time zone. Nothing is shared between page or API requests. A library's cache
with a TTL could give a page the result from before the poll that is updating it.
"""

import threading
from collections import Counter
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, cast

from brokers.core import clock
from brokers.core.versions import CacheCheck

# With at least this many views, one read per broker is cheaper than one read per view.
LARGE = 8


@dataclass(slots=True)
class CachedSlowQuery:
    """The cached result of a slow query, and the function that refreshes it."""

    value: Any
    read: Callable[[], Any]
    used_ms: int
    is_due: bool = False


@dataclass(slots=True)
class Batch:
    """A set of live pages that are updated together and share query results."""

    now_ms: int
    slow_reads: dict[tuple[Hashable, Hashable], CachedSlowQuery] = field(default_factory=dict)
    sizes: Counter[Hashable] = field(default_factory=Counter)
    size: int = 0
    results: dict[Hashable, dict[Hashable, Any]] = field(default_factory=dict)
    locks: dict[Hashable, threading.RLock] = field(default_factory=dict)
    cache_check: CacheCheck = field(default_factory=CacheCheck)

    def add_page(self, audience: Hashable) -> None:
        """`audience` identifies the permissions and time zone of the user who is viewing the page."""
        self.size += 1
        self.sizes[audience] += 1

    @contextmanager
    def share_query_results(self, audience: Hashable) -> Iterator[None]:
        """Within the block, queries share their results with this batch's other pages that have the same `audience`."""
        token = _active.set((self, audience, self.results.setdefault(audience, {})))
        try:
            yield
        finally:
            _active.reset(token)


_active: ContextVar[tuple[Batch, Hashable, dict[Hashable, Any]] | None] = ContextVar("batch", default=None)


@contextmanager
def share_results_within_request() -> Iterator[None]:
    """Run each shared query only once during a read-only view."""
    with Batch(clock.now_ms()).share_query_results(None):
        yield


def run_query_once_per_batch[T](key: Hashable, read: Callable[[], T]) -> T:
    """Call `read` only once per `key` for all of a batch's pages with the same audience. Don't modify the result."""
    if (active := _active.get()) is None:
        return read()
    batch, audience, results = active
    if key not in results:
        with batch.locks.setdefault((audience, key), threading.RLock()):
            if key not in results:
                results[key] = read()
    return cast("T", results[key])


def get_batch_cache(key: Hashable) -> dict[Hashable, Any]:
    """Return a dictionary for caching small results until the current batch of live updates ends."""
    return run_query_once_per_batch(key, dict)


def get_batch_time_ms() -> int:
    """Return the time at which the current batch began, or else the current time. Equal times share more results."""
    return active[0].now_ms if (active := _active.get()) else clock.now_ms()


def is_large_batch() -> bool:
    """Return whether the current batch of live updates has at least `LARGE` pages."""
    return (active := _active.get()) is not None and active[0].size >= LARGE


def can_share_results_with_many_pages() -> bool:
    """Return whether at least `LARGE` pages of the current batch have the same audience as the current page."""
    return (active := _active.get()) is not None and active[0].sizes[active[1]] >= LARGE


def run_query_or_reuse_stale_result[T](key: Hashable, read: Callable[[], T]) -> T:
    """Run the slow query `read`. In a large batch, return its previous result instead, and refresh that later."""
    if (active := _active.get()) is None:
        return read()
    batch, audience, _ = active
    last = batch.slow_reads.get((audience, key))
    if last is not None and batch.size >= LARGE:
        last.used_ms, last.is_due = batch.now_ms, True
    else:
        last = batch.slow_reads[audience, key] = CachedSlowQuery(
            run_query_once_per_batch(key, read), read, batch.now_ms
        )
    return cast("T", last.value)
