"""Follows one routing key through a vhost's exchanges and dead-letter settings."""

import re
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property, lru_cache

from brokers.messages.content.source.claims import Address
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue
from brokers.rabbitmq.libraries.catalog import derive_work_queue_name
from brokers.rabbitmq.libraries.catalog import is_delay_queue as is_library_delay_queue
from brokers.rabbitmq.management.structs import Binding
from brokers.rabbitmq.own_queues import REPLAY_EXCHANGE_PREFIX
from brokers.rabbitmq.routing.keys import BudgetSpentError, Key, StepBudget
from brokers.topology.reading import Topology

_CACHED = 1024
# Other exchange types route by headers or by chance, or have side effects such as a delay.
_PREDICTABLE_TYPES = frozenset({"direct", "topic", "fanout"})
# The ending by which a queue's replacement usually differs from it.
_VERSION = re.compile(r"[._-](v\d+|new|old|classic|quorum|qq)$")


class MessagePaths:
    """Answers where a message with a given routing key goes, whatever its headers."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology
        self.find_receivers = lru_cache(maxsize=_CACHED)(self._find_receivers)
        self.is_dead_letter_queue = lru_cache(maxsize=_CACHED)(self._is_dead_letter_queue)

    def get_dead_letter_address(self, queue: str, key: bytes) -> Address | None:
        settings = self.topology.dead_letter_settings_by_queue.get(queue)
        if settings is None or settings.exchange is None:
            return None
        if settings.key is not None:
            key = settings.key.encode()
        return settings.exchange.encode(), key

    def find_dead_letter_receivers(self, queue: str, key: bytes) -> frozenset[str]:
        address = self.get_dead_letter_address(queue, key)
        return self.find_receivers(address) if address else frozenset()

    def iter_reachable(self, start: Address | None) -> Iterator[str]:
        """Yield the queues that an address reaches, directly or through any number of dead-letterings."""
        seen = {None, start}
        pending = [start] if start else []
        while pending:
            address = pending.pop()
            for queue in self.find_receivers(address):
                yield queue
                following = self.get_dead_letter_address(queue, address[1])
                if following and following not in seen:
                    seen.add(following)
                    pending.append(following)

    def reaches_only(self, address: Address, queue: str) -> bool:
        """Return whether clients can publish to an address, and it certainly delivers to this queue alone."""
        if self.find_receivers(address) != {queue}:
            return False
        topology = self.topology
        exchange, key = (part.decode(errors="replace") for part in address)
        hops = topology.router.trace_route(exchange, [key])
        names = {exchange, *(hop.place.name for hop in hops if not hop.place.is_queue)}
        if topology.router.is_internal(exchange) or not names <= topology.exchanges.keys():
            return False
        return all(topology.exchanges[name].type in _PREDICTABLE_TYPES for name in names)

    def could_bind_privately(self, address: Address, queue: str) -> bool:
        """Return whether an address would reach only this queue, once the queue is bound with its key."""
        exchange, key = (part.decode(errors="replace") for part in address)
        if {"*", "#"} & set(key.split(".")):
            return False
        binding = Binding(source=exchange, destination=queue, destination_type="queue", routing_key=key)
        bound = replace(self.topology, bindings=(*self.topology.bindings, binding))
        return MessagePaths(bound).reaches_only(address, queue)

    def was_replaced(self, queue: str, address: Address) -> bool:
        """Return whether an address reaches another version of a deleted queue, such as `pay.v2` for `pay.v1`."""
        stems = {_VERSION.sub("", name) for name in self.find_receivers(address)}
        return queue not in self.topology.queues and _VERSION.sub("", queue) in stems

    def is_delay_queue(self, name: str) -> bool:
        """Return whether a queue only holds messages until its TTL passes them on to be processed."""
        settings = self.topology.dead_letter_settings_by_queue
        routes = self.topology.dead_letter_routes
        if name in routes.waiting or is_library_delay_queue(name):
            return True
        following = routes.targets.get(name, ())
        if not following or not settings[name].expires or self.is_dead_letter_queue(name):
            return False
        stores_dead_letters = any(
            one in routes.dead_letter_queues or one in routes.ordinary_queues for one in following
        )
        return not stores_dead_letters and not any(settings[one].expires for one in following)

    def keeps_rejections(self, queue: str, key: bytes) -> bool:
        """Return whether a message that is rejected in a queue reaches another one."""
        return self.get_dead_letter_address(queue, key) is not None and self.find_dead_end(queue, key) is None

    def list_bound_exchanges(self, queue: str) -> list[bytes]:
        return [name.encode() for name in sorted(self._exchanges_by_queue[queue])]

    @cached_property
    def queues_with_error_queue(self) -> set[str]:
        return set(map(derive_work_queue_name, self.topology.queues))

    def find_dead_end(self, queue: str, key: bytes) -> tuple[str, Address] | None:
        """Return the queue and the dead-letter address at which RabbitMQ would drop a message that `queue` rejects."""
        settings = self.topology.dead_letter_settings_by_queue
        seen = {queue}
        while (address := self.get_dead_letter_address(queue, key)) and not settings[queue].keeps:
            receivers = self.find_receivers(address)
            if not receivers:
                return queue, address
            if len(receivers) > 1 or receivers <= seen:
                break
            [queue] = receivers
            if not settings[queue].expires:
                break
            seen.add(queue)
            key = address[1]
        return None

    def find_exchanges_for_key(self, key: bytes, queue: str = "", *, allows_catch_all: bool = False) -> list[bytes]:
        """Return the exchanges with a binding that matches the key, to `queue` or else to any queue."""
        router = self.topology.router
        found = []
        for exchange in sorted(self._exchanges_by_queue[queue] if queue else router.exchanges):
            hops = router.trace_route(exchange, [key.decode(errors="replace")])
            keys = {hop.place.key for hop in hops if hop.exchange == exchange and queue in {"", hop.place.name}}
            is_specific = router.get_exchange_type(exchange) in {"direct", "topic"} and bool(keys - {"#", ""})
            if is_specific or (keys and allows_catch_all):
                found.append(exchange.encode())
        return found

    @cached_property
    def _exchanges_by_queue(self) -> defaultdict[str, set[str]]:
        exchanges = defaultdict(set)
        for binding in self.topology.bindings:
            is_foreign = binding.source and not binding.source.startswith(REPLAY_EXCHANGE_PREFIX)
            if is_foreign and binding.destination_type == "queue":
                exchanges[binding.destination].add(binding.source)
        return exchanges

    def _find_receivers(self, address: Address) -> frozenset[str]:
        exchange, key = (part.decode(errors="replace") for part in address)
        router = self.topology.router
        try:
            found = router.find_possible_destinations(exchange, Key(key), StepBudget())
        except BudgetSpentError:
            return router.queues
        return frozenset(name for name, _ in found)

    def _is_dead_letter_queue(self, name: str) -> bool:
        return (
            is_named_like_dead_letter_queue(name)
            or derive_work_queue_name(name) in self.topology.queues
            or name in self.topology.dead_letter_routes.dead_letter_queues
        )
