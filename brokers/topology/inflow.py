"""Finds the ways in which messages can reach a queue, through bindings or by dead-lettering."""

from dataclasses import dataclass

from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter
from brokers.rabbitmq.routing.keys import BudgetSpentError, StepBudget
from brokers.rabbitmq.routing.simulation import Destination
from brokers.topology.reading import Topology

_MOST = 500


@dataclass(frozen=True, slots=True)
class InboundRoute:
    """A route from an exchange to a queue.

    - `exchange`: the exchange at the start of the route.
    - `place`: the route's first binding.
    - `via`: the other exchanges along the route.
    - `alternate`: whether the first step goes to an alternate exchange instead of following a binding.
    - `closed`: whether `exchange` is internal, so that clients can't publish to it.
    """

    exchange: str
    place: Destination
    via: tuple[str, ...] = ()
    alternate: bool = False
    closed: bool = False


@dataclass(frozen=True, slots=True)
class QueueSources:
    """The sources of a queue's messages, not counting the default exchange.

    - `inlets`: the routes from exchanges to this queue.
    - `dead_letters_of`: the queues that dead-letter into this queue.
    - `complete`: False if either list was truncated.
    """

    inlets: tuple[InboundRoute, ...]
    dead_letters_of: tuple[str, ...]
    complete: bool = True


def find_inbound_routes(topology: Topology, queue: str) -> QueueSources:
    into: dict[tuple[str, bool], list[tuple[str, Destination, bool]]] = {}
    router = topology.router
    for exchange in router.exchanges:
        for place in router.get_destinations(exchange):
            into.setdefault((place.name, place.is_queue), []).append((exchange, place, False))
        beside = router.get_alternate_exchange(exchange)
        if beside:
            into.setdefault((beside, False), []).append((exchange, Destination(beside, False), True))
    inlets: list[InboundRoute] = []
    waiting: list[tuple[str, bool, tuple[str, ...]]] = [(queue, True, ())]
    visited = set()
    for name, is_queue, via in waiting:
        for exchange, place, alternate in into.get((name, is_queue), ()):
            inlets.append(InboundRoute(exchange, place, via, alternate, router.is_internal(exchange)))
            if exchange not in visited:
                visited.add(exchange)
                waiting.append((exchange, False, (exchange, *via)))
    messages, complete = _find_dead_letter_sources(topology, queue)
    return QueueSources(
        tuple(inlets[:_MOST]), messages[:_MOST], complete and len(inlets) <= _MOST and len(messages) <= _MOST
    )


def _find_dead_letter_sources(topology: Topology, queue: str) -> tuple[tuple[str, ...], bool]:
    ways = DeadLetterRouter(topology.dead_letter_settings_by_queue.values(), topology.router, StepBudget())
    sources: list[str] = []
    try:
        for name, dying in sorted(topology.dead_letter_settings_by_queue.items()):
            if any(reached == queue for reached, _ in ways.find_dead_letter_targets(dying)):
                sources.append(name)
    except BudgetSpentError:
        return tuple(sources), False
    return tuple(sources), True
