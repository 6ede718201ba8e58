"""Fetches a vhost's clients while the topology page is open."""

from dataclasses import dataclass

from brokers.access.usage.publishers import resolve_unknown_exchanges
from brokers.core import clock
from brokers.rabbitmq.management.client import Management
from brokers.registry.models import Broker
from brokers.topology.clients import Client, fetch_clients
from dashboard.common.on_demand import FIRST_PAINT_S, FetchResult, OnDemandReader, compute_cache_ttl_seconds


@dataclass(frozen=True, kw_only=True)
class FetchedClients(FetchResult):
    """The clients that were fetched from a broker, for all of its vhosts."""

    clients: tuple[Client, ...] = ()


def _fetch_clients(api: Management, broker: Broker) -> FetchedClients:
    clients = fetch_clients(api)
    objects = sum(client.connections + client.channels + len(client.queues) for client in clients)
    return FetchedClients(
        at_ms=clock.now_ms(), clients=clients, kept_s=compute_cache_ttl_seconds(objects, broker.budget_percent)
    )


_CLIENTS = OnDemandReader(FetchedClients, _fetch_clients)


def get_vhost_clients(broker: Broker, vhost: str, patience_s: float = FIRST_PAINT_S) -> list[Client] | None:
    """Return a vhost's clients, or None if the broker hasn't reported them.

    The caller must check that the user can access the vhost.
    """
    reading = None if broker.paused else _CLIENTS.fetch_latest_results([broker], patience_s)[broker.pk]
    if reading is None or reading.problem:
        return None
    clients = [client for client in reading.clients if client.vhost == vhost]
    if any(None in one.publishes for one in clients):
        return resolve_unknown_exchanges(broker.pk, vhost, clients)
    return clients
