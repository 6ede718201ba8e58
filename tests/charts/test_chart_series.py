"""Tests that cached chart series are extended incrementally and match a fresh read."""

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest

from brokers.metrics.series import snapshots as reading
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from dashboard.charts.queries import series as chart_series
from dashboard.charts.queries.series import ChartTarget, is_series_cheap_to_read, read_chart_series
from dashboard.core.time_range.window import build_rolling_window
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
BEGIN = 1_790_000_000_000
METRICS = ("ready", "publish_rate")


def poll(broker: Broker, number: int, *, ready: float | None = None) -> None:
    append_snapshot(
        broker,
        {Kind.QUEUE: [snapshot_queue("/", "q", ready=number if ready is None else ready, published=10.0 * number)]},
        at_ms=BEGIN + number * 5_000,
    )


@pytest.fixture
def opened(monkeypatch: pytest.MonkeyPatch) -> Callable[[], int]:
    """Return how many snapshots were decoded since the last call."""
    count = 0
    plain = reading.decode_packed_table

    def count_decode(*arguments: Any, **more: Any) -> Any:
        nonlocal count
        count += 1
        return plain(*arguments, **more)

    monkeypatch.setattr(reading, "decode_packed_table", count_decode)

    def pop_count() -> int:
        nonlocal count
        found, count = count, 0
        return found

    return pop_count


@pytest.mark.parametrize("name", ["5m", "1h", "6h", "all"])
def test_cached_and_uncached_series_are_equal(name: str) -> None:
    broker = make_broker()
    subject = ChartTarget(broker.pk, Kind.QUEUE, (0,), METRICS)
    for number in range(90):
        if 30 <= number < 50 or number == 70:
            continue  # the broker did not answer
        poll(broker, number, ready=float("nan") if number == 60 else None)
        if number % 7 == 0:
            window = build_rolling_window(name, BEGIN + number * 5_000 + 900, BEGIN)
            grown = read_chart_series(subject, window)
            chart_series.clear_series_cache()
            fresh = read_chart_series(subject, window)
            assert grown.times_ms.tolist() == fresh.times_ms.tolist()
            for metric in METRICS:
                np.testing.assert_allclose(grown.values[metric], fresh.values[metric])


def test_updating_a_series_reads_only_recent_snapshots(opened: Callable[[], int]) -> None:
    broker = make_broker()
    subject = ChartTarget(broker.pk, Kind.QUEUE, (0,), METRICS)
    for number in range(120):
        poll(broker, number)
    read_chart_series(subject, build_rolling_window("1h", BEGIN + 119 * 5_000, BEGIN))
    assert opened() == 120
    poll(broker, 120)
    series = read_chart_series(subject, build_rolling_window("1h", BEGIN + 120 * 5_000, BEGIN))
    assert series.values["ready"][-1] == 120
    assert opened() < 20


def test_latest_point_has_a_stable_timestamp() -> None:
    broker = make_broker()
    subject = ChartTarget(broker.pk, Kind.QUEUE, (0,), METRICS)
    times = []
    for number in range(6):
        poll(broker, number)
        series = read_chart_series(subject, build_rolling_window("6h", BEGIN + number * 5_000, BEGIN))
        # The point covers the step so far, including its maximum.
        assert series.high["ready"][-1] == number
        times.append(int(series.times_ms[-1]))
    assert len(set(times)) <= 2
    assert all(time % 30_000 == 0 for time in times)


def test_long_time_range_is_expensive_to_read_until_cached() -> None:
    broker = make_broker()
    subject = ChartTarget(broker.pk, Kind.QUEUE, (0,), METRICS)
    poll(broker, 0)
    assert is_series_cheap_to_read(subject, build_rolling_window("15m", BEGIN, BEGIN))
    assert not is_series_cheap_to_read(subject, build_rolling_window("24h", BEGIN, BEGIN))
    read_chart_series(subject, build_rolling_window("24h", BEGIN, BEGIN))
    assert is_series_cheap_to_read(subject, build_rolling_window("24h", BEGIN, BEGIN))


def test_cache_temporarily_grows_to_keep_recently_used_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    broker = make_broker()
    poll(broker, 0)
    monkeypatch.setattr(chart_series, "_MOST_IN_USE", chart_series._MOST_CACHED + 10)
    for slot in range(chart_series._MOST_CACHED + 20):
        read_chart_series(
            ChartTarget(broker.pk, Kind.QUEUE, (slot,), METRICS), build_rolling_window("5m", BEGIN, BEGIN)
        )
    assert len(chart_series._cache) == chart_series._MOST_IN_USE
    for entry in chart_series._cache.values():
        entry.used_ms = 0
    read_chart_series(ChartTarget(broker.pk, Kind.QUEUE, (0,), METRICS), build_rolling_window("5m", BEGIN, BEGIN))
    assert len(chart_series._cache) == chart_series._MOST_CACHED
