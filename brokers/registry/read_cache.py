"""A thread-safe, expiring cache for data that is read from brokers.

All users share each entry, so cache the broker's full response and filter it by the user's permissions afterward.

`cachetools.cached` would store the result of a read that began before an invalidation, so a page could show the old
state after a change. See `test_result_loaded_before_invalidation_is_discarded`.
"""

import math
import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field, replace
from weakref import WeakValueDictionary

from django.db import connections

from brokers.core import clock
from brokers.core.by_broker import BrokerCache
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker


@dataclass(frozen=True)
class Entry[V]:
    """A cached value, with the times of its request. `outdated` means that a change on the broker invalidated it."""

    value: V
    began_ms: int
    ended_ms: int
    outdated: bool = False

    @property
    def seconds_to_load(self) -> float:
        return (self.ended_ms - self.began_ms) / 1000

    @property
    def age_seconds(self) -> float:
        """Seconds since the value was fetched. The result is never negative, even if the clock is set back."""
        return abs(clock.now_ms() - self.ended_ms) / 1000


type MaxAge[V] = Callable[[Entry[V]], float]


@dataclass
class _BrokerEntries[V]:
    # Keyed by (broker revision, key). Locks and threads are listed only while they are in use.
    entries: dict[Hashable, Entry[V]] = field(default_factory=dict)
    locks: WeakValueDictionary[Hashable, threading.Lock] = field(default_factory=WeakValueDictionary)
    threads: WeakValueDictionary[Hashable, threading.Thread] = field(default_factory=WeakValueDictionary)


@dataclass(kw_only=True)
class ReadCache[V]:
    """A cache for data fetched from brokers. Only one fetch runs at a time for each broker and key.

    An entry is fetched again once it is older than `fresh_s`, and evicted once it is older than `keep_s`. If the cache
    grows beyond `max_size`, the oldest entries are evicted. Editing a broker's settings invalidates all of its entries.
    """

    fresh_s: MaxAge[V]
    keep_s: MaxAge[V] = lambda _: math.inf
    max_size: float = math.inf
    size_of: Callable[[V], int] = lambda _: 1
    _brokers: BrokerCache[_BrokerEntries[V]] = field(default_factory=lambda: BrokerCache(lambda _: _BrokerEntries()))
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def get(
        self, broker: Broker, read: Callable[[], V], key: Hashable = None, fresh_s: MaxAge[V] | None = None
    ) -> Entry[V]:
        """Return the entry if it is fresh, or else cache the result of `read`. Exceptions propagate uncached."""
        return self._load(self._brokers[broker.pk], (broker.revision, key), read, fresh_s or self.fresh_s)

    def peek(self, broker: Broker, key: Hashable = None) -> Entry[V] | None:
        """Return the cached entry, even if it is stale, or None. This never queries the broker or blocks."""
        entry = self._brokers[broker.pk].entries.get((broker.revision, key))
        return entry if entry and entry.age_seconds <= self.keep_s(entry) else None

    def refresh(self, broker: Broker, read: Callable[[], V], key: Hashable = None) -> threading.Thread | None:
        """Refresh an entry by calling `read` in a background thread, and return the thread.

        If the entry is still fresh, do nothing and return None. If `read` raises BrokerError, the old entry is kept.
        """
        cache, key = self._brokers[broker.pk], (broker.revision, key)
        with self._lock:
            if _get_if_fresh(cache.entries.get(key), self.fresh_s):
                return None
            thread = cache.threads.get(key)
            if thread is None or not thread.is_alive():
                thread = cache.threads[key] = threading.Thread(
                    target=self._load_in_background, args=(cache, key, read), daemon=True
                )
                thread.start()
            return thread

    def invalidate(self, broker_id: int | None = None, *, keep_stale: bool = False) -> None:
        """Invalidate one broker's entries, or all entries if `broker_id` is None.

        The results of fetches that are already running won't be cached. If `keep_stale` is true, the old entries remain
        available through `peek`.
        """
        with self._lock:
            for cache in list(self._brokers.values()) if broker_id is None else [self._brokers[broker_id]]:
                stale = cache.entries if keep_stale else {}
                cache.entries = {key: replace(entry, outdated=True) for key, entry in stale.items()}

    def _load_in_background(self, cache: _BrokerEntries[V], key: Hashable, read: Callable[[], V]) -> None:
        try:
            # Read again if the cache was invalidated in the meantime, because callers may be waiting for this thread.
            entries = None
            while entries is not cache.entries:
                entries = cache.entries
                self._load(cache, key, read, self.fresh_s)
        except BrokerError:
            return
        finally:
            connections.close_all()

    def _load(self, cache: _BrokerEntries[V], key: Hashable, read: Callable[[], V], fresh_s: MaxAge[V]) -> Entry[V]:
        with self._lock:
            if entry := _get_if_fresh(cache.entries.get(key), fresh_s):
                return entry
            key_lock = cache.locks.setdefault(key, threading.Lock())
        with key_lock:
            # Invalidation replaces this dict, so the result of a read that started earlier is discarded with it.
            entries = cache.entries
            if entry := _get_if_fresh(entries.get(key), fresh_s):
                return entry
            began_ms = clock.now_ms()
            entry = Entry(read(), began_ms, clock.now_ms())
            with self._lock:
                entries.pop(key, None)
                self._evict_entries(self.max_size - self.size_of(entry.value))
                entries[key] = entry
            return entry

    def _evict_entries(self, free: float) -> None:
        """Drop expired entries, then the oldest entries until the total size is at most `free`."""
        stored = [(entry, key, cache) for cache in list(self._brokers.values()) for key, entry in cache.entries.items()]
        for entry, key, cache in sorted(stored, key=lambda item: -item[0].ended_ms):
            free -= self.size_of(entry.value)
            if free < 0 or entry.age_seconds > self.keep_s(entry):
                del cache.entries[key]


def _get_if_fresh[V](entry: Entry[V] | None, fresh_s: MaxAge[V]) -> Entry[V] | None:
    return entry if entry and not entry.outdated and entry.age_seconds <= fresh_s(entry) else None
