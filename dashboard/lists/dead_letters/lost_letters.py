"""Queues whose dead letters never arrive, or get lost on the way: found from definitions, whatever has failed yet."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np

from brokers.by_broker import ByBroker
from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.registry.details import QueueDetail
from dashboard import formats
from dashboard.lists.dead_letters.words import ANY_KEY, of_queue
from dashboard.queries.queues.addresses import queue_url
from dashboard.queries.queues.arrays import BrokerPart, Indices, Traits, detail_of

# So many groups are listed, those with the most queues.
SHOWN = 6


@dataclass(frozen=True, slots=True)
class LosingQueues:
    """Queues of one vhost with the same fault. `name` is the first of them by name, `url` its page."""

    broker: str
    vhost: str
    name: str
    url: str
    queues: int
    fault: Fault
    sentence: str

    @property
    def others(self) -> str:
        """How many queues there are beside the first, in words."""
        return f"and {formats.count(self.queues - 1)} more" if self.queues > 1 else ""


def lost(parts: Iterable[BrokerPart]) -> tuple[LosingQueues, ...]:
    """Return every group that the user sees some of, the largest first."""
    groups = []
    for part in parts:
        for group in _groups(part):
            visible = np.flatnonzero(np.isin(group.rows, part.visible, assume_unique=True))
            if len(visible):
                groups.append(_lost(part, group, visible))
    return tuple(sorted(groups, key=lambda group: (-group.queues, group.broker, group.vhost, group.name)))


@dataclass(frozen=True, slots=True)
class _Group:
    vhost: str
    set_by: str
    faults: tuple[Fault, ...]
    rows: Indices


def _lost(part: BrokerPart, group: _Group, kept: Indices) -> LosingQueues:
    names = {part.table.objects[int(group.rows[place])].name: place for place in kept.tolist()}
    first = min(names)
    fault = _common(group.faults[names[first]], [group.faults[place] for place in kept.tolist()])
    return LosingQueues(
        broker=part.broker,
        vhost=group.vhost,
        name=first,
        url=queue_url(part.broker_id, group.vhost, first),
        queues=len(kept),
        fault=fault,
        sentence=of_queue(fault, group.set_by),
    )


def _common(fault: Fault, all_of_them: Sequence[Fault]) -> Fault:
    """Return a fault with no more said of keys and queues than is true of all."""
    if any(other.key != fault.key for other in all_of_them):
        fault = msgspec.structs.replace(fault, key=ANY_KEY)
    if any(other.queues != fault.queues for other in all_of_them):
        fault = msgspec.structs.replace(fault, queues=())
    return fault


# By broker: the definitions that were looked through, and what was found.
_cache: ByBroker[tuple[Traits, tuple[_Group, ...]]] = ByBroker()


def _groups(part: BrokerPart) -> tuple[_Group, ...]:
    """Return the faults of a broker's queues that are no dead-letter queues, found once as long as nothing changes."""
    cached = _cache.get(part.broker_id)
    if cached is None or cached[0] is not part.traits:
        cached = _cache[part.broker_id] = part.traits, _group_faults(part.traits)
    return cached[1]


def _group_faults(traits: Traits) -> tuple[_Group, ...]:
    alike: dict[tuple[object, ...], list[tuple[int, Fault]]] = {}
    for row, queue in enumerate(traits.objects):
        if traits.dead[row] or b'"letter_faults"' not in queue.detail:
            continue
        detail = detail_of(queue.detail)
        for fault in detail.letter_faults:
            key = (queue.vhost, _set_by(fault, detail), fault.code, fault.exchange, fault.reasons, fault.kept)
            alike.setdefault(key, []).append((row, fault))
    return tuple(
        _Group(str(vhost), str(set_by), tuple(fault for _, fault in rows), np.array([row for row, _ in rows]))
        for (vhost, set_by, *_), rows in alike.items()
    )


def _set_by(fault: Fault, detail: QueueDetail) -> str:
    """Say where a queue's dead-letter exchange is set, so that a user knows what to change."""
    if fault.code is Code.CYCLE:
        return ""
    if "x-dead-letter-exchange" in detail.arguments:
        return "set by a queue argument"
    return f"set by the policy {formats.isolated(detail.policy)}" if detail.policy else ""
