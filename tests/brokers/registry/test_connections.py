"""Tests for choosing a broker's AMQP address and credentials."""

import pika
import pytest

from brokers.rabbitmq.amqp.address import Address, list_listener_urls
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.structs import Listener, Overview
from brokers.registry import connections
from brokers.registry.credentials import Secrets, encrypt_secrets
from brokers.registry.models import Broker
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker

ON_EVERY = "::"


def make_overview(*listeners: tuple[str, str, str, int], answers: str = "rabbit@one") -> Overview:
    """Return an overview with the given (node, protocol, address, port) listeners."""
    told = [Listener(node=node, protocol=name, ip_address=ip, port=port) for node, name, ip, port in listeners]
    return Overview(node=answers, listeners=told)


def test_wildcard_address_is_replaced_with_the_management_host() -> None:
    told = make_overview(("rabbit@one", "amqp", ON_EVERY, 5672), ("rabbit@one", "http", ON_EVERY, 15672))
    assert list_listener_urls(told, Endpoint("http://shop.example"))[0] == "amqp://shop.example:5672"


@pytest.mark.parametrize(
    ("management", "protocols", "scheme"),
    [
        ("http://shop.example", ("amqp", "amqp/ssl"), "amqp"),
        ("https://shop.example", ("amqp", "amqp/ssl"), "amqps"),
        ("http://shop.example", ("amqp/ssl",), "amqps"),
        ("https://shop.example", ("amqp",), "amqp"),
    ],
)
def test_amqp_prefers_tls_if_management_uses_https(management: str, protocols: tuple[str, ...], scheme: str) -> None:
    told = make_overview(*(("rabbit@one", protocol, ON_EVERY, 5000) for protocol in protocols))
    assert {one.partition(":")[0] for one in list_listener_urls(told, Endpoint(management))} == {scheme}


def test_every_cluster_node_has_an_amqp_url() -> None:
    told = make_overview(
        ("rabbit@two", "amqp", ON_EVERY, 5672), ("rabbit@one", "amqp", ON_EVERY, 5672), answers="rabbit@one"
    )
    found = list_listener_urls(told, Endpoint("http://shop.example"))
    assert found == ["amqp://shop.example:5672", "amqp://one:5672", "amqp://two:5672"]
    assert list_listener_urls(told, Endpoint("http://shop.example"), node="rabbit@two")[0] == "amqp://two:5672"


def test_nodes_on_one_host_get_different_ports() -> None:
    told = make_overview(
        ("a@localhost", "amqp", ON_EVERY, 5001), ("b@localhost", "amqp", ON_EVERY, 5002), answers="b@x"
    )
    found = list_listener_urls(told, Endpoint("http://127.0.0.1:15672"), node="b@localhost")
    assert found[0] == "amqp://127.0.0.1:5002"


def test_address_repr_hides_the_password() -> None:
    shown = repr(Address("::1", 5672, None, "shop", "hidden", "/", Endpoint("http://[::1]", "shop", "hidden")))
    assert "hidden" not in shown
    assert "[::1]:5672" in shown


@pytest.mark.django_db
def test_discovered_listener_accepts_the_stored_credentials(broker: TestBroker) -> None:
    row = register_real_broker(broker)
    address = connections.get_amqp_address(row, "/")
    assert address.tls is None
    sign_in = pika.PlainCredentials(address.username, address.password)
    parameters = pika.ConnectionParameters(address.host, address.port, address.vhost, sign_in)
    with pika.BlockingConnection(parameters) as connected:
        assert connected.is_open


@pytest.mark.django_db
def test_management_user_is_used_if_configured(any_broker: TestBroker) -> None:
    name, password = any_broker.make_monitoring_user("/")
    try:
        row = register_real_broker(any_broker)
        assert connections.get_management_user_client(row).endpoint.username == any_broker.username
        row = register_real_broker(any_broker, name, password)
        address = connections.get_amqp_address(row, "/")
        assert (address.username, address.password) == (name, password)
        client = connections.get_management_user_client(row)
        assert Management(client.endpoint, client=client).whoami().name == name
        watching = connections.get_http_clients(row)
        assert Management(watching.endpoint, client=watching.management).whoami().name == any_broker.username
    finally:
        any_broker.delete_user(name)


@pytest.mark.django_db
def test_first_reachable_amqp_url_is_chosen(any_broker: TestBroker) -> None:
    port = any_broker.amqp.rsplit("/", 1)[0].rpartition(":")[2]
    row = register_real_broker(any_broker, amqp_urls=f"amqp://127.0.0.1:9\namqp://127.0.0.1:{port}")
    assert connections.get_amqp_address(row, "/").port == int(port)


@pytest.mark.django_db
def test_error_for_missing_credentials_suggests_a_management_user() -> None:
    nobody = make_broker(username="", amqp_urls="amqp://127.0.0.1:9")
    with pytest.raises(BrokerError) as caught:
        connections.get_amqp_address(nobody, "/")
    assert "management user" in caught.value.remedy


@pytest.mark.django_db
def test_losing_the_encryption_key_requires_new_credentials() -> None:
    row = make_broker(amqp_urls="amqp://127.0.0.1:9")
    row.sealed = b"under another key"
    with pytest.raises(BrokerError) as caught:
        connections.get_management_user_client(row)
    assert "enter the credentials again" in caught.value.remedy


def register_real_broker(broker: TestBroker, acting: str = "", password: str = "", **fields: str) -> Broker:
    """Register a real broker with its administrator as the monitoring user."""
    row = make_broker(management_url=broker.management, username=broker.username, acting_username=acting, **fields)
    row.sealed = encrypt_secrets(Secrets(password=broker.password, acting_password=password))
    row.save()
    return row
