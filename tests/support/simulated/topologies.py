"""Builds a vhost's topology without a broker."""

from collections.abc import Iterable

from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.topology.reading import Topology


def build_topology(
    queues: Iterable[Queue], exchanges: Iterable[Exchange], bindings: Iterable[Binding], version: str = ""
) -> Topology:
    return Topology(
        {queue.name: queue for queue in queues},
        {exchange.name: exchange for exchange in exchanges},
        tuple(bindings),
        version=version,
    )
