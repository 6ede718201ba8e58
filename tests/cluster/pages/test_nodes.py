"""Node states and cluster health on the broker page."""

import re
from typing import Any

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import NodeDetail
from dashboard.accounts.models import Role
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user
from tests.support.cases import all_cases
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db

WELL = {"running": 1, "memory_alarm": 0, "disk_alarm": 0, "leaders": 40}


def node(host: str, *, version: str = "4.3.2", partitions: tuple[str, ...] = (), **figures: Any) -> SnapshotObject:
    """Return a healthy node with these metrics overridden. None means unknown."""
    known = {name: value for name, value in {**WELL, **figures}.items() if value is not None}
    detail = NodeDetail(rabbitmq_version=version, erlang_version="27.3", partitions=partitions)
    return SnapshotObject("", f"rabbit@{host}", known, detail)


@pytest.mark.gate
@all_cases(
    ("second", "state", "details"),
    [
        (node("two"), "Running", ["No memory or disk alarm", "All 2 nodes running", "RabbitMQ 4.3.2 Erlang 27.3."]),
        (node("two", running=0), "Down", ["1 of 2 nodes running Down: two."]),
        (node("two", running=None), "Unknown", ["1 of 2 nodes running The other nodes"]),
        (node("two", memory_alarm=1), "Memory alarm", ["Alarm: memory on two Publishers are blocked on every node."]),
        (node("two", disk_alarm=1), "Disk alarm", ["Alarm: disk on two"]),
        (node("two", partitions=("rabbit@one",)), "Partitioned", ["Nodes that lost contact with others: two."]),
        (node("two", version="4.0.9"), "Running", ["Nodes are running different versions: 4.0.9, 4.3.2"]),
        (node("two", leaders=10), "Running", ["Queue leaders are unevenly distributed: 40 · 10"]),
    ],
)
def test_page_shows_node_state_and_cluster_health(second: SnapshotObject, state: str, details: list[str]) -> None:
    with misbehaving_server(respond_with([])) as server:
        broker = make_broker(management_url=server.url)
        # A long interval keeps the poll fresh on a busy machine.
        append_snapshot(broker, {Kind.NODE: [node("one"), second]}, whole={"queues": 0}, cadence_ms=600_000)
        text = Page.open(signed_in(make_user(None, Role.VIEWER)), f"/brokers/{broker.pk}/cluster").text
    assert "rabbit@one RabbitMQ 4.3.2 Running" in text
    assert re.search(rf"rabbit@two RabbitMQ \S+ {state}", text)
    for detail in details:
        assert detail in text
