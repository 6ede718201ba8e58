"""The retries that a vhost has, so that each can be drawn as one thing. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Set
from dataclasses import dataclass

from brokers.topology.reading import Topology

_EXCHANGES = ("", ".steps", ".first", ".back")
# Both have 28 levels, each an exchange and a queue, and an exchange that delivers.
_LIBRARIES = {
    "Celery delays": re.compile(r"celery_delayed_(\d+|delivery)"),
    "NServiceBus delays": re.compile(r"nsb\.(v2\.)?delay-(level-\d+|delivery)"),
}


@dataclass(frozen=True, slots=True)
class ExistingRetry:
    """Its exchanges, and the queues in which messages wait. `queue`: the one that Warren built it for, else empty."""

    name: str
    exchanges: tuple[str, ...]
    rooms: tuple[str, ...]
    queue: str = ""


def existing_retries(topology: Topology) -> dict[str, ExistingRetry]:
    """Return them by name."""
    named = [*_built(topology), *_of_libraries(topology)]
    others = topology.letter_routes.waiting - {room for retry in named for room in retry.rooms}
    return {retry.name: retry for retry in (*_by_shape(topology, others), *named)}


def _built(topology: Topology) -> Iterator[ExistingRetry]:
    for queue, dying in topology.dead_lettering.items():
        entry = f"{queue}.retry"
        if dying.exchange == entry and all(entry + end in topology.exchanges for end in _EXCHANGES):
            rooms: list[str] = []
            while (name := f"{entry}.{len(rooms) + 1}") in topology.queues:
                rooms.append(name)
            yield ExistingRetry(entry, tuple(entry + end for end in _EXCHANGES), tuple(rooms), queue)


def _of_libraries(topology: Topology) -> Iterator[ExistingRetry]:
    for name, pattern in _LIBRARIES.items():
        if rooms := tuple(filter(pattern.fullmatch, topology.queues)):
            yield ExistingRetry(name, tuple(filter(pattern.fullmatch, topology.exchanges)), rooms)


def _by_shape(topology: Topology, waiting: Set[str]) -> Iterator[ExistingRetry]:
    """Yield delay queues that have the same way back, with the exchanges that lead to them alone."""
    way_back = {
        name: (topology.dead_lettering[name].exchange, topology.dead_lettering[name].key) for name in sorted(waiting)
    }
    parts: dict[object, tuple[list[str], list[str]]] = {way: ([], []) for way in way_back.values()}
    for name, way in way_back.items():
        parts[way][1].append(name)
    for name in topology.exchanges:
        ways = {way_back.get(place.name) if place.is_queue else None for place in topology.router.bound(name)}
        if len(ways) == 1 and None not in ways:
            parts[ways.pop()][0].append(name)
    for exchanges, rooms in parts.values():
        if len(exchanges) + len(rooms) > 1:
            yield ExistingRetry((exchanges or rooms)[0], tuple(exchanges), tuple(rooms))
