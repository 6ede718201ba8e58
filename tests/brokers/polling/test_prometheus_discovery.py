"""Tests for Prometheus endpoints that are missing, load-balanced or another broker's."""

import math

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling import claims
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.pacing import last_readings
from brokers.polling.responses import costs
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_directory, load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.simulated.cluster import PLUGINS, SimulatedCluster, simulated_cluster
from tests.support.warren.polls import fetch_and_store

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"
RABBIT = "rabbit@localhost"


def get_ready_counts(row: Broker) -> dict[str, float]:
    """Return the ready count of each queue, with the total under `all`."""
    snapshot, names = load_latest_snapshot(row), load_directory(row).by_slot.get(Kind.QUEUE, {})
    table = snapshot.table(Kind.QUEUE)
    return {names[slot].name: table.value(slot, "ready") for slot in table.slots.tolist()} | {
        "all": snapshot.table(Kind.BROKER).value(0, "ready")
    }


def get_plan_text(row: Broker) -> str:
    return " ".join(costs.decode_costs(PollState.objects.get(broker=row).measures).plan)


def assert_stable_polls(poll: Poll, row: Broker, expected: dict[str, float], polls: int = 4) -> None:
    for _ in range(polls):
        assert poll(row) is PollOutcome.STORED
        assert load_latest_snapshot(row).complete
        assert get_ready_counts(row) == expected


@pytest.mark.parametrize("name", ["yard@localhost", RABBIT])
def test_prometheus_endpoint_of_another_broker_is_ignored(tick: Poll, name: str) -> None:
    with simulated_cluster(RABBIT, name="depot") as other, simulated_cluster(name, name="yard") as cluster:
        other.declare("parcels", ready=6)
        cluster.declare("yard.gates", ready=31)
        cluster.nodes[name].prometheus_port = other.nodes[RABBIT].port
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {"yard.gates": 31, "all": 31})
        assert "the Prometheus endpoint of another broker (node “rabbit@localhost”, cluster “depot”)" in get_plan_text(
            row
        )


def test_another_broker_on_the_same_port_is_detected(tick: Poll) -> None:
    with simulated_cluster(RABBIT, name="depot") as other, simulated_cluster(RABBIT, name="yard") as cluster:
        other.declare("parcels", ready=6)
        cluster.declare("yard.gates", ready=31)
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {"yard.gates": 31, "all": 31}, 1)
        cluster.name, other.name = other.name, cluster.name  # same URL, different broker
        cluster.overview["cluster_name"] = "yard"
        assert tick(row) is PollOutcome.STORED
        assert "another broker" in PollState.objects.get(broker=row).unknown["broker.dead_lettered"]
        assert_stable_polls(tick, row, {"yard.gates": 31, "all": 31})


def test_prometheus_behind_a_load_balancer_is_not_used(tick: Poll) -> None:
    with simulated_cluster(ONE, TWO, THREE) as cluster:
        for number, (name, node) in enumerate(cluster.nodes.items()):
            cluster.declare(f"on-{name}", name, ready=number + 1)
            node.prometheus_port = cluster.nodes[ONE].port
        cluster.turns = [ONE, TWO, THREE]
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {f"on-{ONE}": 1, f"on-{TWO}": 2, f"on-{THREE}": 3, "all": 6})
        assert "It may be a load balancer. Enter each node's own Prometheus URL." in get_plan_text(row)


def test_load_balancer_is_detected_after_it_switches_nodes(tick: Poll) -> None:
    with simulated_cluster(ONE, TWO) as cluster:
        cluster.declare("a", ONE, ready=1)
        cluster.declare("b", TWO, ready=2)
        for node in cluster.nodes.values():
            node.prometheus_port = cluster.nodes[ONE].port
        cluster.turns = [ONE]
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        cluster.turns = [TWO]
        tick(row)
        cluster.turns = [ONE, TWO]
        assert_stable_polls(tick, row, {"a": 1, "b": 2, "all": 3})


