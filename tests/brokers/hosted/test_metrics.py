"""Warren finds the Prometheus endpoints that Amazon MQ and CloudAMQP document."""

from dataclasses import replace
from pathlib import Path

import pytest

from brokers.polling.fetching.capability_cache import (
    CachedCapabilities,
    decode_capabilities,
    describe_prometheus_problems,
)
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.structs import Listener, Overview
from brokers.rabbitmq.node_addresses import get_prometheus_urls
from brokers.rabbitmq.prometheus.hosted_metrics import create_prometheus_client
from brokers.registry.services import add_broker
from brokers.registry.settings import BrokerInput
from tests.brokers.hosted.provider_proxy import run_provider_proxy
from tests.brokers.polling.conftest import Poll, load_latest_snapshot, tick
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import ProductionBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.simulated.misbehaving import misbehaving_server, respond_with

__all__ = ["tick"]
AMAZON, CLOUDAMQP = "b-1.mq.test-1.on.aws", "warren-test.rmq.cloudamqp.com"


def poll_new_broker(tick: Poll, name: str, **settings: object) -> CachedCapabilities:
    broker = add_broker(BrokerInput(name=name, **settings))
    assert tick(broker) is PollOutcome.STORED
    assert load_latest_snapshot(broker).complete
    return decode_capabilities(PollState.objects.get(broker=broker).capabilities)


def check_prometheus(**settings: str) -> list[CheckStatus]:
    steps = run_connection_test(Endpoint(**settings), total_s=60)
    return [step.verdict for step in steps if step.name.startswith("Prometheus")]


@all_cases(
    ("host", "url", "is_sent"),
    [
        (AMAZON, f"https://{AMAZON}:16003/metrics", True),
        (AMAZON, f"http://{AMAZON}:16001/metrics", False),
        (AMAZON, f"https://{AMAZON}:15691/metrics", False),
        (AMAZON, "https://b-2.mq.test-1.on.aws:16001/metrics", False),
        (CLOUDAMQP, "https://warren-test-02.rmq.cloudamqp.com/metrics", True),
        (CLOUDAMQP, "https://other-02.rmq.cloudamqp.com/metrics", False),
        (CLOUDAMQP, f"https://{CLOUDAMQP}.example.org/metrics", False),
        ("rabbit.example.org", "https://rabbit.example.org/metrics", False),
    ],
)
def test_only_the_brokers_own_endpoints_get_credentials(host: str, url: str, is_sent: bool) -> None:
    with create_prometheus_client(Endpoint(f"https://{host}", "warren", "secret", verify=False)) as client:
        assert client.sends_credentials_to(url) is is_sent


def test_another_server_receives_neither_password_nor_token() -> None:
    endpoint = Endpoint(f"https://{AMAZON}", "warren", "secret", verify=False)
    with misbehaving_server(respond_with("x 1\n")) as served:
        for user in (endpoint, replace(endpoint, token="secret")):
            with create_prometheus_client(user) as client:
                client.get(f"{served.url}/metrics")
    assert ["authorization" in request.head.lower() for request in served.requests] == [False, False]


def test_urls_follow_the_node_names_and_the_version() -> None:
    names = ("rabbit@warren-test-01", "rabbit@warren-test-02", "rabbit@other-03")
    listeners = [Listener(node=name, protocol="http/prometheus", port=15692) for name in names]
    overview = Overview(listeners=listeners, rabbitmq_version="3.13.7")
    assert [urls[0] for urls in get_prometheus_urls(overview, Endpoint(f"https://{CLOUDAMQP}")).values()] == [
        "https://warren-test-01.rmq.cloudamqp.com",
        "https://warren-test-02.rmq.cloudamqp.com",
        "http://other-03:15692",
    ]
    assert get_prometheus_urls(overview, Endpoint(f"https://{AMAZON}")) == {}


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_cloudamqp_is_scraped_on_port_443(production_broker: ProductionBroker, tick: Poll, tmp_path: Path) -> None:
    with run_provider_proxy(tmp_path, {(CLOUDAMQP, 443): production_broker}) as proxy:
        settings = production_broker.warren_settings | {
            "management_url": f"https://{CLOUDAMQP}",
            "ca_pem": proxy.ca_pem,
        }
        assert list(poll_new_broker(tick, "shop", **settings).prometheus.values()) == [f"https://{CLOUDAMQP}"]
        assert check_prometheus(**settings) == [CheckStatus.OK]
        refused = poll_new_broker(tick, "refused", prometheus_username="nobody", prometheus_password="x", **settings)
        assert "denied access to its Prometheus endpoint for user “nobody”" in describe_prometheus_problems(refused)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_closed_amazon_port_is_only_a_warning(production_broker: ProductionBroker, tick: Poll, tmp_path: Path) -> None:
    with run_provider_proxy(tmp_path, {(AMAZON, 443): production_broker}) as proxy:
        settings = production_broker.warren_settings | {"management_url": f"https://{AMAZON}", "ca_pem": proxy.ca_pem}
        assert describe_prometheus_problems(poll_new_broker(tick, "shop", cadence_s=60, **settings))
        assert check_prometheus(**settings) == [CheckStatus.WARNING, CheckStatus.IDLE]


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.django_db(transaction=True)
def test_amazon_nodes_are_scraped_only_at_the_recommended_interval(
    tick: Poll, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    cluster = LocalCluster(tmp_path / "cluster", VERSIONS[-1])
    request.addfinalizer(cluster.stop)
    username, password = cluster.start(config="cluster_name = hosted").make_monitoring_user("/")
    ports = dict(zip((16002, 16003, 16001), cluster.nodes, strict=True))
    routes = {(AMAZON, port): node for port, node in {443: cluster.nodes[0], **ports}.items()}
    with run_provider_proxy(tmp_path, routes) as proxy:
        settings = {
            "management_url": f"https://{AMAZON}",
            "username": username,
            "password": password,
            "ca_pem": proxy.ca_pem,
        }
        default = poll_new_broker(tick, "default", **settings)
        assert (proxy.scraped, describe_prometheus_problems(default)) == (set(), "")
        assert "60 seconds" in default.prometheus_missing

        assert check_prometheus(**settings) == [CheckStatus.OK] * 3 + [CheckStatus.IDLE]
        urls = {node.node: f"https://{AMAZON}:{port}" for port, node in ports.items()}
        assert poll_new_broker(tick, "every minute", cadence_s=60, **settings).prometheus == urls
        assert proxy.scraped == {node.prometheus for node in cluster.nodes}
        assert poll_new_broker(tick, "entered", prometheus_urls=tuple(urls.values()), **settings).prometheus == urls
