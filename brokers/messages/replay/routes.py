"""Which queues a replayed message reaches, and what a nack from them means. Pure.

RabbitMQ nacks a message if any one of its queues rejects it or fails. The other queues keep their copies, a queue with
`reject-publish-dlx` dead-letters one, and a queue that failed may have stored the message first.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from brokers.messages.look_plan import STOPPED_STATES
from brokers.messages.queue_limits import dead_letters_rejected, reject_limits
from brokers.messages.replay.outgoing import Outgoing
from brokers.messages.vhost_policies import VhostPolicies, is_guard
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.topology.reading import Topology

_CACHED_AT_MOST = 10_000


@dataclass(frozen=True, slots=True)
class TargetQueue:
    """`limits`: the length limits at which it rejects messages. `dead_letters`: it dead-letters what it rejects."""

    name: str
    is_stopped: bool = False
    limits: Mapping[str, int] = field(default_factory=dict, compare=False)
    dead_letters: bool = False


@dataclass(frozen=True, slots=True)
class Route:
    """The queues that one message reaches; none if it is unroutable or the topology is unknown."""

    queues: tuple[TargetQueue, ...] = ()

    @property
    def nack_is_final(self) -> bool:
        """Whether a nack proves that no queue has the message."""
        return len(self.queues) == 1 and bool(self.queues[0].limits) and not self.queues[0].dead_letters

    @property
    def must_have_room(self) -> tuple[TargetQueue, ...]:
        """The queues whose rejection of the message would leave a copy somewhere."""
        return () if self.nack_is_final else tuple(queue for queue in self.queues if queue.limits)


class Routes:
    """The routes of one vhost."""

    def __init__(self, topology: Topology) -> None:
        self._topology = topology
        policies = tuple(policy for policy in topology.policies.values() if not is_guard(policy.name))
        self._policies = VhostPolicies(policies, topology.operator_policies, topology.version)
        self._reads_headers = any(topology.router.type_of(name) == "headers" for name in topology.exchanges)
        self._by_key: dict[tuple[bytes, bytes], Route] = {}
        self._queues: dict[str, TargetQueue] = {}

    def of(self, outgoing: Outgoing) -> Route:
        """Return the route of a message."""
        if self._reads_headers and outgoing.exchange:
            try:
                return self._route(outgoing, headers_of(outgoing.properties) or ())
            except CodecError:
                return Route()
        place = outgoing.exchange, outgoing.routing_key
        if place not in self._by_key:
            if len(self._by_key) >= _CACHED_AT_MOST:
                self._by_key.clear()
            self._by_key[place] = self._route(outgoing, ())
        return self._by_key[place]

    def to(self, names: Iterable[str]) -> Route:
        """Return the route to these queues."""
        return Route(tuple(self._queue(name) for name in sorted(names)))

    def _route(self, outgoing: Outgoing, headers: Table) -> Route:
        exchange, key = outgoing.exchange.decode(errors="replace"), outgoing.routing_key.decode(errors="replace")
        router = self._topology.router
        return self.to(router.route(exchange, key, headers) if exchange in router else ())

    def _queue(self, name: str) -> TargetQueue:
        if name not in self._queues:
            queue = self._policies.applied(self._topology.queues[name])
            self._queues[name] = TargetQueue(
                name,
                is_stopped=queue.state in STOPPED_STATES,
                limits=reject_limits(queue),
                dead_letters=dead_letters_rejected(queue),
            )
        return self._queues[name]


def describe_down(queue: TargetQueue) -> str:
    """Explain why messages for a queue that is down are not sent."""
    return f"Queue {queue.name} is down or still starting."


def describe_full(queue: TargetQueue) -> str:
    """Explain why messages that don't fit into a queue are not sent."""
    limits = ", ".join(f"{name} {most:,}" for name, most in queue.limits.items())
    copy = "dead-letter a copy" if queue.dead_letters else "still deliver it to the other queues"
    return (
        f"Queue {queue.name} is at its limit ({limits}). RabbitMQ would reject each message over the limit and "
        f"{copy}, so the replay holds these messages back. Raise the limit or drain the queue first."
    )
