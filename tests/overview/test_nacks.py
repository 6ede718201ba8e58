"""Missing confirms count as nacks only if nothing else explains them."""

from __future__ import annotations

import math

import msgspec
import numpy as np
import pytest

from brokers.lag.exits.nacks import estimate_nack_rates
from brokers.rabbitmq.channels import ChannelInfo, ChannelStats, Rate
from brokers.rabbitmq.publish_outcomes import infer_nacked_count
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from brokers.series.latest_snapshot import LatestMetrics, LatestSnapshot
from brokers.series.metrics import Kind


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


def test_messages_in_flight_on_a_busy_channel_are_not_nacks() -> None:
    rate = Rate(rate=1_000)
    stats = ChannelStats(publish=50_200, confirm=50_000, publish_details=rate, confirm_details=rate)
    assert math.isnan(infer_nacked_count(ChannelInfo(confirm=True, messages_unconfirmed=20, message_stats=stats)))
