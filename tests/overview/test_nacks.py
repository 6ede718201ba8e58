"""Missing confirms count as nacks only if nothing else explains them."""

import math

import msgspec
import numpy as np
import pytest

from brokers.metrics.exits.nacks import add_nack_rates, estimate_nack_rates, list_rejecting_queues
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.connections.publish_outcomes import infer_nacked_count
from brokers.rabbitmq.management.channels import ChannelInfo, ChannelStats, Rate
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject, ObjectIndex


def build_table(objects: list[tuple[str, str, bytes]], **columns: list[float]) -> LatestMetrics:
    known = [KnownObject(slot, *one, 0, None) for slot, one in enumerate(objects)]
    arrays = {name: np.array(values, np.float64) for name, values in columns.items()}
    return LatestMetrics(np.arange(len(known), dtype=np.uint32), known, arrays)


@pytest.mark.parametrize(
    ("overflow", "ready", "with_confirms", "expected"),
    [
        pytest.param("reject-publish", 100, 8, 8, id="full queue"),
        pytest.param("reject-publish", 100, 50, 10, id="full queue beside transactions"),
        pytest.param("reject-publish", 100, 0, 0, id="publisher without confirms"),
        pytest.param("reject-publish", 3, 50, 0, id="transactions or slow confirms"),
        pytest.param("drop-head", 100, 50, 0, id="queue drops instead"),
        pytest.param("reject-publish", 100, math.nan, math.nan, id="no Prometheus"),
    ],
)
def test_only_the_vhost_with_a_full_queue_gets_nacks(
    overflow: str, ready: int, with_confirms: float, expected: float
) -> None:
    detail = msgspec.json.encode(QueueDetail(type="classic", arguments={"x-max-length": 100, "x-overflow": overflow}))
    tables = {
        Kind.QUEUE: build_table([("a", "orders", detail)], ready=[ready], publish_rate=[10]),
        Kind.VHOST: build_table([("", "a", b"{}"), ("", "b", b"{}")], publish_rate=[30, 30], confirm_rate=[0, 0]),
        Kind.BROKER: build_table([("", "", b"{}")], received_confirm_rate=[with_confirms], confirm_rate=[0]),
    }
    snapshot = LatestSnapshot(1, 1, 0, 5_000, True, tables, np.empty(0, np.int64), ())
    assert estimate_nack_rates(snapshot).tolist() == pytest.approx([expected, 0], nan_ok=True)


def test_queue_far_below_its_limit_is_not_rejecting() -> None:
    queues = [
        ("a", name, msgspec.json.encode(QueueDetail(arguments={limit: 10**6, "x-overflow": "reject-publish"})))
        for limit, names in (("x-max-length-bytes", ("small", "large")), ("x-max-length", ("short", "long")))
        for name in names
    ]
    table = build_table(queues, ready=[1, 1, 800_000, 999_000], message_bytes=[9, 10**6, 9, 9], publish_rate=[100] * 4)
    snapshot = LatestSnapshot(1, 1, 0, 5_000, True, {Kind.QUEUE: table}, np.empty(0, np.int64), ())
    assert [queue.name for queue, _ in list_rejecting_queues(snapshot)] == ["large", "long"]


def test_unreadable_vhost_does_not_hide_the_nacks_of_another(monkeypatch) -> None:
    detail = msgspec.json.encode(QueueDetail(arguments={"x-max-length": 100, "x-overflow": "reject-publish"}))
    vhosts = [("", "a", b"{}"), ("", "b", b'{"readable":false}')]
    tables = {
        Kind.QUEUE: build_table([("a", "orders", detail)], ready=[100], publish_rate=[10]),
        Kind.VHOST: build_table(vhosts, publish_rate=[10, 30], confirm_rate=[0, 0]),
        Kind.BROKER: build_table([("", "", b"{}")], received_confirm_rate=[10], confirm_rate=[0]),
    }
    latest = LatestSnapshot(1, 1, 0, 5_000, True, tables, np.empty(0, np.int64), ())
    monkeypatch.setattr("brokers.metrics.exits.nacks.get_latest_snapshot", lambda _: latest)
    index = ObjectIndex(1, by_slot={kind: dict(enumerate(table.objects)) for kind, table in tables.items()})
    polled = add_nack_rates(index, Snapshot(5_000, {kind: Table(table.slots, {}) for kind, table in tables.items()}))
    assert polled.table(Kind.BROKER).value(0, "nack_rate") == 10
    assert math.isnan(polled.table(Kind.VHOST).value(1, "nack_rate"))


def test_messages_in_flight_on_a_busy_channel_are_not_nacks() -> None:
    rate = Rate(rate=1_000)
    stats = ChannelStats(publish=50_200, confirm=50_000, publish_details=rate, confirm_details=rate)
    assert math.isnan(infer_nacked_count(ChannelInfo(confirm=True, messages_unconfirmed=20, message_stats=stats)))
