"""Permissions of brokers, read when somebody looks and kept for a while: definitions of a large broker are long."""

from __future__ import annotations

from functools import partial

from brokers.access import definitions
from brokers.access.models import Plan
from brokers.read_cache import Entry, ReadCache
from brokers.registry.models import Broker
from dashboard.queries.access.index import Index

# Users wait for a short read. While a long one is running they see the previous result, unless it is this old.
_SHORT_S, _OLDEST_S = 0.5, 900.0
# Reading takes at most a sixtieth of the broker's time. The size counts rows and objects, about 400 bytes each.
_cache = ReadCache[Index](
    fresh_s=lambda entry: max(10.0, entry.took_s * 60), max_size=300_000, size_of=lambda index: index.size
)
forget = _cache.forget


def cached_access(broker: Broker) -> Entry[Index]:
    """Return a broker's permissions as they are, or as they were a moment ago. Raises BrokerError."""
    cached, read = _cache.peek(broker), partial(_read, broker)
    # Another process may have applied a plan since the read began.
    if cached and Plan.objects.filter(broker=broker, ended_ms__gte=cached.began_ms).exists():
        forget(broker.pk)
    elif cached and cached.took_s > _SHORT_S and cached.age_s <= _OLDEST_S:
        _cache.refresh(broker, read)
        return cached
    return _cache.get(broker, read)


def _read(broker: Broker) -> Index:
    access, before = definitions.of_broker(broker), _cache.peek(broker)
    # An unchanged index keeps its findings.
    return before.value if before and before.value.access == access else Index(access)
