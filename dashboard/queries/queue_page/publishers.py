"""The clients that may be publishing to a queue."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from brokers.registry.models import Broker
from dashboard import formats
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.topology.evidence import clients_of

_SHOWN = 50
_PATIENCE_S = 2.0


@dataclass(frozen=True, slots=True)
class PublisherRow:
    """`exchange` is None unless the broker's rates mode is `detailed`."""

    client: str
    exchange: str | None
    per_second: float

    @property
    def rate(self) -> str:
        return formats.per_second(self.per_second)


def publishers_of(queue: VisibleQueue, exchanges: Collection[str]) -> list[PublisherRow] | None:
    """Return the clients that publish to one of the exchanges or to an unknown one, or None if clients are unknown."""
    broker = Broker.objects.filter(pk=queue.facts.id).first()
    clients = clients_of(broker, queue.vhost, _PATIENCE_S) if broker else None
    if clients is None:
        return None
    rows = [
        PublisherRow(client.name, exchange, rate)
        for client in clients
        for exchange, rate in client.publishes.items()
        if exchange is None or exchange in exchanges
    ]
    return sorted(rows, key=lambda row: (row.exchange is None, -row.per_second, row.client))[:_SHOWN]
