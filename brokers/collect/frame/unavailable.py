"""Queues that exist but can't report their messages, which makes the totals that include them unknown. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.types import STARTING_S
from brokers.collect.frame.labels import LabelCache
from brokers.registry.details import DOWN
from brokers.series.codec import Table
from brokers.series.metrics import Kind


@dataclass(frozen=True, slots=True)
class Unavailable:
    """The slots of the unavailable queues, and the names of the nodes that are down or starting."""

    slots: NDArray[np.int64]
    down: tuple[str, ...]
    starting: tuple[str, ...]


def find_unavailable(queues: Table, nodes: Table, labels: LabelCache) -> Unavailable:
    """Return the queues that have no depth because of an outage.

    On a healthy cluster, a queue without a depth was just declared or deleted and holds nothing, unless the broker
    reports it as down. While a node is down or starting, any such queue may hold messages.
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
        slots = slots[[slot in known and _is_down(known[slot].detail) for slot in slots.tolist()]]
    return Unavailable(slots, down, starting)


class _State(msgspec.Struct, frozen=True):
    state: str | None = None


@lru_cache(maxsize=1_000)
def _is_down(detail: bytes) -> bool:
    return msgspec.json.decode(detail, type=_State).state in {*DOWN, "minority"}
