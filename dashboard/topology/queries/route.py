"""Describes the route that a message takes, and the routes into a queue, for the topology page."""

from dataclasses import dataclass

from brokers.core.text.wording import join_names
from brokers.rabbitmq.routing.simulation import Hop
from brokers.topology.inflow import InboundRoute, QueueSources
from brokers.topology.journey import DeadLetterStep, MessageTrace
from brokers.topology.reading import Topology
from dashboard.topology.queries import words

# The page's limits on queues, and on dead-letter steps per queue. The API returns everything.
_SHOWN = 50
_STEPS = 12


@dataclass(frozen=True, slots=True)
class Step:
    """An exchange on a message's route. `binding` describes the binding taken, or is empty if it matches everything."""

    exchange: str
    binding: str
    alternate: bool = False


@dataclass(frozen=True, slots=True)
class ReachedQueue:
    """A queue that receives the traced message.

    `steps` is the route to the queue. `after` is a sequence of (severity, text) pairs that describe what would happen
    if the queue dead-lettered the message.
    """

    queue: str
    steps: tuple[Step, ...]
    after: tuple[tuple[str, str], ...]

    @property
    def would_lose_dead_letters(self) -> bool:
        """Whether the message would be lost if it were dead-lettered, because of a misconfiguration."""
        return any(tone for tone, _ in self.after)


@dataclass(frozen=True, slots=True)
class MissedBinding:
    """A binding that almost matched the traced message, with the reason why it didn't."""

    exchange: str
    target: str
    binding: str
    why: str


@dataclass(frozen=True, slots=True)
class Route:
    """The route of a traced message. `count` queues receive it, and `reached` lists the first few."""

    journey: MessageTrace
    count: int
    reached: tuple[ReachedQueue, ...]
    missed: tuple[MissedBinding, ...]
    # Clients can't publish to the exchange.
    internal: bool

    @property
    def omitted_queue_count(self) -> int:
        return self.count - len(self.reached)


def build_route(topology: Topology, journey: MessageTrace) -> Route:
    """Convert the result of tracing a message through the exchanges into a route for display."""
    router = topology.router
    into: dict[tuple[str, bool], Hop] = {}
    for hop in journey.hops:
        into.setdefault((hop.place.name, hop.place.is_queue), hop)
    deaths = {(death.queue, death.key): death for death in reversed(journey.deaths)}

    def build_step(hop: Hop) -> Step:
        binding = "" if hop.alternate else words.describe_binding(hop.place, router.get_exchange_type(hop.exchange))
        return Step(hop.exchange, binding, hop.alternate)

    def trace_steps_to_queue(queue: str) -> tuple[Step, ...]:
        steps: list[Step] = []
        hop = into.get((queue, True))
        while hop is not None and len(steps) < _STEPS:
            steps.append(build_step(hop))
            hop = into.get((hop.exchange, False)) if hop.exchange != journey.exchange else None
        return tuple(reversed(steps))

    return Route(
        journey,
        len(journey.queues),
        tuple(
            ReachedQueue(name, trace_steps_to_queue(name), _describe_dead_letter_chain(deaths, name, journey.key))
            for name in journey.queues[:_SHOWN]
        ),
        tuple(
            MissedBinding(
                miss.exchange,
                miss.place.name,
                words.describe_binding(miss.place, router.get_exchange_type(miss.exchange)),
                miss.why,
            )
            for miss in journey.near
        ),
        router.is_internal(journey.exchange),
    )


def _describe_dead_letter_chain(
    deaths: dict[tuple[str, str], DeadLetterStep], queue: str, key: str
) -> tuple[tuple[str, str], ...]:
    """Return a (severity, text) pair for each queue that a message passes through once it is dead-lettered."""
    fates: list[tuple[str, str]] = []
    waiting = [(queue, key, False)]
    visited = {(queue, key)}
    for name, own, is_dead_letter in waiting:
        death = deaths.get((name, own))
        if death is None or len(fates) == _STEPS:
            break
        fates.append(words.describe_dead_letter_outcome(death, is_dead_letter=is_dead_letter))
        for following in death.queues:
            if (following, death.onward_key) not in visited:
                visited.add((following, death.onward_key))
                waiting.append((following, death.onward_key, True))
    return tuple(fates)


@dataclass(frozen=True, slots=True)
class Source:
    """A route by which messages can reach a queue.

    `exchange` is where the messages are published, and `binding` describes the binding that they must match. `via`
    names any other exchanges that they pass through.
    """

    exchange: str
    binding: str
    via: str
    alternate: bool
    closed: bool


def list_routes_into_queue(topology: Topology, into: QueueSources) -> tuple[Source, ...]:
    """Return the routes into a queue, limited to the number that the page shows."""

    def build_source(inlet: InboundRoute) -> Source:
        binding = ""
        if not inlet.alternate:
            binding = words.describe_binding(inlet.place, topology.router.get_exchange_type(inlet.exchange))
        via = join_names(inlet.via) if inlet.via else ""
        return Source(inlet.exchange, binding, via, inlet.alternate, inlet.closed)

    return tuple(map(build_source, into.inlets[:_SHOWN]))
