"""Tests for one cluster that was added as two brokers."""

import datetime as dt
import math
import time

import msgspec
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.fetching.capability_cache import CachedCapabilities
from brokers.polling.models import PollState
from brokers.rabbitmq.identity import Identity
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.status.duplicate_clusters import Cluster, is_same_cluster
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from tests.overview.support import fleet
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.warren.detectors import detect_problems

ONE = Identity("rabbit@a", "shop")


@pytest.mark.parametrize(
    ("one", "other", "same"),
    [
        (Cluster(ONE, {"rabbit@a": 0}), Cluster(ONE, {"rabbit@a": 6_000}), True),
        (Cluster(ONE, {"rabbit@a": 0}), Cluster(ONE, {"rabbit@a": 60_000}), False),
        (Cluster(ONE, {"rabbit@a": 0}), Cluster(ONE, {"rabbit@a": 0, "rabbit@b": 0}), False),
        (Cluster(ONE, {"rabbit@a": 0}), Cluster(Identity("rabbit@a", "mail"), {"rabbit@a": 0}), False),
        # Nobody named the cluster, and two of its nodes were added.
        (
            Cluster(Identity("rabbit@a", "rabbit@a"), {"rabbit@a": 0, "rabbit@b": math.nan}),
            Cluster(Identity("rabbit@b", "rabbit@b"), {"rabbit@a": 0, "rabbit@b": 9}),
            True,
        ),
        (Cluster(ONE, {"rabbit@a": math.nan}), Cluster(ONE, {"rabbit@a": 0}), True),
        (
            Cluster(Identity("rabbit@a", "rabbit@a"), {"rabbit@a": math.nan}),
            Cluster(Identity("rabbit@a", "rabbit@a"), {"rabbit@a": 0}),
            False,
        ),
        (Cluster(ONE, {}), Cluster(ONE, {}), False),
    ],
)
def test_similar_clusters_are_not_reported_as_duplicates(one: Cluster, other: Cluster, same: bool) -> None:
    assert is_same_cluster(one, other) is same


def make_polled_broker(name: str, at_ms: int, started_ms: int) -> Broker:
    """Create a single-node broker with 7 messages and no consumers."""
    broker = make_broker(name)
    append_snapshot(
        broker,
        {
            Kind.NODE: [
                SnapshotObject("", "rabbit@a", {"running": 1, "uptime": (at_ms - started_ms) / 1000}, NodeDetail())
            ],
            Kind.VHOST: [SnapshotObject("", "/", {"ready": 7}, VhostDetail())],
            Kind.QUEUE: [snapshot_queue("/", "orders", ready=7, unacked=0, consumers=0)],
        },
        whole={"ready": 7, "unacked": 0, "queues": 1},
        at_ms=at_ms,
    )
    known = CachedCapabilities("4.3.6", {}, located_ms=at_ms, entered="http://a", home="rabbit@a", cluster="rabbit@a")
    PollState.objects.filter(broker=broker).update(capabilities=msgspec.json.encode(known))
    detect_problems(broker)
    return broker


@pytest.mark.django_db
def test_duplicate_cluster_is_counted_once_and_flagged() -> None:
    now_ms = time.time_ns() // 1_000_000
    make_polled_broker("shop", now_ms - 1_000, started_ms=now_ms - 90_000)
    again = make_polled_broker("shop-again", now_ms, started_ms=now_ms - 92_000)
    make_polled_broker("mail", now_ms, started_ms=now_ms - 900_000)
    page = fleet(load_rights(make_user("v", Role.VIEWER)), dt.UTC, now_ms)
    assert page.cells["page.ready"].text == "14"
    assert "3 brokers, 2 nodes, 2 queues" in page.cells["page.summary"].text
    [twice] = [need for need in page.top_problems if "same cluster as shop," in need.detail]
    assert (twice.object, twice.severity) == ("shop-again", "warning")
    assert sum(need.title == "No consumers" for need in page.top_problems) == 2
    assert page.cells[f"b.{again.pk}.ready"].text == "7"
