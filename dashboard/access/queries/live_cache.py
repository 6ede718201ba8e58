"""Caches the comparison of a broker's connections with its permissions."""

import datetime as dt
import weakref
from typing import Final, NamedTuple

from brokers.access.analysis.index import PermissionIndex
from brokers.access.live import LiveAccess
from brokers.access.live_reading import fetch_live_access
from brokers.registry.models import Broker
from brokers.registry.read_cache import Entry, ReadCache
from dashboard.accounts.models import AuditEntry

_SHORTEST_S, _LONGEST_S = 2.0, 60.0
# Reading takes at most a twentieth of the time, and happens only while someone is checking access.
_REST_FACTOR: Final = 20
_LONGEST_CLOSE: Final = dt.timedelta(minutes=10)


class _Comparison(NamedTuple):
    permissions: weakref.ref[PermissionIndex]
    live: LiveAccess


_cache = ReadCache[_Comparison](
    fresh_s=lambda entry: min(max(_SHORTEST_S, entry.seconds_to_load * _REST_FACTOR), _LONGEST_S)
)


def get_cached_live_access(broker: Broker, index: PermissionIndex) -> LiveAccess:
    """Return the clients that `index` doesn't explain. Other permissions or a closed connection cause a new read."""
    cached = _cache.peek(broker)
    if cached and (cached.value.permissions() is not index or _was_connection_closed(broker, cached)):
        _cache.invalidate(broker.pk)
    entry = _cache.get(broker, lambda: _Comparison(weakref.ref(index), fetch_live_access(broker, index.access)))
    return entry.value.live


def _was_connection_closed(broker: Broker, cached: Entry[_Comparison]) -> bool:
    """Return whether any of Warren's processes has closed a connection that may be in the cached result."""
    began = dt.datetime.fromtimestamp(cached.began_ms / 1000, dt.UTC)
    entries = AuditEntry.objects.filter(broker=broker, action="connection.close", at__gte=began - _LONGEST_CLOSE)
    return bool(cached.value.live.clients) and entries.filter(finished_at__gte=began).exists()
