"""Finds the bindings on which a tap would make at-least-once dead-lettering lose messages.

RabbitMQ doesn't dead-letter a message into a queue that it already left without a reject. With at-least-once
dead-lettering, the message then stays in its source queue. A tap would count as a route, and release it.
"""

from __future__ import annotations

from typing import Final

from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.routes import DeadLetterRouter, Step, Way
from brokers.rabbitmq.routing.keys import BudgetSpentError, StepBudget
from brokers.registry.models import Broker
from brokers.topology.reading import Topology, get_recent_topology

# Reading the topology of a larger vhost can take seconds.
_MANY_QUEUES: Final = 500


def has_at_least_once_queues(broker: Broker, vhost: str) -> bool:
    """Raises BrokerError."""
    snapshot = get_latest_snapshot(broker.pk)
    queues = [one for one in snapshot.table(Kind.QUEUE).objects if one.vhost == vhost] if snapshot else []
    if len(queues) > _MANY_QUEUES:
        return any(b"at-least-once" in queue.detail for queue in queues)
    return any(queue.keeps for queue in get_recent_topology(broker, vhost).dead_letter_settings_by_queue.values())


def find_cycle_bindings(topology: Topology) -> frozenset[tuple[str, str]]:
    """Return (exchange, binding key) pairs."""
    budget = StepBudget()
    routes = DeadLetterRouter(topology.dead_letter_settings_by_queue.values(), topology.router, budget)
    found: set[tuple[str, str]] = set()
    try:
        for source in filter(lambda queue: queue.keeps, routes.queues.values()):
            for step in routes.find_dead_letter_targets(source):
                if _leads_back(routes, step, source.name):
                    hops = topology.router.trace_possible_routes(source.exchange or "", step[1], budget)
                    found |= {(hop.exchange, hop.place.key) for hop in hops}
    except BudgetSpentError:
        # No binding is known to be safe.
        return frozenset((binding.source, binding.routing_key) for binding in topology.bindings)
    return frozenset(found)


def _leads_back(routes: DeadLetterRouter, start: Step, source: str) -> bool:
    pending = [start]
    visited: set[Way | None] = set()
    while pending:
        step = pending.pop()
        if step[0] == source:
            return True
        way = routes.get_dead_letter_exchange_and_key(step)
        if way not in visited:
            visited.add(way)
            pending += routes.find_destinations(way)
    return False
