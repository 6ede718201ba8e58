"""Identifies streams, which have no backlog because reading doesn't remove messages."""

import threading
from collections.abc import Sequence
from dataclasses import dataclass, field

from django.db.models import Q

from brokers.core.by_broker import BrokerCache
from brokers.core.versions import Version
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import ObjectRevision
from brokers.registry.slots import BATCH, iter_objects

_REVISION = Version(ObjectRevision, "value", where="broker_id = %s")
_MARK = b'"type":"stream"'


def is_stream(detail: bytes) -> bool:
    """Check a queue's stored JSON definition. Searching the bytes is faster than parsing them."""
    return _MARK in detail


@dataclass(slots=True)
class _StreamCache:
    revision: int = 0
    # Whether each existing queue is a stream.
    by_slot: dict[int, bool] = field(default_factory=dict)
    lock: threading.Lock = field(default_factory=threading.Lock)


_caches = BrokerCache(lambda _: _StreamCache())


def select_stream_ids(broker_id: int, slots: Sequence[int]) -> frozenset[int]:
    """Return the queue IDs that belong to streams. Existing queues are cached, and deleted ones are queried."""
    cache = _caches[broker_id]
    with cache.lock:
        _refresh_cache(broker_id, cache)
        streams = set(filter(cache.by_slot.get, slots))
        deleted = [slot for slot in slots if slot not in cache.by_slot]
    for first in range(0, len(deleted), BATCH):
        queues = iter_objects(broker_id, Kind.QUEUE, Q(slot__in=deleted[first : first + BATCH]))
        streams.update(queue.slot for queue in queues if is_stream(queue.detail))
    return frozenset(streams)


def _refresh_cache(broker_id: int, cache: _StreamCache) -> None:
    revision = _REVISION.read(broker_id) or 0
    if revision == cache.revision:
        return
    changed = Q(revision__gt=cache.revision) if cache.revision else Q(gone_ms=None)
    for queue in iter_objects(broker_id, Kind.QUEUE, changed):
        if queue.gone_ms is None:
            cache.by_slot[queue.slot] = is_stream(queue.detail)
        else:
            cache.by_slot.pop(queue.slot, None)
    cache.revision = revision
