"""What the registry keeps of objects, decoded; what many queues share is decoded once."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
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
    stream: bool = False
    # Messages stay here until they expire, as in a retry's delay queue.
    delays: bool = False
    # The names of its stuck consumers.
    stuck: tuple[str, ...] = ()


def traits(queue: KnownObject) -> Traits:
    """Return what kind of queue it is. Many queues share one definition."""
    return _traits(queue.detail)


@lru_cache(maxsize=50_000)
def _traits(raw: bytes) -> Traits:
    detail = decoded(raw, QueueDetail)
    letters, limit = detail.holds_letters, limit_of(detail)
    return Traits(
        holds_letters=letters,
        needs_consumer=not letters and detail.type not in {None, "stream"} and not detail.waits,
        loses_above=None if limit is None or limit.dead_letters else limit,
        broken=detail.state in DOWN or detail.state == "minority",
        paused=detail.state == "paused",
        stream=detail.type == "stream",
        delays=detail.waits,
        stuck=detail.stuck_consumers,
    )


def decoded(raw: bytes, kind: type[T]) -> T:
    """Decode what the registry keeps of an object; what an older version wrote and this one can't read is *unknown*."""
    try:
        return msgspec.json.decode(raw or b"{}", type=kind)
    except msgspec.MsgspecError:
        return kind()
