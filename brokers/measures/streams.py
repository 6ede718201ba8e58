"""Which queues are streams. Reading a stream removes nothing, so it has no backlog that grows or drains."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field

from brokers.by_broker import ByBroker
from brokers.registry.models import BrokerObject
from brokers.series.metrics import Kind

_MARK = b'"type":"stream"'


def is_stream(detail: bytes) -> bool:
    """Tell whether a queue is a stream, by its definition as it is stored: not decoded, for there may be many."""
    return _MARK in detail


@dataclass(slots=True)
class _StreamCache:
    revision: int = 0
    slots: frozenset[int] = frozenset()
    lock: threading.Lock = field(default_factory=threading.Lock)


_caches = ByBroker(lambda _: _StreamCache())


def streams_of(broker_id: int) -> frozenset[int]:
    """Return the slots of a broker's streams. Asks the database for what changed since it was asked last."""
    cache = _caches[broker_id]
    with cache.lock:
        rows = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.QUEUE.value, revision__gt=cache.revision)
        changed = list(rows.values_list("slot", "detail", "revision").iterator(chunk_size=5000))
        if changed:
            streams = {slot for slot, detail, _ in changed if is_stream(bytes(detail))}
            cache.slots = (cache.slots - {slot for slot, _, _ in changed}) | streams
            cache.revision = max(revision for _, _, revision in changed)
        return cache.slots
