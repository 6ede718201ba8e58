"""Tests that pages keep showing metrics that are read only on every second poll."""

import datetime as dt
from collections.abc import Iterator, Mapping
from itertools import dropwhile
from typing import Any

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail, NodeDetail
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.core.cells import Cell, View
from dashboard.shell.live.topics import TOPICS
from tests.support.builders import SnapshotObject, append_snapshot, make_broker, make_user, snapshot_queue

pytestmark = pytest.mark.django_db
POLL = 5_000
BEGIN = 1_790_000_000_000
COUNTED = ("published", "confirmed", "delivered", "acknowledged", "redelivered")
# Read with the counters, with every second poll.
EVERY = {
    f"{kind}.{name}": 2 * POLL
    for kind in ("broker", "vhost", "queue", "exchange")
    for name in (*COUNTED, "connections", "channels", "consumers")
}


def poll(broker: Broker, number: int) -> int:
    """Write one poll of a queue through which two messages a second pass; return its moment."""
    at_ms = BEGIN + number * POLL
    with_counters = number % 2 == 0
    counted = dict.fromkeys(COUNTED, 10.0 * number) if with_counters else {}
    more = {"consumers": 1.0} if with_counters else {}
    depth = {"ready": 6.0, "unacked": 3.0}
    append_snapshot(
        broker,
        {
            Kind.QUEUE: [snapshot_queue("/", "parcels", **depth, **counted, **more)],
            Kind.VHOST: [SnapshotObject("", "/", {**depth, "queues": 1, **counted, **more})],
            Kind.EXCHANGE: [SnapshotObject("/", "post", counted, ExchangeDetail(type="direct"))],
            Kind.NODE: [SnapshotObject("", "rabbit@yard", {"running": 1, "memory_used": 5e8}, NodeDetail())],
        },
        whole={
            **depth,
            "queues": 1,
            "vhosts": 1,
            **counted,
            **more,
            **({"connections": 4, "channels": 5, "connections_opened": 4 + number} if with_counters else {}),
        },
        at_ms=at_ms,
    )
    return at_ms


def compute_page_views(broker: Broker, now_ms: int) -> Iterator[tuple[str, View]]:
    """Yield each page's topic and view at `now_ms`."""
    series = f"s=connections:broker:{broker.id}::&s=publish_rate:queue:{broker.id}:%252F:parcels&range=5m"
    asked: Mapping[str, dict[str, Any]] = {
        "fleet": {},
        "broker": {"broker": broker.id, "range": "5m"},
        "queues": {"cols": "ready,consumers,publish,ack,lag"},
        "queue": {"broker": broker.id, "vhost": "/", "name": "parcels", "range": "5m"},
        "explore": {"address": series},
    }
    rights = load_rights(make_user(None, Role.VIEWER))
    for topic, params in asked.items():
        yield topic, TOPICS[topic].view(rights, params, dt.UTC, now_ms)


def is_known(cell: Cell) -> bool:
    """Return whether a cell has a current value. A sparkline shows its current value as a dot."""
    return not cell.unknown and (cell.spark is None or bool(cell.spark.dot))


@pytest.mark.slow
def test_rarely_polled_metrics_stay_visible_between_polls() -> None:
    broker = make_broker("depot", read_every_ms=EVERY)
    shown: dict[str, set[str]] = {}
    known: dict[str, set[bool]] = {}
    for number in range(40):
        now_ms = poll(broker, number)
        if number < 30:
            continue
        for topic, view in compute_page_views(broker, now_ms + 100):
            shown.setdefault(topic, set()).add(f"{view.shape} {view.order} {sorted(view.cells)}")
            for key, cell in view.cells.items():
                known.setdefault(f"{topic} {key}", set()).add(is_known(cell))
            for key, points in view.charts.items():
                for name, column in points.values.items():
                    begun = list(dropwhile(lambda value: value is None, column))
                    assert None not in begun, (topic, key, name)
    assert [key for key, states in known.items() if len(states) > 1] == []
    # The page's shape is stable, so browsers don't refetch it.
    assert [topic for topic, states in shown.items() if len(states) > 1] == []
