"""Connections to brokers: pooled HTTP clients, dropped when the broker is edited, and where to go by AMQP."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field, replace
from ipaddress import ip_address

from brokers.by_broker import ByBroker
from brokers.rabbitmq.amqp.address import Address, locate
from brokers.rabbitmq.deadline_sockets import resolve
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, UnauthorisedError
from brokers.rabbitmq.http import Client, Limits
from brokers.rabbitmq.incremental_parser import ParsersByUrl
from brokers.rabbitmq.management import Management
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.registry.services import endpoint_of
from brokers.registry.unreachable_address import unreachable_address_of

# Seconds; a tick as a whole has 4 (brokers.collect.claims), a long list 20.
TICK_LIMITS = Limits(connect=2.5, read=3.5, total=3.7)
# To find out whether a broker is on this machine; where its name is not found by then it counts as elsewhere.
_RESOLVING_S = 0.5
LIST_LIMITS = Limits(connect=2.5, read=15.0, total=19.0)


@dataclass(frozen=True, slots=True)
class Clients:
    """How to call one broker: signed in for management, and for its nodes' Prometheus with what belongs there.

    `endpoint` is the one that is asked, `entered` the one that a person entered: they differ while that is away.
    """

    revision: int
    endpoint: Endpoint
    entered: Endpoint
    management: Client
    # For long lists, which take the broker longer than a tick may.
    patient: Client
    prometheus: Client
    patient_prometheus: Client
    # The management API as the acting user; `patient` where that is the watching one.
    acting: Client
    # The address of another node that is asked in place of the entered one; empty: that one is asked.
    instead: str = ""
    # The broker is on this machine.
    local: bool = False
    # What Prometheus answered last.
    bodies: ParsersByUrl = field(default_factory=ParsersByUrl)

    def close(self) -> None:
        """Close every pooled connection."""
        for client in (self.management, self.patient, self.prometheus, self.patient_prometheus, self.acting):
            client.close()


_clients: ByBroker[Clients] = ByBroker(end=Clients.close)
_lock = threading.Lock()


def http_clients(broker: Broker) -> Clients:
    """Return the broker's pools, new ones after an edit and where another node is asked.

    Raises SealedError and BadEndpointError.
    """
    away = unreachable_address_of(broker)
    instead = away.url if away is not None else ""
    with _lock:
        cached = _clients.get(broker.id)
        if cached is not None and cached.revision == broker.revision and cached.instead == instead:
            return cached
    entered = endpoint_of(broker)
    endpoint = replace(entered, management_url=instead) if instead else entered
    patient = Client(endpoint, LIST_LIMITS)
    clients = Clients(
        revision=broker.revision,
        endpoint=endpoint,
        entered=entered,
        instead=instead,
        management=Client(endpoint, TICK_LIMITS),
        patient=patient,
        prometheus=Client(endpoint.at_prometheus(), TICK_LIMITS),
        patient_prometheus=Client(endpoint.at_prometheus(), LIST_LIMITS),
        acting=Client(endpoint.as_acting(), LIST_LIMITS) if endpoint.acting_username else patient,
        local=_is_local(endpoint),
    )
    with _lock:
        old, _clients[broker.id] = _clients.get(broker.id), clients
    if old is not None:
        old.close()
    return clients


def acting_client(broker: Broker) -> Client:
    """Return a client of the management API signed in as the acting user, else as the watching one.

    Raises BrokerError, also where the stored credentials can't be opened.
    """
    return unsealed_clients(broker).acting


def amqp_address(broker: Broker, vhost: str, node: str | None = None) -> Address:
    """Return where to go by AMQP as the acting user, else as the watching one. Raises BrokerError.

    Listeners of `node` go first where the broker tells them; any node will do.
    """
    clients = unsealed_clients(broker)
    return locate(clients.endpoint, Management(clients.endpoint, client=clients.patient).overview, vhost, node)


def unsealed_clients(broker: Broker) -> Clients:
    """Return the broker's pools. Raises BrokerError, also where the stored credentials can't be opened."""
    try:
        return http_clients(broker)
    except SealedError as error:
        sentence, _, remedy = str(error).partition(". ")
        raise UnauthorisedError(ErrorKind.UNAUTHORISED, f"{sentence}.", remedy) from error


def _is_local(endpoint: Endpoint) -> bool:
    try:
        addresses = resolve(endpoint.host, endpoint.port, _RESOLVING_S)
    except OSError:
        return False
    return all(ip_address(str(address[0]).partition("%")[0]).is_loopback for _, address in addresses)
