"""Tests that a rarely read metric keeps its value until the next reading is overdue."""

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics.series import upkeep
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import read_series, read_series_by_object
from brokers.registry import slots
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName
from tests.brokers.metrics.series.histories import BEGIN, Written
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
MINUTE = 60_000


def make_sparse_history(pace_s: int, minutes: int = 100) -> Written:
    """Poll every ten seconds; bytes and counters are read every `pace_s` only."""
    written = Written(make_broker())
    for second in range(0, minutes * 60, 10):
        row = {"ready": 1.0}
        if second % pace_s == 0:
            row |= {"message_bytes": float(second), "published": 2.0 * second}
        written.poll(BEGIN + second * 1000, {0: row}, cadence_ms=10_000)
    return written


@pytest.mark.parametrize("pace_s", [60, 300])
def test_rarely_polled_metric_keeps_its_value_between_samples(pace_s: int) -> None:
    written = make_sparse_history(pace_s)
    start, end = BEGIN + 20 * MINUTE, BEGIN + 30 * MINUTE

    def read_size_and_rate(step_ms: int) -> tuple[np.ndarray, np.ndarray]:
        found = read_series(
            written.broker.id, Kind.QUEUE, [0], ["message_bytes", "publish_rate"], start, end, step_ms=step_ms
        )
        return found.values["message_bytes"], found.values["publish_rate"]

    size, rate = read_size_and_rate(10_000)
    at = np.arange(1200, 1801, 10)
    np.testing.assert_array_equal(size, at // pace_s * pace_s)
    np.testing.assert_array_equal(rate[pace_s // 10 :], np.full(len(rate) - pace_s // 10, 2.0))
    upkeep.maintain_history(written.broker.id, seconds=600)
    rolled, rolled_rate = read_size_and_rate(MINUTE)
    assert not np.isnan(rolled).any()
    assert rolled[0] == 1200
    np.testing.assert_array_equal(rolled_rate[pace_s // 60 :], np.full(len(rolled_rate) - pace_s // 60, 2.0))


def test_last_value_expires_when_the_next_sample_is_overdue() -> None:
    written = make_sparse_history(60, minutes=10)
    for second in range(600, 1200, 10):
        written.poll(BEGIN + second * 1000, {0: {"ready": 1.0}}, cadence_ms=10_000)
    found = read_series(
        written.broker.id, Kind.QUEUE, [0], ["message_bytes"], BEGIN, BEGIN + 20 * MINUTE, step_ms=10_000
    )
    known = found.times_ms[~np.isnan(found.values["message_bytes"])]
    assert (known[-1] - BEGIN) // 1000 == 540 + 130


@pytest.mark.slow
@pytest.mark.parametrize("every_s", [20, 150, 300])
def test_charts_have_no_gaps_for_rarely_polled_metrics(every_s: int) -> None:
    written = Written(make_broker())
    written.broker.read_every_ms = {"queue.consumers": every_s * 1000, "queue.published": every_s * 1000}
    written.broker.save()
    slots.assign_object_ids(written.broker, Kind.QUEUE, [ObjectName("/", "orders")], 1)
    begin = every_s * 2
    for second in range(0, every_s * 6, 10):
        row = {"ready": 1.0, "unacked": 0.0}
        if second % every_s == 0:
            row |= {"consumers": 3.0, "published": 5.0 * second}
        written.poll(BEGIN + second * 1000, {0: row}, cadence_ms=10_000)
        if second < begin:
            continue
        now = get_latest_snapshot(written.broker.id)
        assert now is not None
        table = now.table(Kind.QUEUE)
        assert (table.get_value(0, "consumers"), table.get_value(0, "publish_rate")) == (3, 5), second
        read_ms = BEGIN + second // every_s * every_s * 1000
        assert table.read_ms.get("consumers", now.at_ms) == table.read_ms.get("publish_rate", now.at_ms) == read_ms
    start, end = BEGIN + begin * 1000 + 10_000, BEGIN + every_s * 6_000
    found = read_series(written.broker.id, Kind.QUEUE, [0], ["consumers", "publish_rate"], start, end, step_ms=10_000)
    assert set(found.values["consumers"]) == {3.0}
    assert set(found.values["publish_rate"]) == {5.0}
    by_broker.clear_broker_caches(written.broker.id)
    anew = get_latest_snapshot(written.broker.id)
    assert anew is not None
    assert (anew.table(Kind.QUEUE).get_value(0, "consumers"), anew.table(Kind.QUEUE).get_value(0, "publish_rate")) == (
        3,
        5,
    )


def test_outdated_consumer_count_becomes_unknown() -> None:
    written = Written(make_broker())
    slots.assign_object_ids(written.broker, Kind.QUEUE, [ObjectName("/", "orders")], 1)
    Broker.objects.filter(id=written.broker.id).update(read_every_ms={"queue.consumers": 60_000})
    for second in range(0, 400, 10):
        row = {"ready": 1.0} | ({"consumers": 3.0} if second % 60 == 0 and second <= 120 else {})
        written.poll(BEGIN + second * 1000, {0: row}, cadence_ms=10_000)
        now = get_latest_snapshot(written.broker.id)
        assert now is not None
        assert np.isnan(now.table(Kind.QUEUE).get_value(0, "consumers")) == (second > 120 + 130)


def test_missing_lag_values_are_not_forward_filled() -> None:
    written = Written(make_broker())
    for poll in range(60):
        known = {"time_lag": 5.0} if poll % 3 == 0 else {}
        written.poll(BEGIN + poll * 10_000, {0: {"ready": 1.0, **known}, 1: {"ready": 1.0, "time_lag": 1.0}})
    asked = (["time_lag"], BEGIN, BEGIN + 600_000)
    alone = read_series(written.broker.id, Kind.QUEUE, [0], *asked, step_ms=1000)
    among = read_series_by_object(written.broker.id, Kind.QUEUE, [0, 1], *asked, step_ms=1000)
    assert np.isnan(alone.values["time_lag"]).sum() == 40
    np.testing.assert_array_equal(alone.values["time_lag"], among.values["time_lag"][0])
