"""The cache for broker reads: read once, share between threads, expire.

All users share an entry. So cache what the broker returned, and filter it by the user's permissions afterwards.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field, replace
from typing import Generic, TypeVar
from weakref import WeakValueDictionary

from django.db import connections

from brokers import leases
from brokers.by_broker import ByBroker
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

V = TypeVar("V")


@dataclass(frozen=True)
class Entry(Generic[V]):
    """A value, and when its read began and ended. `outdated`: the broker was changed since."""

    value: V
    began_ms: int
    ended_ms: int
    outdated: bool = False

    @property
    def took_s(self) -> float:
        """The duration of the read."""
        return (self.ended_ms - self.began_ms) / 1000

    @property
    def age_s(self) -> float:
        """Seconds since the read ended. An entry also ages if the clock is set back."""
        return abs(leases.now_ms() - self.ended_ms) / 1000


MaxAge = Callable[[Entry[V]], float]


@dataclass
class _BrokerCache(Generic[V]):
    # By broker revision and key. A lock or a thread is listed only while it is in use.
    entries: dict[Hashable, Entry[V]] = field(default_factory=dict)
    locks: WeakValueDictionary[Hashable, threading.Lock] = field(default_factory=WeakValueDictionary)
    threads: WeakValueDictionary[Hashable, threading.Thread] = field(default_factory=WeakValueDictionary)


@dataclass(kw_only=True)
class ReadCache(Generic[V]):
    """Values by broker and key, with one read at a time for each. Editing a broker invalidates its entries.

    An entry is read again after `fresh_s`, and dropped after `keep_s`. The oldest entries are also dropped while
    the sizes of all add up to more than `max_size`.
    """

    fresh_s: MaxAge[V]
    keep_s: MaxAge[V] = lambda _: math.inf
    max_size: float = math.inf
    size_of: Callable[[V], int] = lambda _: 1
    _brokers: ByBroker[_BrokerCache[V]] = field(default_factory=lambda: ByBroker(lambda _: _BrokerCache()))
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def get(
        self, broker: Broker, read: Callable[[], V], key: Hashable = None, fresh_s: MaxAge[V] | None = None
    ) -> Entry[V]:
        """Return a fresh entry, calling `read` if there is none. Raises what `read` raises, and caches no error."""
        return self._load(self._brokers[broker.pk], (broker.revision, key), read, fresh_s or self.fresh_s)

    def peek(self, broker: Broker, key: Hashable = None) -> Entry[V] | None:
        """Return the entry without reading or waiting, even if it is stale."""
        entry = self._brokers[broker.pk].entries.get((broker.revision, key))
        return entry if entry and entry.age_s <= self.keep_s(entry) else None

    def refresh(self, broker: Broker, read: Callable[[], V], key: Hashable = None) -> threading.Thread | None:
        """Read in the background unless the entry is fresh, and return the thread. BrokerError keeps the entry."""
        cache, key = self._brokers[broker.pk], (broker.revision, key)
        with self._lock:
            if _if_fresh(cache.entries.get(key), self.fresh_s):
                return None
            thread = cache.threads.get(key)
            if thread is None or not thread.is_alive():
                thread = cache.threads[key] = threading.Thread(target=self._run, args=(cache, key, read), daemon=True)
                thread.start()
            return thread

    def forget(self, broker_id: int | None = None, *, keep_stale: bool = False) -> None:
        """Invalidate the entries and running reads of a broker, or of all. `keep_stale` leaves entries for `peek`."""
        with self._lock:
            for cache in list(self._brokers.values()) if broker_id is None else [self._brokers[broker_id]]:
                stale = cache.entries if keep_stale else {}
                cache.entries = {key: replace(entry, outdated=True) for key, entry in stale.items()}

    def _run(self, cache: _BrokerCache[V], key: Hashable, read: Callable[[], V]) -> None:
        try:
            # Read again if `forget` discarded the result: callers may be waiting for this thread.
            entries = None
            while entries is not cache.entries:
                entries = cache.entries
                self._load(cache, key, read, self.fresh_s)
        except BrokerError:
            return
        finally:
            connections.close_all()

    def _load(self, cache: _BrokerCache[V], key: Hashable, read: Callable[[], V], fresh_s: MaxAge[V]) -> Entry[V]:
        with self._lock:
            if entry := _if_fresh(cache.entries.get(key), fresh_s):
                return entry
            key_lock = cache.locks.setdefault(key, threading.Lock())
        with key_lock:
            # `forget` replaces this dict, so a read that began before it is stored where nobody finds it.
            entries = cache.entries
            if entry := _if_fresh(entries.get(key), fresh_s):
                return entry
            began_ms = leases.now_ms()
            entry = Entry(read(), began_ms, leases.now_ms())
            with self._lock:
                entries.pop(key, None)
                self._evict(self.max_size - self.size_of(entry.value))
                entries[key] = entry
            return entry

    def _evict(self, free: float) -> None:
        """Drop expired entries, and the oldest ones that don't fit into `free`."""
        stored = [(entry, key, cache) for cache in list(self._brokers.values()) for key, entry in cache.entries.items()]
        for entry, key, cache in sorted(stored, key=lambda item: -item[0].ended_ms):
            free -= self.size_of(entry.value)
            if free < 0 or entry.age_s > self.keep_s(entry):
                del cache.entries[key]


def _if_fresh(entry: Entry[V] | None, fresh_s: MaxAge[V]) -> Entry[V] | None:
    return entry if entry and not entry.outdated and entry.age_s <= fresh_s(entry) else None
