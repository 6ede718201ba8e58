"""Where a probe connects: one listener of each node."""

from __future__ import annotations

from msgspec.structs import replace

from brokers.rabbitmq.amqp.address import Address, address_at, locate
from brokers.rabbitmq.errors import AnswerError, ErrorKind, ForbiddenError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import unsealed_clients
from brokers.registry.models import Broker


def listeners(broker: Broker, vhost: str, *, tls: bool) -> tuple[list[Address], list[str]]:
    """Return the addresses to probe, and the names of nodes that are down. Raises BrokerError.

    Addresses that a person entered stand for the whole broker. With `tls` only those with TLS count.
    """
    clients = unsealed_clients(broker)
    endpoint = clients.endpoint
    if endpoint.amqp_urls:
        urls = [url for url in endpoint.amqp_urls if not tls or url.startswith("amqps:")]
        if not urls:
            raise _no_tls(broker)
        return [address_at(endpoint, url, vhost) for url in urls], []
    management = Management(endpoint, client=clients.patient)
    overview = management.overview()
    protocols = {"amqp/ssl"} if tls else {"amqp", "amqp/ssl"}
    usable = [listener for listener in overview.listeners or () if listener.protocol in protocols]
    if tls and not usable:
        raise _no_tls(broker)
    if usable:
        overview = replace(overview, listeners=usable)
    down = _down(management)
    nodes = sorted({listener.node for listener in usable} - set(down))
    addresses = [locate(endpoint, lambda: overview, vhost, node or None) for node in nodes or ("",)]
    return list({address.where: address for address in addresses}.values()), down


def _down(management: Management) -> list[str]:
    """The overview lists no listener of a node that is down, so the nodes are asked for."""
    try:
        return [node.name for node in management.nodes() if node.running is False]
    except ForbiddenError:
        # A user without the tag monitoring sees no nodes.
        return []


def _no_tls(broker: Broker) -> AnswerError:
    return AnswerError(
        ErrorKind.TLS_NOT_SPOKEN,
        f"No AMQP listener with TLS was found on {broker.name}.",
        "Add a TLS listener on the broker, or enter its amqps URL in the broker's settings.",
    )
