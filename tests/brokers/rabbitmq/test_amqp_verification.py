"""Every AMQP connection must prove that it reaches the broker of the management API."""

import json
import secrets
import socket
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace
from ipaddress import ip_address
from pathlib import Path
from unittest.mock import Mock, patch
from urllib.parse import quote

import pytest

from brokers.cluster.probe import flow
from brokers.cluster.probe.load import processes
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.rabbitmq.amqp import verification
from brokers.rabbitmq.amqp.address import Address, build_address_from_url
from brokers.rabbitmq.amqp.connection import connect, open_unauthenticated_connection
from brokers.rabbitmq.amqp.errors import UnverifiedBrokerError
from brokers.rabbitmq.amqp10.connection import Amqp10Connection
from brokers.rabbitmq.amqp10.session import Session
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import NotFoundError, UnreachableError
from brokers.rabbitmq.http import deadline_sockets
from dashboard.demo.local_rabbitmq import LocalRabbitMQ, is_broker_responding
from tests.support.messages.peeks import build_amqp_address, declare_and_fill
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.servers.port_forward import port_forward
from tests.support.simulated.misbehaving import misbehaving_server, route_by_path
from tests.support.simulated.misbehaving import respond_with as responds
from tests.support.waiting import wait_until

NewUser = Callable[[str, str], str]


@pytest.fixture
def new_user(broker: TestBroker, vhost: str) -> Iterator[NewUser]:
    """Create users with tags and a configure permission. The password is the name."""
    names: list[str] = []

    def create(tags: str, configure: str) -> str:
        names.append(name := f"verify-{secrets.token_hex(5)}")
        broker.api("PUT", f"users/{name}", {"password": name, "tags": tags})
        broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": configure, "write": "", "read": ""})
        return name

    yield create
    for name in names:
        broker.delete_user(name)


def open_each_protocol(broker: TestBroker, address: Address) -> None:
    """Open and use a connection of each AMQP version, and check that no marker queue remains."""
    queues = f"queues/{quote(address.vhost, safe='')}?disable_stats=true"
    with connect(address, "test") as connection:
        connection.channel()
        assert broker.api("GET", queues) == []
    if broker.release >= (4,):
        session = Amqp10Connection(address, 10)
        session.open("test")
        Session(session)
        assert broker.api("GET", queues) == []
        session.close()


@pytest.mark.amqp10
def test_broker_identity_is_verified_without_connection_statistics(broker, vhost, new_user, monkeypatch):
    monkeypatch.setattr(verification._ConnectionFinder, "has_connection_with_nonce", lambda *_: False)
    monitoring = new_user("monitoring", "")
    with port_forward(broker.amqp) as nat:
        for url, user in (
            (broker.amqp, monitoring),
            (broker.amqp, new_user("management", "")),
            (nat.url, new_user("management", r"^warren\.")),
            (nat.url, new_user("", r"^warren\.safety\.")),
        ):
            only_user = Endpoint(broker.management, user, user)
            two_users = Endpoint(broker.management, monitoring, monitoring, acting_username=user, acting_password=user)
            for endpoint in (only_user, two_users) if broker.api("GET", f"users/{user}")["tags"] else (two_users,):
                open_each_protocol(broker, build_address_from_url(endpoint, url, vhost))


@pytest.mark.slow
@pytest.mark.amqp10
def test_broker_behind_nat_is_verified_through_connection_statistics(broker, vhost, new_user):
    user = new_user("management", "")
    with port_forward(broker.amqp) as nat:
        open_each_protocol(broker, build_address_from_url(Endpoint(broker.management, user, user), nat.url, vhost))


@pytest.mark.amqp10
def test_connection_unknown_to_the_management_api_is_refused(broker, vhost, monkeypatch):
    monkeypatch.setattr(verification, "_IMMEDIATE_WAIT_S", 0.05)
    listed: list[dict[str, str]] = []

    def respond_with_listed(talk, request):
        responds(listed)(talk, request)

    routes = {
        "/api/whoami": responds({"name": broker.username, "tags": ["administrator"]}),
        "/api/vhosts": responds([{"name": f"{vhost}-elsewhere"}]),
    }
    with misbehaving_server(route_by_path(routes, respond_with_listed)) as other:
        address = build_address_from_url(Endpoint(other.url, broker.username, broker.password), broker.amqp, vhost)
        for protocol in flow.PROTOCOLS if broker.release >= (4,) else flow.PROTOCOLS[:1]:
            result = flow.run_probe(address, "classic", protocol=protocol)
            assert (result.failed, result.not_set_up) == ("open", True)
            assert "AMQP URL" in result.remedy

        # In another network namespace, an older connection can have the same endpoints.
        connection = open_unauthenticated_connection(address)
        listed.append({"name": verification._predict_connection_name(connection._socket, address)})
        with pytest.raises(UnverifiedBrokerError):
            connection.open("test")
        connection.abort()

        # Callers treat NotFoundError as "deleted", so it needs the management API to agree.
        with pytest.raises(UnverifiedBrokerError, match="is a different broker"):
            connect(replace(address, vhost=f"{vhost}-elsewhere"), "test")
        with pytest.raises(NotFoundError):
            connect(replace(address, vhost=f"{vhost}-nowhere"), "test")


