"""Determines which queues a replayed message is routed to, and what a nack means for that message.

A nack doesn't always mean that the message wasn't delivered. RabbitMQ sends one if any target queue rejects the message
or fails, but the other target queues keep their copies. A queue with `reject-publish-dlx` also dead-letters the
rejected copy, and a queue may have stored the message before it failed.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property

from brokers.messages.reading.queues.free_space import (
    get_length_limits,
    get_limits_that_reject_messages,
    uses_reject_publish_dlx,
)
from brokers.messages.reading.queues.planning import STOPPED_STATES
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.topology.reading import Topology

_CACHED_AT_MOST = 10_000


@dataclass(frozen=True, slots=True)
class TargetQueue:
    """A queue that a replay publishes to."""

    name: str
    is_stopped: bool = False
    # The length limits at which the queue rejects new messages, and whether it then dead-letters them.
    limits: Mapping[str, int] = field(default_factory=dict, compare=False)
    dead_letters: bool = False
    # The length limits, whatever happens beyond them.
    capacity: Mapping[str, int] = field(default_factory=dict, compare=False)
    ttl_ms: int | None = None
    # RabbitMQ deletes the queue once it has been unused for this long.
    unused_ms: int | None = None

    @property
    def lifetime_ms(self) -> float:
        return math.inf if self.ttl_ms is None else self.ttl_ms

    def describe_capacity(self) -> str:
        return ", ".join(f"{name} {most:,}" for name, most in self.capacity.items())


@dataclass(frozen=True, eq=False)
class Route:
    """The queues that a message is routed to.

    `queues` is empty if the message is unroutable or its routing is unknown. There is one cached instance per set of
    queues, so instances are compared by identity.
    """

    queues: tuple[TargetQueue, ...] = ()

    @property
    def is_nack_proof_of_non_delivery(self) -> bool:
        """Whether a nack proves that no queue has the message."""
        return len(self.queues) == 1 and bool(self.queues[0].limits) and not self.queues[0].dead_letters

    @cached_property
    def queues_needing_capacity_check(self) -> tuple[TargetQueue, ...]:
        """The queues that must be checked for free space before a message is published.

        If one of these queues were full, RabbitMQ would nack the message even though a copy might have reached another
        queue.
        """
        return () if self.is_nack_proof_of_non_delivery else tuple(queue for queue in self.queues if queue.limits)


class Routes:
    """Works out which of a vhost's queues each message is routed to, and caches the results."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology
        self._by_key: dict[tuple[bytes, bytes], Route] = {}
        self._by_names: dict[tuple[str, ...], Route] = {}
        self._queues: dict[str, TargetQueue] = {}

    def get_route(self, outgoing: Outgoing) -> Route:
        if outgoing.destination.is_own_route:
            # The route can be newer than the topology.
            queue = outgoing.destination.queue
            return self.get_route_to_queues([queue] if queue in self.topology.queues else [])
        if outgoing.exchange and self.topology.router.may_depend_on_headers(outgoing.properties):
            try:
                return self._compute_route(outgoing, decode_headers(outgoing.properties) or ())
            except CodecError:
                return self.get_route_to_queues(())
        place = outgoing.exchange, outgoing.routing_key
        if place not in self._by_key:
            if len(self._by_key) >= _CACHED_AT_MOST:
                self._by_key.clear()
            self._by_key[place] = self._compute_route(outgoing, ())
        return self._by_key[place]

    def get_route_to_queues(self, names: Iterable[str]) -> Route:
        key = tuple(sorted(names))
        if key not in self._by_names:
            self._by_names[key] = Route(tuple(self._get_target_queue(name) for name in key))
        return self._by_names[key]

    def _compute_route(self, outgoing: Outgoing, headers: Table) -> Route:
        exchange, key = outgoing.exchange.decode(errors="replace"), outgoing.routing_key.decode(errors="replace")
        router = self.topology.router
        return self.get_route_to_queues(
            router.find_destination_queues(exchange, key, headers) if exchange in router else ()
        )

    def _get_target_queue(self, name: str) -> TargetQueue:
        if name not in self._queues:
            queue = self.topology.permanent_policies.apply_to_queue(self.topology.queues[name])
            settings = self.topology.dead_letter_settings_by_queue[name]
            self._queues[name] = TargetQueue(
                name,
                is_stopped=queue.state in STOPPED_STATES,
                limits=get_limits_that_reject_messages(queue),
                dead_letters=uses_reject_publish_dlx(queue),
                # A stream's limits are its retention.
                capacity={} if queue.type == "stream" else get_length_limits(queue),
                ttl_ms=settings.ttl_ms,
                unused_ms=settings.unused_ms,
            )
        return self._queues[name]


def describe_unavailable_queue(queue: TargetQueue) -> str:
    return f"Queue {queue.name} is down or still starting."


def describe_full_queue(queue: TargetQueue) -> str:
    limits = queue.describe_capacity()
    copy = "dead-letter a copy" if queue.dead_letters else "still deliver it to the other queues"
    return (
        f"Queue {queue.name} is at its limit ({limits}). RabbitMQ would reject each message over the limit and "
        f"{copy}, so the replay holds these messages back. Raise the limit or drain the queue first."
    )
