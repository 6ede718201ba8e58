"""Prometheus metrics are used only if they come from the management API's cluster, whatever the names are."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path

import msgspec
import pytest
import requests

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.fetching.capability_cache import (
    decode_capabilities,
    describe_prometheus_problems,
)
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.registry.models import Broker
from brokers.registry.services import get_broker_endpoint
from dashboard.demo.local_rabbitmq import reserve_free_ports
from dashboard.install.checks.broker_check import check_brokers
from tests.brokers.polling.conftest import Poll, load_directory, register
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.node import read_node
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.servers.port_forward import port_forward
from tests.support.simulated.cluster import SimulatedCluster, simulated_cluster
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.django_db(transaction=True)
NODE = "rabbit@localhost"
OTHER_BROKER = "another broker with the same name"


def poll_problem(row: Broker, tick: Poll) -> str:
    """Poll, and return why Prometheus wasn't used. The other broker's queue must never appear."""
    assert tick(row) is PollOutcome.STORED, PollState.objects.get(broker=row).error_detail
    assert load_directory(row).get_object_id(Kind.QUEUE, "/", "foreign") is None
    cached = decode_capabilities(PollState.objects.get(broker=row).capabilities)
    problem = describe_prometheus_problems(cached)
    assert problem or cached.prometheus
    return problem


def let_a_minute_pass(row: Broker) -> None:
    state, then = PollState.objects.get(broker=row), now_ms() - 61_000
    cached = msgspec.structs.replace(decode_capabilities(state.capabilities), verified_ms=then, located_ms=then)
    PollState.objects.filter(broker=row).update(capabilities=msgspec.json.encode(cached))


def run_prometheus_checks(row: Broker) -> dict[CheckStatus, str]:
    steps = run_connection_test(get_broker_endpoint(row), total_s=120)
    return {step.verdict: step.detail for step in steps if step.name.startswith("Prometheus")}


@pytest.fixture
def ours() -> Iterator[SimulatedCluster]:
    with simulated_cluster(cluster_id="ours") as cluster:
        cluster.declare("orders")
        yield cluster


def test_discovered_endpoint_of_a_twin_is_rejected_even_if_the_counts_coincide(ours, tick):
    with simulated_cluster(cluster_id="twin") as twin:
        twin.declare("foreign")
        # The overview and the nodes are requested before the counter.
        twin.nodes[NODE].asked += ["/api/overview"] * 3
        ours.nodes[NODE].prometheus_port = twin.nodes[NODE].port
        assert OTHER_BROKER in poll_problem(make_broker(management_url=ours.url()), tick)


def test_endpoint_is_not_used_while_its_verification_keeps_failing(ours, tick):
    with simulated_cluster(cluster_id="twin") as twin:
        twin.declare("foreign")
        ours.nodes[NODE].prometheus_port = twin.nodes[NODE].port
        ours.refuses["/api/auth"] = (504, {})
        row = make_broker(management_url=ours.url())
        assert [tick(row) for _ in range(3)] == [PollOutcome.FAILED] * 3
        assert "504" in poll_problem(row, tick)
        let_a_minute_pass(row)
        assert "504" in poll_problem(row, tick)


def test_doctor_reports_endpoints_that_match_only_by_name(ours):
    ours.refuses |= {"/api/auth": (403, {}), "/api/global-parameters": (403, {})}
    make_broker(management_url=ours.url())
    assert "can't verify" in next(check_brokers()).detail


def test_recreated_broker_keeps_its_metrics(ours, tick):
    row = make_broker(management_url=ours.url())
    assert not poll_problem(row, tick)
    ours.cluster_id = "new"
    assert not poll_problem(row, tick)


def test_verification_is_repeated_after_a_minute_and_when_the_start_time_changes(ours, tick):
    def count_requests() -> int:
        assert not poll_problem(row, tick)
        return sum("attempt" in path for path in ours.nodes[NODE].asked)

    row = make_broker(management_url=ours.url())
    assert (count_requests(), count_requests()) == (3, 3)
    let_a_minute_pass(row)
    assert (count_requests(), count_requests()) == (6, 6)
    ours.nodes[NODE].began -= 600
    assert (count_requests(), count_requests()) == (9, 9)


@pytest.mark.parametrize("cluster_id", ["ours", "twin"])
def test_only_a_verified_cluster_is_scraped_while_the_management_api_is_down(ours, tick, cluster_id):
    row = make_broker(management_url=ours.url())
    assert not poll_problem(row, tick)
    ours.refuses["/api/"], ours.cluster_id = (504, {}), cluster_id
    PollState.objects.filter(broker=row).update(failures=1)
    assert (tick(row) is PollOutcome.STORED) == (cluster_id == "ours")


def test_load_balancer_that_alternates_between_nodes_is_accepted(tick):
    with simulated_cluster("a@localhost", "b@localhost", cluster_id="ours") as cluster:
        # Another node than the one in the overview serves the other requests.
        cluster.overview["node"] = "b@localhost"
        cluster.nodes["b@localhost"].asked.append("/api/overview")
        assert not poll_problem(make_broker(management_url=cluster.url()), tick)


@contextmanager
def run_twins(folder: Path, version: str) -> Iterator[tuple[OwnBroker, TestBroker, TestBroker]]:
    """Run two real brokers with the same node name, cluster name and users."""
    first, second = (OwnBroker(folder / name, 300, version=version, config="cluster_name = shop") for name in "ab")
    try:
        ours = first.start()
        settings = asdict(read_node(first.folder))
        settings |= {name: reserve_free_ports(1)[0] for name in settings if name.endswith("_port")}
        second.folder.mkdir()
        (second.folder / "broker.json").write_text(json.dumps(settings))
        twin = second.start()
        assert (
            len({(one["node"], one["cluster_name"]) for one in (b.api("GET", "overview") for b in (ours, twin))}) == 1
        )
        for broker in (ours, twin):
            for tag in ("monitoring", "policymaker", "management"):
                broker.api("PUT", f"users/{tag}", {"password": ours.password, "tags": tag})
                broker.api("PUT", f"permissions/%2F/{tag}", {"configure": "", "write": "", "read": ""})
        yield first, ours, twin
    finally:
        first.stop()
        second.stop()


@pytest.mark.slow
def test_real_brokers_with_the_same_names_are_never_mixed(broker, tmp_path, tick):
    with run_twins(tmp_path, broker.version) as (node, ours, twin):
        twin.api("PUT", "queues/%2F/foreign", {"durable": True})
        scrape = f"{twin.prometheus}/detailed?family=queue_coarse_metrics"
        wait_until(
            lambda: "foreign" in requests.get(scrape, timeout=scale_timeout(30)).text, 60, "the queue has metrics"
        )
        for tag in ("monitoring", "policymaker"):
            user = replace(ours, username=tag)
            right, wrong = register(user, tag, (ours.prometheus,)), register(user, f"{tag}-2", (twin.prometheus,))
            assert not poll_problem(right, tick)
            assert set(run_prometheus_checks(right)) == {CheckStatus.OK}
            assert OTHER_BROKER in poll_problem(wrong, tick)
            assert OTHER_BROKER in run_prometheus_checks(wrong)[CheckStatus.CRITICAL]
        tenant = register(replace(ours, username="management"), "tenant", (ours.prometheus,))
        assert not poll_problem(tenant, tick)
        assert "can't verify" in run_prometheus_checks(tenant)[CheckStatus.WARNING]

        user = replace(ours, username="monitoring")
        check_urls_that_change(user, twin, tick)

        row = register(user, "restarted")
        assert not poll_problem(row, tick)
        node.stop()
        assert tick(row) is PollOutcome.FAILED
        node.start()
        assert not poll_problem(row, tick)


def check_urls_that_change(ours: TestBroker, twin: TestBroker, tick: Poll) -> None:
    with port_forward(ours.prometheus) as mapped:
        row = register(ours, "entered", (mapped.url.replace("amqp", "http"),))
        assert not poll_problem(row, tick)
        mapped.switch_to(twin.prometheus)
        assert OTHER_BROKER in poll_problem(row, tick)
        mapped.switch_to(ours.prometheus)
        let_a_minute_pass(row)
        assert not poll_problem(row, tick)

    twin.api("DELETE", "queues/%2F/foreign")
    with port_forward(ours.management) as mapped:
        user = replace(ours, management=mapped.url.replace("amqp", "http"))
        entered, discovered = register(user, "moved", (ours.prometheus,)), register(user, "discovered")
        assert (poll_problem(entered, tick), poll_problem(discovered, tick)) == ("", "")
        mapped.switch_to(twin.management)
        let_a_minute_pass(entered)
        let_a_minute_pass(discovered)
        assert OTHER_BROKER in poll_problem(entered, tick)
        assert tick(discovered) is PollOutcome.STORED
        urls = decode_capabilities(PollState.objects.get(broker=discovered).capabilities).prometheus
        assert [f"{url}/metrics" for url in urls.values()] == [twin.prometheus]
