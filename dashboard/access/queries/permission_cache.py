"""Fetches each broker's permissions on demand and caches them, because exporting large definitions is slow."""

from functools import partial

from brokers.access import definitions
from brokers.access.analysis.index import PermissionIndex
from brokers.access.models import Plan
from brokers.registry.models import Broker
from brokers.registry.read_cache import Entry, ReadCache

# Users wait for a short read. While a long one is running they see the previous result, unless it is this old.
_SHORT_S, _OLDEST_S = 0.5, 900.0
# Reading takes at most a sixtieth of the broker's time. The size counts rows and objects, about 400 bytes each.
_cache = ReadCache[PermissionIndex](
    fresh_s=lambda entry: max(10.0, entry.seconds_to_load * 60), max_size=300_000, size_of=lambda index: index.size
)
forget = _cache.invalidate


def get_cached_permission_index(broker: Broker) -> Entry[PermissionIndex]:
    """Fetch the permissions unless the cache is recent enough. Raises BrokerError."""
    cached, read = _cache.peek(broker), partial(_fetch_permission_index, broker)
    # Another process may have applied a plan since the read began.
    if cached and Plan.objects.filter(broker=broker, ended_ms__gte=cached.began_ms).exists():
        forget(broker.pk)
    elif cached and cached.seconds_to_load > _SHORT_S and cached.age_seconds <= _OLDEST_S:
        _cache.refresh(broker, read)
        return cached
    return _cache.get(broker, read)


def _fetch_permission_index(broker: Broker) -> PermissionIndex:
    access, before = definitions.fetch_users_and_permissions(broker), _cache.peek(broker)
    # An unchanged index keeps its findings.
    return before.value if before and before.value.access == access else PermissionIndex(access, broker=broker)
