"""Provides each broker's pooled HTTP clients and its AMQP address."""

import threading
from dataclasses import dataclass, field, replace
from functools import partial
from ipaddress import ip_address

from brokers.core.by_broker import BrokerCache
from brokers.rabbitmq.amqp.address import Address, find_amqp_address
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, UnauthorizedError
from brokers.rabbitmq.http.client import Client
from brokers.rabbitmq.http.deadline_sockets import resolve_host
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Overview
from brokers.rabbitmq.prometheus.hosted_metrics import create_prometheus_client
from brokers.rabbitmq.prometheus.incremental_parser import ParsersByUrl
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache
from brokers.registry.services import get_broker_endpoint
from brokers.registry.unreachable_address import get_unreachable_status

# In seconds. A whole poll may take 4 s (see brokers.polling.claims), and a long list request 20 s.
POLL_LIMITS = Limits(connect=2.5, read=3.5, total=3.7)
# The DNS timeout for checking whether a broker is on this machine. On timeout, the broker counts as remote.
_RESOLVING_S = 0.5
_OVERVIEW_S = 2.0
LIST_LIMITS = Limits(connect=2.5, read=15.0, total=19.0)


@dataclass(frozen=True, slots=True)
class BrokerClients:
    """The HTTP clients for one broker's management API and Prometheus endpoints.

    `entered` is the endpoint from the broker's settings, and `endpoint` is the one that the clients use. The two are
    the same unless Warren has failed over to another node.
    """

    revision: int
    endpoint: Endpoint
    entered: Endpoint
    management: Client
    # Has longer timeouts, for lists that take longer than a poll may.
    patient: Client
    prometheus: Client
    patient_prometheus: Client
    # Signs in as the management user. It is the same client as `patient` if there is no management user.
    acting: Client
    # The URL of the fallback node, or empty if the configured URL is in use.
    instead: str = ""
    # Whether the broker is on this machine.
    local: bool = False
    # The previous Prometheus responses, for incremental parsing.
    bodies: ParsersByUrl = field(default_factory=ParsersByUrl)

    @property
    def api(self) -> Management:
        return Management(self.endpoint, client=self.management)

    @property
    def patient_api(self) -> Management:
        return Management(self.endpoint, client=self.patient)

    def close(self) -> None:
        for client in (self.management, self.patient, self.prometheus, self.patient_prometheus, self.acting):
            client.close()


_clients: BrokerCache[BrokerClients] = BrokerCache(end=BrokerClients.close)
_lock = threading.Lock()
_overviews = ReadCache[Overview](fresh_s=lambda _: _OVERVIEW_S, keep_s=lambda _: _OVERVIEW_S)


def get_http_clients(broker: Broker) -> BrokerClients:
    """Return a broker's cached HTTP clients.

    The clients are recreated if the broker's settings were edited or Warren failed over to another node. Raises
    DecryptionError or BadEndpointError.
    """
    away = get_unreachable_status(broker)
    instead = away.url if away is not None else ""
    with _lock:
        cached = _clients.get(broker.id)
        if cached is not None and cached.revision == broker.revision and cached.instead == instead:
            return cached
    entered = get_broker_endpoint(broker)
    endpoint = replace(entered, management_url=instead) if instead else entered
    patient = Client(endpoint, LIST_LIMITS)
    clients = BrokerClients(
        revision=broker.revision,
        endpoint=endpoint,
        entered=entered,
        instead=instead,
        management=Client(endpoint, POLL_LIMITS),
        patient=patient,
        prometheus=create_prometheus_client(entered, POLL_LIMITS),
        patient_prometheus=create_prometheus_client(entered, LIST_LIMITS),
        acting=Client(endpoint.with_management_user(), LIST_LIMITS) if endpoint.acting_username else patient,
        local=_is_loopback_endpoint(endpoint),
    )
    with _lock:
        old, _clients[broker.id] = _clients.get(broker.id), clients
    if old is not None:
        old.close()
    return clients


def get_management_user_client(broker: Broker) -> Client:
    """Return an API client that signs in as the management user, or else the monitoring user. Raises BrokerError."""
    return get_http_clients_or_raise(broker).acting


def get_api_as_management_user(broker: Broker) -> Management:
    """Return a management API client that signs in as the management user. Raises BrokerError."""
    client = get_management_user_client(broker)
    return Management(client.endpoint, client=client)


def get_amqp_address(broker: Broker, vhost: str, node: str | None = None) -> Address:
    """Return the address and credentials for an AMQP connection to a broker, preferably to `node`.

    The credentials are those of the management user if one is configured, or else those of the monitoring user. Raises
    BrokerError.
    """
    endpoint = get_http_clients_or_raise(broker).endpoint
    return find_amqp_address(endpoint, partial(get_recent_overview, broker), vhost, node)


def get_recent_overview(broker: Broker) -> Overview:
    """Return the broker's version, listeners and settings. Raises BrokerError.

    RabbitMQ adds up all queues for each such request, so it is cached for less time than a node needs to restart.
    """
    clients = get_http_clients_or_raise(broker)
    fetch = clients.patient_api.fetch_overview
    return _overviews.get(broker, fetch, clients.instead).value


def get_http_clients_or_raise(broker: Broker) -> BrokerClients:
    """Return a broker's HTTP clients, raising BrokerError if its credentials can't be decrypted."""
    try:
        return get_http_clients(broker)
    except DecryptionError as error:
        detail, _, remedy = str(error).partition(". ")
        raise UnauthorizedError(ErrorKind.UNAUTHORISED, f"{detail}.", remedy) from error


def _is_loopback_endpoint(endpoint: Endpoint) -> bool:
    try:
        addresses = resolve_host(endpoint.host, endpoint.port, _RESOLVING_S)
    except OSError:
        return False
    return all(ip_address(str(address[0]).partition("%")[0]).is_loopback for _, address in addresses)
