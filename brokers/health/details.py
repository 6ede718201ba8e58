"""What the registry keeps of objects, decoded; what many queues share is decoded once."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeVar

import msgspec

from brokers.health.queue_capacity import Limit, limit_of
from brokers.registry.details import DOWN, QueueDetail
from brokers.registry.slots import KnownObject

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Traits:
    """What kind of queue it is.

    `holds_letters`: a dead-letter queue; `needs_consumer`: somebody should consume it, as far as its definition is
    known; `loses_above`: its limit, where messages that no longer fit are lost, None where it has none or dead-letters
    them. `broken`: it is down, or most of its members are offline. `paused`: somebody told it to deliver nothing.
    """

    holds_letters: bool
    needs_consumer: bool
    loses_above: Limit | None
    broken: bool
    paused: bool = False


_held: dict[bytes, Traits] = {}
_HELD_AT_MOST = 50_000


def traits(queue: KnownObject) -> Traits:
    """Return what kind of queue it is. Many queues share one definition."""
    cached = _held.get(queue.detail)
    if cached is None:
        detail = decoded(queue.detail, QueueDetail)
        letters = detail.holds_letters
        limit = limit_of(detail)
        cached = Traits(
            holds_letters=letters,
            needs_consumer=not letters and detail.type not in {None, "stream"} and not detail.waits,
            loses_above=None if limit is None or limit.dead_letters else limit,
            broken=detail.state in DOWN or detail.state == "minority",
            paused=detail.state == "paused",
        )
        if len(_held) >= _HELD_AT_MOST:
            _held.clear()
        _held[queue.detail] = cached
    return cached


def decoded(raw: bytes, kind: type[T]) -> T:
    """Decode what the registry keeps of an object; what an older version wrote and this one can't read is *unknown*."""
    try:
        return msgspec.json.decode(raw or b"{}", type=kind)
    except msgspec.MsgspecError:
        return kind()
