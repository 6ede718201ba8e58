"""Finds the one queue in which a message failed. The replay job, its dry run and the dialogs all use this answer."""

from __future__ import annotations

from functools import cached_property, lru_cache

from brokers.libraries.catalog import derive_work_queue_name, is_delay_queue
from brokers.messages.replay.spec import Spec
from brokers.rabbitmq.dead_letters import is_named_like_dead_letter_queue
from brokers.rabbitmq.deaths import Origin
from brokers.rabbitmq.routing_keys import BudgetSpentError, StepBudget, build_literal_routing_key
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, fetch_topology


class SourceFinder:
    """Finds the source queues of the messages in the dead-letter queue `queue`.

    `target_topology` is needed only if the replay publishes to another vhost.
    """

    def __init__(self, queue: str, topology: Topology, target_topology: Topology | None = None) -> None:
        self._queue = queue
        self._topology = topology
        self._target_topology = target_topology or topology
        self._find_by_route = lru_cache(maxsize=1024)(self._search_topology)
        self.is_parking = lru_cache(maxsize=1024)(self._reaches_only_dead_letter_queues)

    def find_source_queue(self, origin: Origin | None) -> str:
        """Return the queue that the message names, or else the only one that fits the topology, or else ""."""
        if origin is None:
            return self._find_by_route(b"", b"")
        return origin.queue or self._find_by_route(origin.exchange, origin.routing_key)

    def has_failed(self, origin: Origin | None) -> bool:
        """Return whether a message is a dead letter, as opposed to part of a work queue's backlog."""
        if origin is not None and origin.died and origin.queue != self._queue:
            return True
        return _is_dead_letter_queue(self._topology, self._queue)

    def _search_topology(self, exchange: bytes, key: bytes) -> str:
        topology = self._topology
        if exchange and not key and exchange.decode(errors="replace") not in topology.router:
            # Watermill's topic can be a queue.
            exchange, key = b"", exchange
        receivers = _find_receivers(topology, exchange, key) - {self._queue}
        if receivers and not exchange:
            return receivers.pop()
        namesake = {derive_work_queue_name(self._queue)} & topology.queues.keys()
        if not receivers:
            candidates = self._feeders | namesake
        elif self._feeders or namesake:
            candidates = receivers & (self._feeders | namesake)
        elif derive_work_queue_name(self._queue) and any(map(self._has_error_queue, receivers)):
            # The source queue was deleted, and only other subscribers are left.
            candidates = set()
        else:
            candidates = receivers
        return next(iter(candidates)) if len(candidates) == 1 else ""

    @cached_property
    def _feeders(self) -> set[str]:
        """The queues that dead-letter to this queue. If they aren't all known, any queue that dead-letters."""
        routes = self._topology.dead_letter_routes
        sources = routes.dead_letter_queues.get(self._queue) or routes.ordinary_queues.get(self._queue)
        if not routes.complete or (sources and sources.count > len(sources.names)):
            settings = self._topology.dead_letter_settings_by_queue
            return {name for name, one in settings.items() if one.exchange is not None}
        return {name for name in sources.names if not is_delay_queue(name)} if sources else set()

    def _has_error_queue(self, name: str) -> bool:
        return name + self._queue.removeprefix(derive_work_queue_name(self._queue)) in self._topology.queues

    def _reaches_only_dead_letter_queues(self, exchange: bytes, key: bytes) -> bool:
        """Return whether publishing here only stores a message elsewhere, so that it should keep its failure."""
        topology = self._target_topology
        names = _find_receivers(topology, exchange, key)
        return bool(names) and all(name == self._queue or _is_dead_letter_queue(topology, name) for name in names)


def _is_dead_letter_queue(topology: Topology, name: str) -> bool:
    return (
        is_named_like_dead_letter_queue(name)
        or derive_work_queue_name(name) in topology.queues
        or name in topology.dead_letter_routes.dead_letter_queues
    )


def _find_receivers(topology: Topology, exchange: bytes, key: bytes) -> set[str]:
    """Return the queues that a message could reach, whatever its headers."""
    routing_key = build_literal_routing_key(key.decode(errors="replace"))
    try:
        found = topology.router.find_possible_destinations(exchange.decode(errors="replace"), routing_key, StepBudget())
    except BudgetSpentError:
        return set(topology.queues)
    return {name for name, _ in found}


def load_source_finder(source: Broker, spec: Spec, target_topology: Topology) -> SourceFinder:
    """Return a replay's source finder, fetching the source's topology if the target's differs. Raises BrokerError."""
    target = spec.target
    is_local = target.vhost in {None, spec.vhost} and target.broker_id in {None, source.pk}
    if is_local or target.kind not in {"own_queue", "origin"}:
        return SourceFinder(spec.queue, target_topology)
    return SourceFinder(spec.queue, fetch_topology(source, spec.vhost), target_topology)
