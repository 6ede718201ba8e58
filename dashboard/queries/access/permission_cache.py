"""Permissions of brokers, read when somebody looks and kept for a while: definitions of a large broker are long."""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass

from django.db import connections

from brokers.access import definitions
from brokers.access.models import Plan
from brokers.by_broker import ByBroker
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.queries.access.index import Index

# A reading is kept 60 times as long as it took, so that looking takes at most a sixtieth of the broker's time.
_KEPT_TIMES = 60
_KEPT_LEAST_S = 10.0
# People wait for a short reading; while a long one is under way they see the one before, unless it is this old.
_SHORT_S = 0.5
_OLDEST_S = 900.0
# Rows and objects of all readings together, some 400 bytes each.
_MOST = 300_000


@dataclass(frozen=True, slots=True)
class CachedAccess:
    """One reading of a broker's permissions. `index` outlives it where the next one is the same."""

    index: Index
    at_ms: int
    took_s: float
    revision: int

    def is_older(self, seconds: float) -> bool:
        """Tell whether it was read longer ago than that."""
        return time.time() * 1000 - self.at_ms > seconds * 1000

    @property
    def is_due(self) -> bool:
        """It is time to read them again."""
        return self.is_older(max(_KEPT_LEAST_S, self.took_s * _KEPT_TIMES))


# The one that was read last stands at the end.
_cache: ByBroker[CachedAccess] = ByBroker()
_reading = ByBroker(lambda _: threading.Lock())
_lock = threading.Lock()


def cached_access(broker: Broker) -> CachedAccess:
    """Return a broker's permissions as they are, or as they were a moment ago. Raises BrokerError."""
    with _lock:
        lock, cached = _reading[broker.pk], _cached(broker)
    if cached is not None and _is_edited(broker, cached):
        forget(broker.pk)
        cached = None
    if cached is not None and not cached.is_due:
        return cached
    if cached is not None and cached.took_s > _SHORT_S and not cached.is_older(_OLDEST_S):
        if not lock.locked():
            threading.Thread(target=_read_behind, args=(broker, lock), daemon=True).start()
        return cached
    with lock:
        # Whoever waited for another's reading takes that.
        cached = _cached(broker)
        return cached if cached is not None and not cached.is_due else _read(broker)


def forget(broker_id: int | None = None) -> None:
    """Drop what is known of a broker, or of all: after an edit it is read anew."""
    with _lock:
        _cache.forget(broker_id)


def _is_edited(broker: Broker, cached: CachedAccess) -> bool:
    """Tell whether a plan ended since the reading began: another process may have applied it."""
    began_ms = cached.at_ms - int(cached.took_s * 1000)
    return Plan.objects.filter(broker=broker, ended_ms__gte=began_ms).exists()


def _cached(broker: Broker) -> CachedAccess | None:
    cached = _cache.get(broker.pk)
    return cached if cached is not None and cached.revision == broker.revision else None


def _read(broker: Broker) -> CachedAccess:
    begun = time.monotonic()
    access = definitions.of_broker(broker)
    before = _cached(broker)
    index = before.index if before is not None and before.index.access == access else Index(access)
    fresh = CachedAccess(index, time.time_ns() // 1_000_000, time.monotonic() - begun, broker.revision)
    with _lock:
        _cache.forget(broker.pk)
        _cache[broker.pk] = fresh
        kept = list(_cache.items())
        while len(kept) > 1 and sum(cached.index.size for _, cached in kept) > _MOST:
            oldest, _ = kept.pop(0)
            _cache.forget(oldest)
    return fresh


def _read_behind(broker: Broker, lock: threading.Lock) -> None:
    """Read in the background while the previous reading is shown. Errors surface once that one is too old."""
    try:
        with lock:
            # Whoever came first may have read them.
            if (cached := _cached(broker)) is None or cached.is_due:
                _read(broker)
    except BrokerError:
        return
    finally:
        connections.close_all()
