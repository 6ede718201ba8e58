"""What reaches a queue: bindings, exchanges before them, and dead letters of other queues. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.rabbitmq.dead_letter_routes import LetterRouter
from brokers.rabbitmq.routing import Destination
from brokers.rabbitmq.routing_keys import BudgetSpentError, StepBudget
from brokers.topology.reading import Topology

_MOST = 500


@dataclass(frozen=True, slots=True)
class Inlet:
    """One way into a queue: messages to `exchange` that its binding `place` lets in, through the exchanges `via`.

    `alternate`: it takes what no binding of the exchange lets in. `closed`: clients can't publish to the exchange.
    """

    exchange: str
    place: Destination
    via: tuple[str, ...] = ()
    alternate: bool = False
    closed: bool = False


@dataclass(frozen=True, slots=True)
class Inflow:
    """What reaches a queue beside messages that are sent to it by its name. `letters_of`: queues whose dead letters
    can get there. `complete`: False where there is more than is told."""

    inlets: tuple[Inlet, ...]
    letters_of: tuple[str, ...]
    complete: bool = True


def inflow(topology: Topology, queue: str) -> Inflow:
    """Return all ways that lead into a queue."""
    into: dict[tuple[str, bool], list[tuple[str, Destination, bool]]] = {}
    router = topology.router
    for exchange in topology.exchanges:
        for place in router.bound(exchange):
            into.setdefault((place.name, place.is_queue), []).append((exchange, place, False))
        beside = router.alternate_of(exchange)
        if beside:
            into.setdefault((beside, False), []).append((exchange, Destination(beside, False), True))
    inlets: list[Inlet] = []
    waiting: list[tuple[str, bool, tuple[str, ...]]] = [(queue, True, ())]
    visited = set()
    for name, is_queue, via in waiting:
        for exchange, place, alternate in into.get((name, is_queue), ()):
            inlets.append(Inlet(exchange, place, via, alternate, router.is_internal(exchange)))
            if exchange not in visited:
                visited.add(exchange)
                waiting.append((exchange, False, (exchange, *via)))
    letters, complete = _letters(topology, queue)
    return Inflow(tuple(inlets[:_MOST]), letters[:_MOST], complete and len(inlets) <= _MOST and len(letters) <= _MOST)


def _letters(topology: Topology, queue: str) -> tuple[tuple[str, ...], bool]:
    ways = LetterRouter(topology.dead_lettering.values(), topology.router, StepBudget())
    sources: list[str] = []
    try:
        for name, dying in sorted(topology.dead_lettering.items()):
            if any(reached == queue for reached, _ in ways.first(dying)):
                sources.append(name)
    except BudgetSpentError:
        return tuple(sources), False
    return tuple(sources), True
