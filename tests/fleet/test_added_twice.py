"""One cluster that was added as two brokers: it is said, and its figures count once."""

from __future__ import annotations

import datetime as dt
import math
import time

import pytest

from brokers.collect.asking.capability_cache import CachedCapabilities, encode
from brokers.collect.models import PollState
from brokers.health.duplicate_clusters import Cluster, is_same
from brokers.rabbitmq.identity import Identity
from brokers.registry.details import NodeDetail, VhostDetail
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from tests.fleet.support import fleet
from tests.support.builders import Seen, append_snapshot, make_broker, make_user, seen_queue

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
def test_it_tells_one_cluster_from_two_that_look_alike(one: Cluster, other: Cluster, same: bool) -> None:
    assert is_same(one, other) is same


def polled(name: str, at_ms: int, started_ms: int) -> Broker:
    """A broker of one node with 7 messages that nobody consumes."""
    broker = make_broker(name)
    append_snapshot(
        broker,
        {
            Kind.NODE: [Seen("", "rabbit@a", {"running": 1, "uptime": (at_ms - started_ms) / 1000}, NodeDetail())],
            Kind.VHOST: [Seen("", "/", {"ready": 7}, VhostDetail())],
            Kind.QUEUE: [seen_queue("/", "orders", ready=7, unacked=0, consumers=0)],
        },
        whole={"ready": 7, "unacked": 0, "queues": 1},
        at_ms=at_ms,
    )
    known = CachedCapabilities("4.3.6", {}, located_ms=at_ms, entered="http://a", home="rabbit@a", cluster="rabbit@a")
    PollState.objects.filter(broker=broker).update(capabilities=encode(known))
    return broker


@pytest.mark.django_db
def test_the_fleet_counts_a_cluster_once_and_says_that_it_was_added_twice() -> None:
    now_ms = time.time_ns() // 1_000_000
    polled("shop", now_ms - 1_000, started_ms=now_ms - 90_000)
    again = polled("shop-again", now_ms, started_ms=now_ms - 92_000)
    polled("mail", now_ms, started_ms=now_ms - 900_000)
    page = fleet(rights_of(make_user("v", Role.VIEWER)), dt.UTC, now_ms)
    assert page.cells["page.ready"].text == "14"
    assert "3 brokers, 2 nodes, 2 queues" in page.cells["page.summary"].text
    [twice] = [need for need in page.top_problems if "same cluster as shop," in need.detail]
    assert (twice.object, twice.severity) == ("shop-again", "warning")
    assert sum(need.title == "No consumers" for need in page.top_problems) == 2
    assert page.cells[f"b.{again.pk}.ready"].text == "7"
