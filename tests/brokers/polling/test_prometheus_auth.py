"""Tests for Prometheus endpoints with basic auth, a private CA and per-node URLs."""

from base64 import b64encode
from contextlib import ExitStack
from pathlib import Path

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling import poll
from brokers.polling.models import PollState
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from dashboard.cluster.actions.connection_test import run_connection_test_with_deadline
from tests.brokers.polling.conftest import Poll, load_latest_snapshot
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.servers.certificates import CertificatePair, make_certificate, make_server_context
from tests.support.servers.prometheus_proxy import PrometheusProxy, run_prometheus_proxy
from tests.support.waiting import wait_until

pytest_plugins = ["tests.support.rabbitmq.local_cluster"]
# Some tests start their own nodes.
pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True), pytest.mark.timeout(420)]

USER, PASSWORD = "scraper", "s3cret of the proxy"


@pytest.fixture
def authority() -> CertificatePair:
    return make_certificate("authority of the proxies", authority=True)


def add_broker(broker: TestBroker, addresses: list[str], **more: str) -> Broker:
    return services.add_broker(
        BrokerInput(
            name="shop",
            management_url=broker.management,
            username=broker.username,
            password=broker.password,
            prometheus_urls=tuple(addresses),
            **{"prometheus_username": USER, "prometheus_password": PASSWORD, **more},  # type: ignore[arg-type]
        )
    )


@pytest.fixture
def guarded(any_broker: TestBroker, authority: CertificatePair, tmp_path: Path) -> PrometheusProxy:
    tls = make_server_context(tmp_path, make_certificate("proxy", "127.0.0.1", signed_by=authority))
    with run_prometheus_proxy(any_broker.prometheus, user=USER, password=PASSWORD, tls=tls) as proxy:
        yield proxy  # type: ignore[misc]


def test_poll_uses_prometheus_tls_and_credentials(
    any_broker: TestBroker, guarded: PrometheusProxy, authority: CertificatePair, tick: Poll
) -> None:
    row = add_broker(any_broker, [guarded.url], prometheus_ca_pem=authority.cert_pem)
    assert tick(row) is poll.PollOutcome.STORED
    assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "received_confirm") >= 0
    sent = {headers.get("Authorization") for headers in guarded.headers_seen}
    assert sent == {f"Basic {b64encode(f'{USER}:{PASSWORD}'.encode()).decode()}"}
    steps = list(run_connection_test(services.get_broker_endpoint(row)))
    assert [step.verdict for step in steps if step.name.startswith("Prometheus")] == [CheckStatus.OK]


def test_connection_check_uses_entered_prometheus_credentials(
    any_broker: TestBroker, guarded: PrometheusProxy, authority: CertificatePair
) -> None:
    entered = BrokerInput(
        name="shop",
        management_url=any_broker.management,
        prometheus_urls=(guarded.url,),
        username=any_broker.username,
        password=any_broker.password,
        prometheus_username=USER,
        prometheus_password=PASSWORD,
        prometheus_ca_pem=authority.cert_pem,
    )
    steps = [step for step in run_connection_test_with_deadline(entered) if step.name.startswith("Prometheus")]
    assert [step.state for step in steps] == ["ok"]


def test_rejected_credentials_are_reported_and_polling_continues(
    any_broker: TestBroker, guarded: PrometheusProxy, authority: CertificatePair, tick: Poll
) -> None:
    row = add_broker(any_broker, [guarded.url], prometheus_ca_pem=authority.cert_pem, prometheus_password="wrong one")
    assert tick(row) is poll.PollOutcome.STORED
    reason = PollState.objects.get(broker=row).unknown["broker.received_confirm"]
    assert "“scraper” with the saved password" in reason
    assert "wrong one" not in reason
    # The management API's credentials were not sent to Prometheus.
    own = b64encode(f"{any_broker.username}:{any_broker.password}".encode()).decode()
    assert not any(own in str(headers) for headers in guarded.headers_seen)
    steps = [
        step for step in run_connection_test(services.get_broker_endpoint(row)) if step.name.startswith("Prometheus")
    ]
    assert [step.verdict for step in steps] != [CheckStatus.OK]
    assert "broker settings" in " ".join(step.remedy for step in steps)


def test_prometheus_certificate_is_verified(any_broker: TestBroker, guarded: PrometheusProxy, tick: Poll) -> None:
    row = add_broker(any_broker, [guarded.url])
    assert tick(row) is poll.PollOutcome.STORED
    assert "certificate" in PollState.objects.get(broker=row).unknown["broker.received_confirm"]
    assert not guarded.headers_seen  # nothing was sent to an untrusted server


def test_each_node_can_have_its_own_url(
    local_cluster: LocalCluster, authority: CertificatePair, tmp_path: Path, tick: Poll
) -> None:
    broker = local_cluster.start(3)
    with ExitStack() as stack:
        tls = make_server_context(tmp_path, make_certificate("proxy", "127.0.0.1", signed_by=authority))
        proxies = [
            stack.enter_context(run_prometheus_proxy(node.prometheus, user=USER, password=PASSWORD, tls=tls))
            for node in local_cluster.nodes
        ]
        row = add_broker(broker, [proxy.url for proxy in proxies], prometheus_ca_pem=authority.cert_pem)

        def has_every_node() -> bool:
            # On a busy machine, a node's identity request or metrics request can time out.
            PollState.objects.filter(broker=row).update(capabilities_ms=0)
            assert tick(row) is poll.PollOutcome.STORED
            snapshot = load_latest_snapshot(row)
            return snapshot.complete and snapshot.table(Kind.NODE).column("received").tolist() == [0, 0, 0]

        wait_until(has_every_node, 60, "a complete poll with each node's counters")
        for proxy in proxies:
            assert any("queue_coarse_metrics" in path for path in proxy.asked)
