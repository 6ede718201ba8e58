"""The clients that may be publishing to a queue."""

from collections.abc import Collection
from dataclasses import dataclass

from brokers.core.text import formats
from brokers.registry.models import Broker
from dashboard.common.queues.visible_queue import VisibleQueue
from dashboard.topology.queries.clients import get_vhost_clients

_SHOWN = 50
_PATIENCE_S = 2.0


@dataclass(frozen=True, slots=True)
class PublisherRow:
    """A client that publishes messages.

    `exchange` is None if Warren can't tell where the client publishes. Finding that out requires either Warren's event
    listener or RabbitMQ's `detailed` rates mode.
    """

    client: str
    exchange: str | None
    per_second: float

    @property
    def formatted_rate(self) -> str:
        return formats.format_per_second(self.per_second)


def list_possible_publishers(queue: VisibleQueue, exchanges: Collection[str]) -> list[PublisherRow] | None:
    """Return the clients that may be publishing to a queue through one of the given exchanges.

    This includes clients whose exchange is unknown. Return None if the broker's clients could not be read.
    """
    broker = Broker.objects.filter(pk=queue.facts.id).first()
    clients = get_vhost_clients(broker, queue.vhost, _PATIENCE_S) if broker else None
    if clients is None:
        return None
    rows = [
        PublisherRow(client.name, exchange, rate)
        for client in clients
        for exchange, rate in client.publishes.items()
        if exchange is None or exchange in exchanges
    ]
    return sorted(rows, key=lambda row: (row.exchange is None, -row.per_second, row.client))[:_SHOWN]
