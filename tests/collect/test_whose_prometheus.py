"""Figures are this broker's own: Prometheus endpoints that are another's, nobody's or everybody's are not believed."""

from __future__ import annotations

import math

import pytest

from brokers.collect import claims, poll
from brokers.collect.answers import costs
from brokers.collect.models import PollState
from brokers.collect.outcome import PollOutcome
from brokers.collect.pacing import last_readings
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, directory, newest
from tests.support.builders import make_broker
from tests.support.played_cluster import PLUGINS, PlayedCluster, played

pytestmark = pytest.mark.django_db(transaction=True)
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"
RABBIT = "rabbit@localhost"


def ready(row: Broker) -> dict[str, float]:
    """Return what is ready by queue, and in all."""
    frame, names = newest(row), directory(row).by_slot.get(Kind.QUEUE, {})
    table = frame.table(Kind.QUEUE)
    return {names[slot].name: table.value(slot, "ready") for slot in table.slots.tolist()} | {
        "all": frame.table(Kind.BROKER).value(0, "ready")
    }


def said(row: Broker) -> str:
    return " ".join(costs.decode(PollState.objects.get(broker=row).measures).plan)


def steady(tick: Tick, row: Broker, expected: dict[str, float], ticks: int = 4) -> None:
    for _ in range(ticks):
        assert tick(row) is PollOutcome.STORED
        assert newest(row).complete
        assert ready(row) == expected


@pytest.mark.parametrize("name", ["yard@localhost", RABBIT])
def test_it_takes_no_figures_from_another_brokers_prometheus(tick: Tick, name: str) -> None:
    with played(RABBIT, name="depot") as other, played(name, name="yard") as cluster:
        other.declare("parcels", ready=6)
        cluster.declare("yard.gates", ready=31)
        cluster.nodes[name].prometheus_port = other.nodes[RABBIT].port
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {"yard.gates": 31, "all": 31})
        assert "the Prometheus endpoint of another broker (node “rabbit@localhost”, cluster “depot”)" in said(row)


def test_it_notices_when_another_broker_takes_the_port(tick: Tick) -> None:
    """It restarts, and a neighbour has its port now."""
    with played(RABBIT, name="depot") as other, played(RABBIT, name="yard") as cluster:
        other.declare("parcels", ready=6)
        cluster.declare("yard.gates", ready=31)
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {"yard.gates": 31, "all": 31}, 1)
        cluster.name, other.name = other.name, cluster.name  # the address is the same, and the answers are another's
        cluster.overview["cluster_name"] = "yard"
        assert tick(row) is PollOutcome.FAILED
        assert "another broker" in PollState.objects.get(broker=row).error_sentence
        steady(tick, row, {"yard.gates": 31, "all": 31})


def test_it_asks_the_management_api_where_a_balancer_leads_to_nodes_by_turns(tick: Tick) -> None:
    with played(ONE, TWO, THREE) as cluster:
        for number, (name, node) in enumerate(cluster.nodes.items()):
            cluster.declare(f"on-{name}", name, ready=number + 1)
            node.prometheus_port = cluster.nodes[ONE].port
        cluster.turns = [ONE, TWO, THREE]
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {f"on-{ONE}": 1, f"on-{TWO}": 2, f"on-{THREE}": 3, "all": 6})
        assert "It may be a load balancer. Enter each node's own Prometheus URL." in said(row)


def test_it_finds_out_about_a_balancer_that_changes_its_mind_later(tick: Tick) -> None:
    with played(ONE, TWO) as cluster:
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
        steady(tick, row, {"a": 1, "b": 2, "all": 3})


def test_it_reads_what_a_node_without_the_plugin_leads_from_the_management_api(tick: Tick) -> None:
    with played(ONE, TWO) as cluster:
        cluster.declare("near", ONE, ready=6)
        cluster.declare("far", TWO, ready=70)
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {"near": 6, "far": 70, "all": 76})
        assert f"is disabled on {TWO}. To enable it, run: rabbitmq-plugins enable rabbitmq_prometheus" in said(row)


def test_what_the_list_told_holds_until_it_is_read_again(tick: Tick, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is dear for a large broker, and read seldomer than depth."""
    with played(ONE, TWO) as cluster:
        cluster.declare("near", ONE, ready=6)
        cluster.declare("far", TWO, ready=70)
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {"near": 6, "far": 70, "all": 76}, 1)
        asked = len(cluster.nodes[ONE].asked)
        monkeypatch.setattr(last_readings, "due", lambda asked_ms, *_: not asked_ms)
        PollState.objects.filter(broker=row).update(next_due_ms=0)
        claimed = claims.claim(row.id, poll.now_ms())
        assert claimed is not None
        assert poll.guarded(row.id, claimed.token) is PollOutcome.STORED
        assert not [path for path in cluster.nodes[ONE].asked[asked:] if path.startswith("/api/queues")]
        assert ready(row) == {"near": 6, "far": 70, "all": 76}


def test_a_plugin_that_is_switched_off_and_on_again_costs_one_poll(tick: Tick) -> None:
    with played(ONE, TWO) as cluster:
        cluster.declare("near", ONE, ready=6).published[ONE] = 10
        cluster.declare("far", TWO, ready=70).published[TWO] = 100
        row = make_broker(management_url=cluster.url())
        steady(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        published = newest(row).table(Kind.BROKER).value(0, "published")
        assert published == 110
        cluster.nodes[TWO].plugins = PLUGINS[:1]
        assert tick(row) is PollOutcome.STORED
        assert math.isnan(ready(row)["all"])
        steady(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        assert newest(row).table(Kind.BROKER).value(0, "published") == published
        cluster.nodes[TWO].plugins = PLUGINS
        PollState.objects.filter(broker=row).update(capabilities_ms=1)  # its turn to be looked at comes
        steady(tick, row, {"near": 6, "far": 70, "all": 76}, 2)
        assert "Prometheus on 2 nodes" in said(row)


def test_it_says_that_a_broker_without_statistics_does_not_name_its_prometheus(tick: Tick) -> None:
    with played() as cluster:
        cluster.declare("parcels", ready=6)
        cluster.overview = {"disable_stats": True, "listeners": None}
        without_statistics(cluster)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert "statistics disabled, so it does not report its Prometheus port. Enter each node's" in said(row)
        entered = make_broker(management_url=cluster.url(), prometheus_urls=cluster.url())
        steady(tick, entered, {"parcels": 6, "all": 6}, 2)
        # Prometheus counts all the same: nothing is blamed on the rates mode.
        assert not [
            why for why in PollState.objects.get(broker=entered).unknown.values() if "rates are disabled" in why
        ]
        assert newest(entered).table(Kind.QUEUE).value(0, "published") == 0


def without_statistics(cluster: PlayedCluster) -> None:
    refusal = {"error": "bad_request", "reason": "Stats in management UI are disabled on this node"}
    cluster.refuses = dict.fromkeys(("/api/consumers", "/api/channels"), (400, refusal))


@pytest.mark.parametrize("path", ["/stats", "/rabbit/metrics"])
def test_it_asks_at_the_path_that_a_person_entered(tick: Tick, path: str) -> None:
    with played() as cluster:
        cluster.declare("parcels", ready=6)
        cluster.prometheus_path = path
        entered = cluster.url() + path.removesuffix("/metrics")
        row = make_broker(management_url=cluster.url(), prometheus_urls=entered)
        steady(tick, row, {"parcels": 6, "all": 6}, 2)
        assert "Queue depth is read from Prometheus" in said(row)
