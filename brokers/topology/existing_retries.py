"""Detects the retry setups in a vhost, so that each can be drawn as a single node."""

import re
from collections.abc import Iterator, Set
from dataclasses import dataclass

from brokers.rabbitmq.libraries.catalog import LIBRARIES
from brokers.topology.reading import Topology

_EXCHANGES = ("", ".steps", ".first", ".back")
_LIBRARIES = {
    f"{library.name} delays": re.compile(library.shared_delays) for library in LIBRARIES if library.shared_delays
}


@dataclass(frozen=True, slots=True)
class ExistingRetry:
    """The exchanges and delay queues that a vhost already uses to retry a queue's failed messages.

    - `rooms`: the names of the delay queues.
    - `queue`: the queue whose messages are retried. It is known only if Warren created the retry setup.
    """

    name: str
    exchanges: tuple[str, ...]
    rooms: tuple[str, ...]
    queue: str = ""


def find_existing_retry_setups(topology: Topology) -> dict[str, ExistingRetry]:
    """Return the vhost's retry setups, keyed by name."""
    named = [*_find_retry_setups_created_by_warren(topology), *_find_retry_setups_created_by_libraries(topology)]
    others = topology.dead_letter_routes.waiting - {room for retry in named for room in retry.rooms}
    return {retry.name: retry for retry in (*_detect_retry_setups_from_routing(topology, others), *named)}


def _find_retry_setups_created_by_warren(topology: Topology) -> Iterator[ExistingRetry]:
    for queue, dying in topology.dead_letter_settings_by_queue.items():
        entry = f"{queue}.retry"
        if dying.exchange == entry and all(entry + end in topology.exchanges for end in _EXCHANGES):
            rooms: list[str] = []
            while (name := f"{entry}.{len(rooms) + 1}") in topology.queues:
                rooms.append(name)
            yield ExistingRetry(entry, tuple(entry + end for end in _EXCHANGES), tuple(rooms), queue)


def _find_retry_setups_created_by_libraries(topology: Topology) -> Iterator[ExistingRetry]:
    for name, pattern in _LIBRARIES.items():
        if rooms := tuple(filter(pattern.fullmatch, topology.queues)):
            yield ExistingRetry(name, tuple(filter(pattern.fullmatch, topology.exchanges)), rooms)


def _detect_retry_setups_from_routing(topology: Topology, waiting: Set[str]) -> Iterator[ExistingRetry]:
    """Detect retry setups from how queues and exchanges are connected.

    Delay queues belong to the same setup if they have the same dead-letter exchange and routing key. An exchange
    belongs to a setup if it routes only to that setup's delay queues.
    """
    settings = topology.dead_letter_settings_by_queue
    way_back = {name: (settings[name].exchange, settings[name].key) for name in sorted(waiting)}
    parts: dict[object, tuple[list[str], list[str]]] = {way: ([], []) for way in way_back.values()}
    for name, way in way_back.items():
        parts[way][1].append(name)
    for name in topology.router.exchanges:
        ways = {
            way_back.get(place.name) if place.is_queue else None for place in topology.router.get_destinations(name)
        }
        if len(ways) == 1 and None not in ways:
            parts[ways.pop()][0].append(name)
    for exchanges, rooms in parts.values():
        if len(exchanges) + len(rooms) > 1:
            yield ExistingRetry((exchanges or rooms)[0], tuple(exchanges), tuple(rooms))
