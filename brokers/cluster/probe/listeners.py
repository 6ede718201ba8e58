"""Selects the AMQP listener to probe on each node."""

from msgspec.structs import replace

from brokers.rabbitmq.amqp.address import Address, build_address_from_url, find_amqp_address
from brokers.rabbitmq.errors import ErrorKind, ForbiddenError, ResponseError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients_or_raise
from brokers.registry.models import Broker


def find_listeners_to_probe(broker: Broker, vhost: str, *, tls: bool) -> tuple[list[Address], list[str]]:
    """Return the AMQP listeners to probe, and the names of the nodes that are down.

    If AMQP URLs are configured for the broker, they are used instead of the listeners that it reports. If `tls` is
    true, only TLS listeners are returned. Raises BrokerError.
    """
    clients = get_http_clients_or_raise(broker)
    endpoint = clients.endpoint
    if endpoint.amqp_urls:
        urls = [url for url in endpoint.amqp_urls if not tls or url.startswith("amqps:")]
        if not urls:
            raise _build_missing_tls_listener_error(broker)
        return [build_address_from_url(endpoint, url, vhost) for url in urls], []
    management = Management(endpoint, client=clients.patient)
    overview = management.fetch_overview()
    protocols = {"amqp/ssl"} if tls else {"amqp", "amqp/ssl"}
    usable = [listener for listener in overview.listeners or () if listener.protocol in protocols]
    if tls and not usable:
        raise _build_missing_tls_listener_error(broker)
    if usable:
        overview = replace(overview, listeners=usable)
    down = _fetch_unavailable_node_names(management)
    nodes = sorted({listener.node for listener in usable} - set(down))
    addresses = [find_amqp_address(endpoint, lambda: overview, vhost, node or None) for node in nodes or ("",)]
    return list({address.host_and_port: address for address in addresses}.values()), down


def _fetch_unavailable_node_names(management: Management) -> list[str]:
    """The listeners in `/api/overview` don't include the nodes that are down, so this needs its own request."""
    try:
        return [node.name for node in management.list_nodes() if node.running is False]
    except ForbiddenError:
        # A user without the monitoring tag can't list nodes.
        return []


def _build_missing_tls_listener_error(broker: Broker) -> ResponseError:
    return ResponseError(
        ErrorKind.TLS_NOT_SPOKEN,
        f"No AMQP listener with TLS was found on {broker.name}.",
        "Add a TLS listener on the broker, or enter its amqps URL in the broker's settings.",
    )
