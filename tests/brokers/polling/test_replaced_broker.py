"""Tests for a different broker responding, at an edited URL or at the same one."""

import time
from collections.abc import Callable
from dataclasses import replace

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.outcome import PollOutcome
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import load_broker_settings
from tests.brokers.polling.conftest import Poll, get_gone_ms, load_directory, load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.simulated.cluster import SimulatedCluster, SimulatedNode, simulated_cluster

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
NODE = "rabbit@localhost"
Answer = Callable[[SimulatedNode, str], tuple[int, str, bytes]]


def publish(cluster: SimulatedCluster, number: int) -> None:
    cluster.queues["/", "orders"].published[NODE] += number


def poll_published_totals(row: Broker, poll: Poll) -> tuple[float, float]:
    """Poll until counters were read, and return the sums of the vhost and of the broker."""
    for _ in range(4):
        assert poll(row) is PollOutcome.STORED
        slot = load_directory(row).get_object_id(Kind.VHOST, "", "/")
        assert slot is not None
        found = (
            load_latest_snapshot(row).table(Kind.VHOST).value(slot, "published"),
            load_latest_snapshot(row).table(Kind.BROKER).value(0, "published"),
        )
        if found[0] >= 0:
            break
    return found


@pytest.mark.parametrize("older_s", [90_000, -3_600])
def test_changing_the_broker_url_does_not_inflate_totals(tick: Poll, older_s: int) -> None:
    with simulated_cluster(NODE) as here, simulated_cluster(NODE) as there:
        for cluster in (here, there):
            cluster.declare("orders")
        there.nodes[NODE].began -= older_s
        publish(here, 200)
        publish(there, 1_000_000)
        row = make_broker(management_url=here.url())
        assert poll_published_totals(row, tick) == (200, 200)
        services.edit_broker(row.pk, replace(load_broker_settings(row), management_url=there.url()))
        row.refresh_from_db()
        assert poll_published_totals(row, tick) == (0, 0)
        publish(there, 30)
        assert poll_published_totals(row, tick) == (30, 30)


def route_management_to(other: SimulatedCluster, one: SimulatedCluster) -> Answer:
    """Return a handler that routes management API requests for `one` to the cluster `other`."""
    own = one.build_response

    def answer(node: SimulatedNode, target: str) -> tuple[int, str, bytes]:
        return (
            other.build_response(next(iter(other.nodes.values())), target) if "/api/" in target else own(node, target)
        )

    return answer


def test_data_from_two_clusters_is_never_mixed(tick: Poll, read: Poll, monkeypatch: pytest.MonkeyPatch) -> None:
    with simulated_cluster("rabbit@here") as here, simulated_cluster("rabbit@there") as there:
        here.declare("orders")
        there.declare("mails")
        row = make_broker(management_url=here.url())
        assert (tick(row), read(row)) == (PollOutcome.STORED, PollOutcome.STORED)

        with monkeypatch.context() as balancer:
            balancer.setattr(here, "build_response", route_management_to(there, here))
            assert (tick(row), read(row)) == (PollOutcome.FAILED, PollOutcome.FAILED)
            state = PollState.objects.get(broker=row)
            assert "rabbit@there instead of rabbit@here" in state.error_detail
            assert state.error_detail == state.definitions_error

        assert (tick(row), read(row)) == (PollOutcome.STORED, PollOutcome.STORED)
        names = {known.name for known in load_directory(row).by_slot[Kind.QUEUE].values()}
        assert names == {"orders"}


def test_replacement_cluster_is_accepted_after_several_polls(tick: Poll, monkeypatch: pytest.MonkeyPatch) -> None:
    with simulated_cluster("rabbit@here") as here, simulated_cluster("rabbit@there") as there:
        there.declare("mails")
        row = make_broker(management_url=here.url())
        assert tick(row) is PollOutcome.STORED
        monkeypatch.setattr(here, "build_response", route_management_to(there, here))
        assert tick(row) is PollOutcome.FAILED
        PollState.objects.filter(broker=row).update(failures=12)
        assert (tick(row), tick(row)) == (PollOutcome.STORED, PollOutcome.STORED)


@pytest.mark.slow
@pytest.mark.parametrize("seen_down", [True, False])
def test_node_that_lost_its_disk_is_a_different_cluster(
    tick: Poll, read: Poll, monkeypatch: pytest.MonkeyPatch, seen_down: bool
) -> None:
    names = [f"r{number}@localhost" for number in range(3)]
    with simulated_cluster(*names) as cluster, simulated_cluster(names[2]) as lost:
        cluster.declare("orders")
        row = make_broker(management_url=cluster.url())
        assert (tick(row), read(row)) == (PollOutcome.STORED, PollOutcome.STORED)
        cluster.stop(names[2])
        if seen_down:
            assert tick(row) is PollOutcome.STORED
        else:
            PollState.objects.filter(broker=row).update(last_ok_ms=now_ms() - 30_000)
            lost.nodes[names[2]].began = time.monotonic()

        for turn in range(10):
            with monkeypatch.context() as balancer:
                balancer.setattr(cluster, "build_response", route_management_to(lost, cluster))
                assert (tick(row), read(row)) == (PollOutcome.FAILED, PollOutcome.FAILED)
            assert {tick(row), read(row)} == {PollOutcome.FAILED if turn else PollOutcome.STORED}
        assert "r2@localhost instead of r0@localhost, r1@localhost." in PollState.objects.get(broker=row).error_detail
        assert not BrokerEvent.objects.filter(kind__in=["node_left", "node_joined"]).exists()
        assert get_gone_ms(row, Kind.QUEUE, "/", "orders") is None

        assert [tick(row) for _ in range(12)][-1] is PollOutcome.STORED


def test_removing_nodes_is_not_a_different_cluster(tick: Poll) -> None:
    with simulated_cluster(NODE, "b@localhost", "c@localhost") as cluster:
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        for name in ("b@localhost", "c@localhost"):
            cluster.stop(name)
            del cluster.nodes[name]
        assert tick(row) is PollOutcome.STORED
