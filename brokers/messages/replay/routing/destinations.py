"""Chooses the exchange and routing key with which a replay publishes a message."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.archive import safety_copies
from brokers.messages.replay.routing.claims import Address
from brokers.messages.replay.routing.exchanges import TargetExchanges, name_replay_exchange
from brokers.messages.replay.routing.origin import Source, SourceFinder
from brokers.messages.replay.spec import Target

UNKNOWN_SOURCE: Final = "Neither the headers nor the bindings identify one source queue. Choose a target queue."
UNKNOWN_ORIGIN: Final = "The headers don't record where the message came from. Choose a target queue or exchange."
CONFLICT: Final = (
    "The headers don't match the queues that send their failures here, so they may be inherited from another message. "
    "Choose a target queue, for one failure group or routing key at a time."
)
CANNOT_KEEP_KEY: Final = "Warren can't keep the routing key."
WOULD_BE_DROPPED: Final = (
    "Warren can't keep the routing key, and without the key RabbitMQ would drop a message that fails again."
)
# The ending by which a queue's replacement usually differs from it.
_VERSION: Final = re.compile(r"[._-](v\d+|new|old|classic|quorum|qq)$")
# Other exchange types route by headers or by chance, or have side effects such as a delay.
_PREDICTABLE_TYPES: Final = frozenset({"direct", "topic", "fanout"})


@dataclass(frozen=True, slots=True)
class Destination:
    """Where to publish a message. If it can't be published, `held` says why."""

    exchange: bytes = b""
    routing_key: bytes = b""
    # The queue that the message is meant for, if known.
    queue: str = ""
    held: str = ""
    uses_replay_exchange: bool = False
    # Without its routing key, RabbitMQ would drop the message if it failed again.
    must_keep_key: bool = False
    # Why the message may miss its source queue, and so needs a safety copy.
    safety_note: str = ""
    # The target queue, if Warren doesn't know whether its consumer could retry through this route.
    unanswered_queue: str = ""

    @property
    def address(self) -> Address:
        """An address that the vhost's topology can route. The replay exchange may not exist yet."""
        if self.uses_replay_exchange:
            return b"", self.queue.encode()
        return self.exchange, self.routing_key


def explain_key_obstacle(obstacle: str, *, must_keep_key: bool) -> str:
    if must_keep_key:
        return f"{WOULD_BE_DROPPED} {obstacle}"
    return f"{CANNOT_KEEP_KEY} {obstacle} Or replay without keeping the key."


