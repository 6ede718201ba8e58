"""Where one message would go, and what reaches a queue, as a page shows it."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.rabbitmq.routing import Hop
from brokers.topology.inflow import Inflow, Inlet
from brokers.topology.journey import Death, Journey
from brokers.topology.reading import Topology
from dashboard.queries.topology import words

# A page shows so many queues, and of each so many steps after a death; the API tells all.
_SHOWN = 50
_STEPS = 12


@dataclass(frozen=True, slots=True)
class Step:
    """Out of an exchange: `binding` is what the binding asks of a message, empty for everything."""

    exchange: str
    binding: str
    alternate: bool = False


@dataclass(frozen=True, slots=True)
class ReachedQueue:
    """A queue that gets the message, on which way, and what becomes of it there: (tone, sentence)."""

    queue: str
    steps: tuple[Step, ...]
    after: tuple[tuple[str, str], ...]

    @property
    def can_be_lost(self) -> bool:
        """Whether broken dead-lettering would lose the message."""
        return any(tone for tone, _ in self.after)


@dataclass(frozen=True, slots=True)
class MissedBinding:
    """A binding that nearly matched."""

    exchange: str
    target: str
    is_queue: bool
    binding: str
    why: str


@dataclass(frozen=True, slots=True)
class Route:
    """The answer. `count` queues get the message, the first are in `reached`."""

    journey: Journey
    count: int
    reached: tuple[ReachedQueue, ...]
    missed: tuple[MissedBinding, ...]
    # Clients can't publish to the exchange.
    internal: bool

    @property
    def more(self) -> int:
        """Queues that are not shown."""
        return self.count - len(self.reached)


def route(topology: Topology, journey: Journey) -> Route:
    """Return a journey as a page shows it."""
    router = topology.router
    into: dict[tuple[str, bool], Hop] = {}
    for hop in journey.hops:
        into.setdefault((hop.place.name, hop.place.is_queue), hop)
    deaths = {(death.queue, death.key): death for death in reversed(journey.deaths)}

    def step(hop: Hop) -> Step:
        binding = "" if hop.alternate else words.binding_text(hop.place, router.type_of(hop.exchange))
        return Step(hop.exchange, binding, hop.alternate)

    def way(queue: str) -> tuple[Step, ...]:
        steps: list[Step] = []
        hop = into.get((queue, True))
        while hop is not None and len(steps) < _STEPS:
            steps.append(step(hop))
            hop = into.get((hop.exchange, False)) if hop.exchange != journey.exchange else None
        return tuple(reversed(steps))

    return Route(
        journey,
        len(journey.queues),
        tuple(ReachedQueue(name, way(name), _after(deaths, name, journey.key)) for name in journey.queues[:_SHOWN]),
        tuple(
            MissedBinding(
                miss.exchange,
                miss.place.name,
                miss.place.is_queue,
                words.binding_text(miss.place, router.type_of(miss.exchange)),
                miss.why,
            )
            for miss in journey.near
        ),
        router.is_internal(journey.exchange),
    )


def _after(deaths: dict[tuple[str, str], Death], queue: str, key: str) -> tuple[tuple[str, str], ...]:
    """Return what becomes of a message that dies in a queue, step by step to the end."""
    fates: list[tuple[str, str]] = []
    waiting = [(queue, key, False)]
    visited = {(queue, key)}
    for name, own, letter in waiting:
        death = deaths.get((name, own))
        if death is None or len(fates) == _STEPS:
            break
        fates.append(words.death(death, letter=letter))
        for following in death.queues:
            if (following, death.onward_key) not in visited:
                visited.add((following, death.onward_key))
                waiting.append((following, death.onward_key, True))
    return tuple(fates)


@dataclass(frozen=True, slots=True)
class Source:
    """One way into a queue: messages to `exchange` with `binding`, through the exchanges `via`."""

    exchange: str
    binding: str
    via: str
    alternate: bool
    closed: bool


def sources(topology: Topology, into: Inflow) -> tuple[Source, ...]:
    """Return the ways into a queue, as far as a page shows them."""

    def source(inlet: Inlet) -> Source:
        binding = "" if inlet.alternate else words.binding_text(inlet.place, topology.router.type_of(inlet.exchange))
        return Source(
            inlet.exchange, binding, words.names(inlet.via) if inlet.via else "", inlet.alternate, inlet.closed
        )

    return tuple(map(source, into.inlets[:_SHOWN]))
