"""Tests for current values of derived and rarely read metrics."""

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics import current_values as lag
from brokers.metrics.series import upkeep
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

NOW = 1_760_000_000_000


def _store_depths(broker, polls, step_ms=5_000, every=3):  # type: ignore[no-untyped-def]
    """Store two queues' depths for each poll. Only every third snapshot has the prefetch."""
    for place, (first, second) in enumerate(polls):
        extra = {"prefetch": 20.0} if place % every == 0 else {}
        append_snapshot(
            broker,
            {
                Kind.QUEUE: [
                    snapshot_queue("/", "one", ready=first, unacked=10, **extra),
                    snapshot_queue("/", "two", ready=second, unacked=0),
                ]
            },
            at_ms=NOW + place * step_ms,
        )


def test_backlog_trend_is_based_on_the_last_minute() -> None:
    broker = make_broker()
    by_broker.clear_broker_caches(broker.id)
    _store_depths(broker, [(100 + 50 * i, 1000 - 25 * i) for i in range(20)])
    now = get_latest_snapshot(broker.id)
    assert now is not None
    assert lag.get_metric_column(now, Kind.QUEUE, "total").tolist() == [100 + 50 * 19 + 10, 1000 - 25 * 19]
    np.testing.assert_allclose(lag.get_metric_column(now, Kind.QUEUE, "growth"), [600.0, -300.0])
    drain = lag.get_metric_column(now, Kind.QUEUE, "drain_time")
    assert drain[0] == np.inf
    assert drain[1] == pytest.approx((1000 - 25 * 19) / 5.0)
    assert lag.get_metric_column(now, Kind.QUEUE, "growth") is lag.get_metric_column(now, Kind.QUEUE, "growth"), (
        "computed once"
    )
    assert lag.get_metric_value(now, Kind.QUEUE, 1, "growth") == pytest.approx(-300.0)


def test_drain_time_can_be_estimated_from_the_last_ten_minutes() -> None:
    broker = make_broker()
    by_broker.clear_broker_caches(broker.id)
    # The queue shrank by 60 a minute for ten minutes and has been constant for over a minute.
    depths = [10_000 - 5 * min(i, 120) for i in range(136)]
    _store_depths(broker, [(depth, 0) for depth in depths])
    now = get_latest_snapshot(broker.id)
    assert now is not None
    assert lag.get_metric_column(now, Kind.QUEUE, "drain_time")[0] == np.inf
    recent = lag.get_metric_column(now, Kind.QUEUE, "drain_time_recent")
    assert 9_000 < recent[0] < 15_000
    assert recent[1] == 0.0


def test_rarely_read_metric_keeps_its_last_value() -> None:
    broker = make_broker()
    by_broker.clear_broker_caches(broker.id)
    _store_depths(broker, [(5, 5)] * 6, step_ms=60_000)
    now = get_latest_snapshot(broker.id)
    assert now is not None
    np.testing.assert_equal(now.table(Kind.QUEUE).get_metric_values("prefetch"), [20.0, np.nan])
    np.testing.assert_equal(lag.get_metric_column(now, Kind.QUEUE, "prefetch_used"), [0.5, np.nan])
    for place in (6, 7, 8, 9, 10):
        append_snapshot(
            broker, {Kind.QUEUE: [snapshot_queue("/", "one", ready=5, unacked=10)]}, at_ms=NOW + place * 60_000
        )
    later = get_latest_snapshot(broker.id)
    assert later is not None
    assert np.isnan(later.table(Kind.QUEUE).get_metric_values("prefetch")).all()


def test_current_values_reset_after_history_is_dropped() -> None:
    broker = make_broker()
    by_broker.clear_broker_caches(broker.id)
    _store_depths(broker, [(100, 0)] * 20)
    assert get_latest_snapshot(broker.id) is not None
    assert upkeep.delete_history_after(broker.id, NOW - 3_600_001)
    append_snapshot(broker, {Kind.QUEUE: [snapshot_queue("/", "one", ready=7, unacked=0)]}, at_ms=NOW - 3_600_000)
    now = get_latest_snapshot(broker.id)
    assert now is not None
    assert now.at_ms == NOW - 3_600_000
    assert now.table(Kind.QUEUE).get_metric_values("ready").tolist() == [7.0]
    assert np.isnan(lag.get_metric_column(now, Kind.QUEUE, "growth")).all(), (
        "what was told before the jump is not its past"
    )
