"""Finds queues that can't report their depth. Any total that includes such a queue is unknown."""

from dataclasses import dataclass
from functools import lru_cache

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.codec import Table
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.types import STARTING_S
from brokers.polling.snapshot.labels import LabelCache
from brokers.registry.details import DOWN


@dataclass(frozen=True, slots=True)
class UnavailableQueues:
    """The IDs of the unavailable queues, and the names of the nodes that are down or starting."""

    slots: NDArray[np.int64]
    down: tuple[str, ...]
    starting: tuple[str, ...]


def find_unavailable_queues(queues: Table, nodes: Table, labels: LabelCache) -> UnavailableQueues:
    """Return the queues whose depth is unknown because of an outage.

    While a node is down or starting, every queue with an unknown depth is returned. Otherwise, only queues that the
    broker reports as down are returned, because a queue can also lack a depth when it was just created or deleted.
    """
    running, uptime = nodes.column("running"), nodes.column("uptime")
    # A node reports its uptime only some seconds after it starts.
    young = (uptime < STARTING_S) | (np.isnan(uptime) & ~np.isnan(uptime).all())
    down, starting = (
        tuple(labels.directory.by_slot[Kind.NODE][slot].name for slot in nodes.slots[chosen].tolist())
        for chosen in (running == 0, (running == 1) & young)
    )
    slots = queues.slots[np.isnan(queues.column("ready"))].astype(np.int64)
    if not down and not starting:
        known = labels.directory.by_slot.get(Kind.QUEUE, {})
        slots = slots[[slot in known and _is_queue_down(known[slot].detail) for slot in slots.tolist()]]
    return UnavailableQueues(slots, down, starting)


class _State(msgspec.Struct, frozen=True):
    state: str | None = None


@lru_cache(maxsize=1_000)
def _is_queue_down(detail: bytes) -> bool:
    return msgspec.json.decode(detail, type=_State).state in {*DOWN, "minority"}