class DestinationChooser:
    """Applies a replay's target to each message. Without `exchanges`, all permissions are assumed."""

    def __init__(self, target: Target, sources: SourceFinder, exchanges: TargetExchanges | None) -> None:
        self._target = target
        self._sources = sources
        self._paths = sources.target_paths
        self._exchanges = exchanges

    def choose(self, source: Source, arrival: Address) -> Destination:
        """`arrival` is how the message reached the queue that it is in. Raises BrokerError."""
        target = self._target
        origin = source.origin
        if not target.requires_publishing:
            return Destination()
        if target.kind == "queue":
            return self._reach_queue(target.queue, source, arrival)
        if target.kind == "exchange":
            key = origin.routing_key if origin else arrival[1]
            if target.key is not None:
                key = target.key.encode()
            return self._reach_exchange((target.exchange.encode(), key), source)
        destination = self._send_back(source, arrival)
        if destination.held or not self._sources.is_local:
            return destination
        return replace(destination, safety_note=self._explain_possible_miss(destination, source))

    def _explain_possible_miss(self, destination: Destination, source: Source) -> str:
        if source.queue and destination.queue != source.queue:
            return "" if self._was_replaced(source.queue, destination.address) else safety_copies.MISSED_SOURCE_QUEUE
        if source.is_uncertain:
            return safety_copies.UNCERTAIN_SOURCE
        receivers = self._paths.find_receivers(destination.address)
        is_delayed = bool(receivers) and source.queue in self._paths.topology.queues and source.queue not in receivers
        if is_delayed and self._paths.can_reject_when_full(source.queue):
            return safety_copies.UNCONFIRMED_HOP
        return ""

    def _was_replaced(self, queue: str, address: Address) -> bool:
        """Return whether another version of a deleted queue has its binding, such as `pay.v2` for `pay.v1`."""
        stems = {_VERSION.sub("", name) for name in self._paths.find_receivers(address)}
        return queue not in self._paths.topology.queues and _VERSION.sub("", queue) in stems

    def _send_back(self, source: Source, arrival: Address) -> Destination:
        origin = source.origin
        if source.has_conflict:
            return Destination(held=CONFLICT)
        # Through the default exchange, a failed message's original route is its source queue.
        if self._target.kind == "own_queue" or (origin and origin.died and not origin.exchange and not origin.queue):
            if not source.queue:
                return Destination(held=UNKNOWN_SOURCE)
            return self._reach_queue(source.queue, source, arrival)
        if origin is None:
            return Destination(held=UNKNOWN_ORIGIN)
        if source.queue and origin.route == (b"", source.queue.encode()):
            return self._reach_queue(source.queue, source, arrival)
        return self._reach_exchange(origin.route, source)

    def _reach_exchange(self, address: Address, source: Source) -> Destination:
        receivers = self._paths.find_receivers(address)
        if not receivers or source.queue in self._paths.iter_reachable(address):
            return Destination(*address, source.queue)
        return Destination(*address, min(receivers))

    def _reach_queue(self, queue: str, source: Source, arrival: Address) -> Destination:
        by_name = Destination(b"", queue.encode(), queue)
        received = source.received
        # With the default exchange, the key is only a queue's name.
        if received is None or not received[0]:
            return by_name
        key = received[1]
        must_keep_key = self._would_drop_rejection(queue, key) or (
            source.was_republished and queue == source.queue and self._would_drop_republish(queue, key, arrival)
        )
        if not must_keep_key and not self._target.keep_routing_key:
            return by_name
        destination = self._keep_routing_key(queue, received)
        if destination.uses_replay_exchange and self._exchanges and (obstacle := self._exchanges.find_obstacle(queue)):
            return Destination(held=explain_key_obstacle(obstacle, must_keep_key=must_keep_key))
        return replace(destination, must_keep_key=must_keep_key)

    def _keep_routing_key(self, queue: str, received: Address) -> Destination:
        exchanges = self._exchanges
        key = received[1]
        if self._reaches_only(received, queue) and (exchanges is None or exchanges.may_publish(received)):
            return Destination(*received, queue)
        if key == queue.encode():
            return Destination(b"", key, queue)
        return Destination(name_replay_exchange(queue), key, queue, uses_replay_exchange=True)

    def _reaches_only(self, address: Address, queue: str) -> bool:
        if self._paths.find_receivers(address) != {queue}:
            return False
        topology = self._paths.topology
        exchange, key = (part.decode(errors="replace") for part in address)
        hops = topology.router.trace_route(exchange, [key])
        names = {exchange, *(hop.place.name for hop in hops if not hop.place.is_queue)}
        if topology.router.is_internal(exchange) or not names <= topology.exchanges.keys():
            return False
        return all(topology.exchanges[name].type in _PREDICTABLE_TYPES for name in names)

    def _would_drop_rejection(self, queue: str, key: bytes) -> bool:
        """Return whether a rejected message needs its original key to reach a queue."""
        paths = self._paths
        return paths.find_dead_end(queue, queue.encode()) is not None and paths.find_dead_end(queue, key) is None

    def _would_drop_republish(self, queue: str, key: bytes, arrival: Address) -> bool:
        """The same for a consumer that derives its error route from the key, as Spring's `error.KEY` does."""
        exchange, error_key = arrival
        prefix = error_key.removesuffix(key)
        if not error_key.endswith(key) or prefix[-1:].isalnum() or not self._paths.find_receivers(arrival):
            return False
        return not self._paths.find_receivers((exchange, prefix + queue.encode()))
