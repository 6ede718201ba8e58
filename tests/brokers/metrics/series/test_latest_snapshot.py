"""Tests for the cached latest snapshot, with its names and current rates."""

import math
import time

import numpy as np
import pytest
from django.test.utils import CaptureQueriesContext
from pytest_django import DjangoAssertNumQueries

from brokers.core import by_broker
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.models import Snapshot
from brokers.metrics.series.read import read_series
from brokers.registry.models import Broker
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.django_db
START = 1_700_000_000_000


def store_poll(broker: Broker, at_s: int, **published: float) -> None:
    queues = [snapshot_queue("/", name, ready=1, published=count) for name, count in published.items()]
    append_snapshot(broker, {Kind.QUEUE: queues}, whole={"ready": len(queues)}, at_ms=START + at_s * 1000)


def get_publish_rate(broker: Broker, name: str) -> float:
    now = get_latest_snapshot(broker.id)
    assert now is not None
    table = now.table(Kind.QUEUE)
    row = next(index for index, known in enumerate(table.objects) if known.name == name)
    return float(table.get_metric_values("publish_rate")[row])


def test_latest_snapshot_is_none_until_one_is_stored() -> None:
    assert get_latest_snapshot(make_broker().id) is None


def test_latest_snapshot_has_names_and_values() -> None:
    broker = make_broker()
    store_poll(broker, 0, orders=5, parcels=6)
    now = get_latest_snapshot(broker.id)
    assert now is not None
    table = now.table(Kind.QUEUE)
    assert [(known.vhost, known.name) for known in table.objects] == [("/", "orders"), ("/", "parcels")]
    assert table.get_value(1, "published") == 6
    assert math.isnan(table.get_value(1, "unacked"))
    assert table.find_row(9) is None
    assert now.table(Kind.BROKER).get_value(0, "ready") == 2
    assert len(now.table(Kind.NODE).slots) == 0


def test_reading_a_cached_snapshot_takes_one_query(django_assert_num_queries: DjangoAssertNumQueries) -> None:
    broker = make_broker()
    store_poll(broker, 0, orders=5)
    first = get_latest_snapshot(broker.id)
    with django_assert_num_queries(1) as asked:
        assert isinstance(asked, CaptureQueriesContext)
        assert get_latest_snapshot(broker.id) is first


def test_current_rates_are_computed() -> None:
    broker = make_broker()
    store_poll(broker, 0, orders=0)
    assert math.isnan(get_publish_rate(broker, "orders"))
    store_poll(broker, 10, orders=50)
    assert get_publish_rate(broker, "orders") == 5
    store_poll(broker, 20, orders=50)
    assert get_publish_rate(broker, "orders") == 0


def test_rate_is_unknown_right_after_counter_reset() -> None:
    broker = make_broker()
    store_poll(broker, 0, orders=100)
    store_poll(broker, 10, orders=3)
    assert math.isnan(get_publish_rate(broker, "orders"))
    store_poll(broker, 20, orders=23)
    assert get_publish_rate(broker, "orders") == 2


def test_cold_and_warm_caches_give_same_rate() -> None:
    broker = make_broker()
    for second, count in ((0, 0), (10, 40), (20, 80)):
        store_poll(broker, second, orders=count)
        watched = get_publish_rate(broker, "orders")

    by_broker.clear_broker_caches(broker.id)
    assert get_publish_rate(broker, "orders") == watched == 4


def test_returned_snapshot_is_not_mutated_later() -> None:
    broker = make_broker()
    store_poll(broker, 0, orders=5)
    before = get_latest_snapshot(broker.id)
    store_poll(broker, 10, orders=7)
    after = get_latest_snapshot(broker.id)
    assert before is not None
    assert after is not None
    assert (before.table(Kind.QUEUE).get_value(0, "published"), after.table(Kind.QUEUE).get_value(0, "published")) == (
        5,
        7,
    )


def test_corrupt_snapshot_is_treated_as_a_gap(caplog: pytest.LogCaptureFixture) -> None:
    broker = make_broker()
    now_ms = time.time_ns() // 1_000_000
    for ago_s, ready in ((600, 1.0), (300, 2.0), (10, 3.0)):
        append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=ready)]}, at_ms=now_ms - ago_s * 1000)
    last = append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=4)]}, at_ms=now_ms)
    cut = Snapshot.objects.order_by("at_ms").filter(broker=broker)
    for row in (cut[1], last):
        Snapshot.objects.filter(pk=row.pk).update(payload=bytes(row.payload)[:20])
    shown = get_latest_snapshot(broker.pk)
    assert shown is not None
    assert shown.table(Kind.QUEUE).get_value(0, "ready") == 3
    assert shown.at_ms == now_ms - 10_000
    assert "can't be read" in caplog.text
    hour = read_series(broker.pk, Kind.QUEUE, [0], ["ready"], now_ms - 700_000, now_ms + 1)
    known = hour.values["ready"][~np.isnan(hour.values["ready"])]
    assert known.tolist() == [1, 3]


def test_latest_snapshot_is_none_if_all_are_corrupt() -> None:
    broker = make_broker()
    row = append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "q", ready=1)]}, at_ms=time.time_ns() // 1_000_000)
    Snapshot.objects.filter(pk=row.pk).update(payload=b"\0" * 30)
    assert get_latest_snapshot(broker.pk) is None