def test_node_without_plugin_is_read_from_management_api(tick: Poll) -> None:
    with simulated_cluster(ONE, TWO) as cluster:
        cluster.declare("near", ONE, ready=6)
        cluster.declare("far", TWO, ready=70)
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {"near": 6, "far": 70, "all": 76})
        assert (
            f"is disabled on {TWO}. On every node, run: rabbitmq-plugins enable rabbitmq_prometheus"
            in get_plan_text(row)
        )


def test_queue_list_is_reused_between_fetches(tick: Poll, monkeypatch: pytest.MonkeyPatch) -> None:
    """The list is expensive on a large broker, so it is read less often than queue depth."""
    with simulated_cluster(ONE, TWO) as cluster:
        cluster.declare("near", ONE, ready=6)
        cluster.declare("far", TWO, ready=70)
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {"near": 6, "far": 70, "all": 76}, 1)
        asked = len(cluster.nodes[ONE].asked)
        monkeypatch.setattr(last_readings, "is_metric_group_due", lambda asked_ms, *_: not asked_ms)
        PollState.objects.filter(broker=row).update(next_due_ms=0)
        claimed = claims.claim_poll(row.id, now_ms())
        assert claimed is not None
        assert fetch_and_store(row.id, claimed.token) is PollOutcome.STORED
        assert not [path for path in cluster.nodes[ONE].asked[asked:] if path.startswith("/api/queues")]
        assert get_ready_counts(row) == {"near": 6, "far": 70, "all": 76}


def test_disabling_the_prometheus_plugin_affects_only_one_poll(tick: Poll) -> None:
    with simulated_cluster(ONE, TWO) as cluster:
        near = cluster.declare("near", ONE, ready=6)
        near.published[ONE] = 10
        cluster.declare("far", TWO, ready=70).published[TWO] = 100
        row = make_broker(management_url=cluster.url())
        assert_stable_polls(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "published") == 110
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        assert tick(row) is PollOutcome.STORED
        assert math.isnan(get_ready_counts(row)["all"])
        assert_stable_polls(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        # The total now comes from the management API, so it restarts.
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "published") == 0
        near.published[ONE] += 5
        assert tick(row) is PollOutcome.STORED
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "published") == 5
        cluster.nodes[TWO].plugins = PLUGINS
        PollState.objects.filter(broker=row).update(capabilities_ms=1)  # force a capability check
        assert_stable_polls(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        assert "Prometheus on 2 nodes" in get_plan_text(row)


def test_prometheus_urls_must_be_configured_if_statistics_are_disabled(tick: Poll) -> None:
    with simulated_cluster() as cluster:
        cluster.declare("parcels", ready=6)
        cluster.overview = {"disable_stats": True, "listeners": None}
        disable_statistics(cluster)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert "statistics disabled, so it does not report its Prometheus port. Enter each node's" in get_plan_text(row)
        entered = make_broker(management_url=cluster.url(), prometheus_urls=cluster.url())
        assert_stable_polls(tick, entered, {"parcels": 6, "all": 6}, 2)
        # Prometheus counts all the same: nothing is blamed on the rates mode.
        assert not [
            why for why in PollState.objects.get(broker=entered).unknown.values() if "rates are disabled" in why
        ]
        assert load_latest_snapshot(entered).table(Kind.QUEUE).value(0, "published") == 0


def disable_statistics(cluster: SimulatedCluster) -> None:
    refusal = {"error": "bad_request", "reason": "Stats in management UI are disabled on this node"}
    cluster.refuses = dict.fromkeys(("/api/consumers", "/api/channels"), (400, refusal))


@pytest.mark.parametrize("path", ["/stats", "/rabbit/metrics"])
def test_custom_prometheus_path_is_used(tick: Poll, path: str) -> None:
    with simulated_cluster() as cluster:
        cluster.declare("parcels", ready=6)
        cluster.prometheus_path = path
        entered = cluster.url() + path.removesuffix("/metrics")
        row = make_broker(management_url=cluster.url(), prometheus_urls=entered)
        assert_stable_polls(tick, row, {"parcels": 6, "all": 6}, 2)
        assert "Queue depth is read from Prometheus" in get_plan_text(row)
