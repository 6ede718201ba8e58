"""Where to go by AMQP, and as whom."""

from __future__ import annotations

import pika
import pytest

from brokers.rabbitmq.amqp.address import Address, listening
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.structs import Listener, Overview
from brokers.registry import connections
from brokers.registry.credentials import Secrets, seal
from brokers.registry.models import Broker
from tests.support.brokers import TestBroker
from tests.support.builders import make_broker

ON_EVERY = "::"


def overview(*listeners: tuple[str, str, str, int], answers: str = "rabbit@one") -> Overview:
    """Return an overview that tells (node, protocol, address, port) of each listener."""
    told = [Listener(node=node, protocol=name, ip_address=ip, port=port) for node, name, ip, port in listeners]
    return Overview(node=answers, listeners=told)


def test_it_goes_to_the_management_host_where_a_node_listens_on_every_interface() -> None:
    told = overview(("rabbit@one", "amqp", ON_EVERY, 5672), ("rabbit@one", "http", ON_EVERY, 15672))
    assert listening(told, Endpoint("http://shop.example"))[0] == "amqp://shop.example:5672"


@pytest.mark.parametrize(
    ("management", "protocols", "scheme"),
    [
        ("http://shop.example", ("amqp", "amqp/ssl"), "amqp"),
        ("https://shop.example", ("amqp", "amqp/ssl"), "amqps"),
        ("http://shop.example", ("amqp/ssl",), "amqps"),
        ("https://shop.example", ("amqp",), "amqp"),
    ],
)
def test_it_uses_tls_where_management_does_or_nothing_else_is_there(
    management: str, protocols: tuple[str, ...], scheme: str
) -> None:
    told = overview(*(("rabbit@one", protocol, ON_EVERY, 5000) for protocol in protocols))
    assert {one.partition(":")[0] for one in listening(told, Endpoint(management))} == {scheme}


def test_it_knows_an_address_of_each_node_of_a_cluster() -> None:
    told = overview(
        ("rabbit@two", "amqp", ON_EVERY, 5672), ("rabbit@one", "amqp", ON_EVERY, 5672), answers="rabbit@one"
    )
    found = listening(told, Endpoint("http://shop.example"))
    assert found == ["amqp://shop.example:5672", "amqp://one:5672", "amqp://two:5672"]
    assert listening(told, Endpoint("http://shop.example"), node="rabbit@two")[0] == "amqp://two:5672"


def test_it_tells_nodes_on_one_machine_apart_by_port() -> None:
    told = overview(("a@localhost", "amqp", ON_EVERY, 5001), ("b@localhost", "amqp", ON_EVERY, 5002), answers="b@x")
    found = listening(told, Endpoint("http://127.0.0.1:15672"), node="b@localhost")
    assert found[0] == "amqp://127.0.0.1:5002"


def test_an_address_shows_no_password() -> None:
    shown = repr(Address("::1", 5672, None, "shop", "hidden", "/", Endpoint("http://[::1]", "shop", "hidden")))
    assert "hidden" not in shown
    assert "[::1]:5672" in shown


@pytest.mark.django_db
def test_it_finds_the_listener_of_a_real_broker_and_signs_in(broker: TestBroker) -> None:
    row = registered(broker)
    address = connections.amqp_address(row, "/")
    assert address.tls is None
    sign_in = pika.PlainCredentials(address.username, address.password)
    parameters = pika.ConnectionParameters(address.host, address.port, address.vhost, sign_in)
    with pika.BlockingConnection(parameters) as connected:
        assert connected.is_open


@pytest.mark.django_db
def test_the_acting_user_signs_in_where_there_is_one(any_broker: TestBroker) -> None:
    name, password = any_broker.make_watcher("/")
    try:
        row = registered(any_broker)
        assert connections.acting_client(row).endpoint.username == any_broker.username
        row = registered(any_broker, name, password)
        address = connections.amqp_address(row, "/")
        assert (address.username, address.password) == (name, password)
        client = connections.acting_client(row)
        assert Management(client.endpoint, client=client).whoami().name == name
        watching = connections.http_clients(row)
        assert Management(watching.endpoint, client=watching.management).whoami().name == any_broker.username
    finally:
        any_broker.delete_user(name)


@pytest.mark.django_db
def test_it_goes_to_the_first_entered_address_that_accepts_connections(any_broker: TestBroker) -> None:
    port = any_broker.amqp.rsplit("/", 1)[0].rpartition(":")[2]
    row = registered(any_broker, amqp_urls=f"amqp://127.0.0.1:9\namqp://127.0.0.1:{port}")
    assert connections.amqp_address(row, "/").port == int(port)


@pytest.mark.django_db
def test_it_says_what_to_do_where_nobody_can_sign_in() -> None:
    nobody = make_broker(username="", amqp_urls="amqp://127.0.0.1:9")
    with pytest.raises(BrokerError) as caught:
        connections.amqp_address(nobody, "/")
    assert "management user" in caught.value.remedy


@pytest.mark.django_db
def test_it_says_what_to_do_where_the_key_is_lost() -> None:
    row = make_broker(amqp_urls="amqp://127.0.0.1:9")
    row.sealed = b"under another key"
    with pytest.raises(BrokerError) as caught:
        connections.acting_client(row)
    assert "enter the credentials again" in caught.value.remedy


def registered(broker: TestBroker, acting: str = "", password: str = "", **fields: str) -> Broker:
    """Return a row for a real broker, watched by its administrator."""
    row = make_broker(management_url=broker.management, username=broker.username, acting_username=acting, **fields)
    row.sealed = seal(Secrets(password=broker.password, acting_password=password))
    row.save()
    return row
