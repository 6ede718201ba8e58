"""What a stopped or drained node of a three-node cluster notifies."""

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.models import BrokerEvent, PollState
from brokers.registry.details import NodeDetail, QueueDetail
from tests.problems.cluster import Cluster, create_teams
from tests.support.builders import SnapshotObject, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


class ThreeNodes(Cluster):
    """The nodes `a`, `b` and `c`, and one quorum queue."""

    down = ""
    members = "abc"
    stopped_replicas = ""
    # The queues are listed by this node, on the other side of a partition.
    minority = ""
    # Of node `a`.
    drained_ms = None

    def build_objects(self, step):
        details = {"a": NodeDetail(drained_ms=self.drained_ms), "b": NodeDetail(), "c": NodeDetail()}
        nodes = [SnapshotObject("", name, {"running": float(name not in self.down)}, details[name]) for name in "abc"]
        online = tuple(name for name in self.members if name not in self.down + self.stopped_replicas)
        detail = QueueDetail(type="quorum", members=tuple(self.members), online=online)
        if self.minority:
            detail = QueueDetail(type="quorum", members=detail.members, online=(self.minority,), state="minority")
        queue = snapshot_queue("/", "orders", detail=detail, ready=0, unacked=0, consumers=1)
        return super().build_objects(step) | {Kind.NODE: nodes, Kind.QUEUE: [queue]}

    def notify(self, minutes):
        return self.run_for_titles(60 * minutes, step=60).get("ops", [])


@pytest.fixture
def cluster(clock):
    create_teams()
    cluster = ThreeNodes(clock)
    cluster.poll(1)
    cluster.poll(3600)
    return cluster


def test_crash_is_a_warning_until_the_cluster_loses_quorum(cluster):
    cluster.down = "a"
    assert cluster.notify(2) == ["Warning: Node down (a on shop)"]
    cluster.down = "ab"
    sent = cluster.run(120)["ops"]
    assert {one.severity for one in sent} == {"critical"}
    assert "The cluster has lost quorum: 1 of 3 nodes is running. 1 queue" in sent[0].lines[0]
    cluster.down = "a"
    assert cluster.notify(5) == ["Resolved: Node down (b on shop)"]
    cluster.down = ""
    assert cluster.notify(3) == ["Resolved: Node down (a on shop)"]


@pytest.mark.parametrize(("down", "title"), [("a", "Node down (a on shop)"), ("", "Queues without redundancy (shop)")])
def test_drained_node_is_planned_for_15_minutes(cluster, down, title):
    cluster.down = down
    cluster.drained_ms = cluster.clock.now_ms
    assert cluster.notify(14) == []
    assert cluster.notify(4) == [f"Warning: {title}"]
    cluster.down = "a"
    assert not [one for one in cluster.notify(3) if one.startswith("Resolved")]


def test_outdated_replicas_do_not_turn_a_rolling_restart_into_an_outage(cluster):
    cluster.down = "b"
    cluster.poll(10)
    # On a large broker, the queues are listed again only minutes after the node's return.
    cluster.down = ""
    cluster.stopped_replicas = "b"
    BrokerEvent.objects.create(broker=cluster.broker, kind="node_up", node="b", at_ms=cluster.clock.now_ms)
    cluster.poll(10)
    cluster.down = "a"
    cluster.drained_ms = cluster.clock.now_ms
    assert cluster.notify(3) == []


def test_queue_list_from_the_minority_reveals_a_partition_and_takes_no_queue_down(cluster):
    cluster.down = cluster.minority = "c"
    assert cluster.notify(3) == ["Critical: Node cut off (c on shop)"]
    assert [one.title for one in cluster.problems.active] == ["Node cut off"]
    cluster.minority = ""
    assert cluster.notify(2) == []
    cluster.down = ""
    assert cluster.notify(3) == ["Resolved: Node cut off (c on shop)"]


def test_partition_is_recognized_soon_after_a_restart(cluster):
    BrokerEvent.objects.create(broker=cluster.broker, kind="node_restarted", node="a", at_ms=cluster.clock.now_ms)
    cluster.poll(300)
    PollState.objects.update_or_create({"definitions_ms": cluster.clock.now_ms}, broker=cluster.broker)
    cluster.down = cluster.minority = "c"
    assert cluster.notify(3) == ["Critical: Node cut off (c on shop)"]


def test_queue_list_from_before_two_nodes_returned_is_no_partition(cluster):
    PollState.objects.update_or_create({"definitions_ms": cluster.clock.now_ms}, broker=cluster.broker)
    for node in "ab":
        BrokerEvent.objects.create(broker=cluster.broker, kind="node_up", node=node, at_ms=cluster.clock.now_ms)
    cluster.down = cluster.minority = "c"
    cluster.poll(10)
    cluster.minority = ""
    assert cluster.notify(3) == ["Warning: Node down (c on shop)"]


def test_partition_pages_once_while_the_load_balancer_stays_with_the_majority(cluster):
    cluster.down = cluster.minority = "c"
    assert cluster.notify(3) == ["Critical: Node cut off (c on shop)"]
    cluster.minority = ""
    assert cluster.notify(9) == []
    cluster.minority = "c"
    assert cluster.notify(3) == []


def test_drain_does_not_excuse_a_queue_that_is_down(cluster):
    cluster.down = cluster.members = "a"
    cluster.drained_ms = cluster.clock.now_ms
    assert cluster.notify(2) == ["Critical: Node down (a on shop)"]
    # The queue is declared again on other nodes, but the node is still down.
    cluster.members = "b"
    cluster.drained_ms = None
    assert cluster.notify(5) == []
    cluster.down = ""
    assert cluster.notify(3) == ["Resolved: Node down (a on shop)"]


@pytest.mark.parametrize("fault", [{"members": "ab"}, {"stopped_replicas": "c"}])
def test_queue_with_two_replicas_is_reported_until_it_has_three(cluster, fault):
    vars(cluster).update(fault)
    assert cluster.notify(4) == ["Warning: Queues without redundancy (shop)"]
    cluster.members = "abc"
    cluster.stopped_replicas = ""
    assert cluster.notify(3) == ["Resolved: Queues without redundancy (shop)"]