def test_amqp_blocks_the_same_addresses_as_http(monkeypatch):
    monkeypatch.setattr(deadline_sockets, "_CREDENTIALS", frozenset({ip_address("127.0.0.9")}))
    monkeypatch.setattr(socket.socket, "connect", mocked := Mock(side_effect=ConnectionRefusedError))
    for host, attempts in (("127.0.0.9", 0), ("[::ffff:127.0.0.9]", 0), ("127.0.0.8", 2)):
        address = build_address_from_url(Endpoint("http://127.0.0.1", "user", "password"), f"amqp://{host}", "/")
        with pytest.raises(UnreachableError):
            connect(address, "test")
        with pytest.raises(UnreachableError):
            Amqp10Connection(address, 1)
        assert mocked.call_count == attempts


@pytest.fixture
def twins(tmp_path: Path) -> Iterator[list[TestBroker]]:
    """Two brokers with the same cluster name, node name and credentials. The second has statistics disabled."""
    nodes, started = [LocalRabbitMQ(tmp_path / name) for name in "ab"], []
    try:
        for node, extra in zip(nodes, ("", "management_agent.disable_metrics_collector = true\n"), strict=True):
            local = replace(node.prepare(), node="twin@localhost", password="twin")
            (node.folder / "broker.json").write_text(json.dumps(asdict(local)))
            started.append(local := node.prepare())
            with (node.folder / "rabbitmq.conf").open("a") as configuration:
                configuration.write(f"cluster_name = twin\n{extra}")
            node.start(local)
        wait_until(lambda: all(map(is_broker_responding, started)), 120, "both brokers to start")
        yield [TestBroker("", one.amqp, one.management, "", one.username, one.password) for one in started]
    finally:
        for node in nodes:
            node.stop(0.0)


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_port_forwarded_to_the_wrong_broker_is_detected(twins, monkeypatch, clock):
    for twin in twins:
        with connect(build_amqp_address(twin, "/"), "test") as connection:
            declare_and_fill(connection, "orders", [b"1", b"2", b"3"])
    other, right = twins
    with port_forward(right.amqp) as mapping:
        endpoint = Endpoint(right.management, right.username, right.password, amqp_urls=(mapping.url,))
        address = build_address_from_url(endpoint, mapping.url, "/")
        with connect(address, "test") as connection:
            assert connection.channel().purge(b"orders") == 3

        # Without statistics and without a marker queue, nothing proves a translated connection.
        user, password = right.make_monitoring_user("/")
        with pytest.raises(UnverifiedBrokerError) as refused, patch.object(clock, "sleep", wraps=clock.sleep) as sleep:
            connect(
                build_address_from_url(Endpoint(right.management, user, password), mapping.url, "/"), "test", timeout=4
            )
        assert "configure permission" in refused.value.remedy
        assert sum(call.args[0] for call in sleep.call_args_list) < 1, "It waited for statistics."

        mapping.target = other.amqp
        monkeypatch.setattr(verification, "_IMMEDIATE_WAIT_S", 0.7)
        # The right broker has a connection of the same user meanwhile.
        with right.connect():
            with pytest.raises(UnverifiedBrokerError), connect(address, "test") as connection:
                connection.channel().purge(b"orders")
            with pytest.raises(UnverifiedBrokerError):
                next(processes.generate_load(endpoint, mapping.url, LoadTestSettings()))
            step = next(step for step in run_connection_test(endpoint) if step.name == "AMQP")
    assert step.verdict is not CheckStatus.OK
    assert "different broker" in step.detail
    with connect(build_amqp_address(other, "/"), "test") as connection:
        assert connection.channel().fetch_queue_counts(b"orders") == (3, 0)


@pytest.mark.timeout(240)
def test_another_node_of_the_same_cluster_is_accepted(local_cluster: LocalCluster):
    cluster = local_cluster.start(2)
    wait_until(lambda: is_broker_responding(local_cluster.nodes[1]), 60, "the second node to listen")
    second = cluster.nodes[1]["amqp"]
    user, password = cluster.make_monitoring_user("/")
    open_each_protocol(cluster, build_address_from_url(Endpoint(cluster.management, user, password), second, "/"))
    with port_forward(second) as balancer:
        address = build_address_from_url(build_amqp_address(cluster, "/").endpoint, balancer.url, "/")
        assert [flow.run_probe(address, "quorum").detail for _ in range(2)] == [""] * 2
        atoms = int(local_cluster.ctl("eval", "erlang:system_info(atom_count)."))
        assert [flow.run_probe(address, "quorum").detail for _ in range(20)] == [""] * 20
    # The CLI's own node name is an atom too.
    assert int(local_cluster.ctl("eval", "erlang:system_info(atom_count).")) - atoms < 10
