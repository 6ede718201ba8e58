"""Tests for the broker metrics exported to Prometheus: selection, limits and label escaping."""

import time
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from brokers.metrics.registry import list_metrics
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from dashboard.integrations.prometheus import broker_metrics
from dashboard.integrations.prometheus.broker_metrics import (
    BrokerMetricsCollector,
    SeriesLimits,
    build_prometheus_metric_name,
    find_indices_of_largest_values,
)
from tests.support.builders import SnapshotObject, append_snapshot, make_broker

pytestmark = pytest.mark.django_db

Samples = dict[str, dict[tuple[str, ...], float]]


def scrape(queues: int = 3) -> Samples:
    registry = CollectorRegistry(auto_describe=False)
    registry.register(BrokerMetricsCollector(time.time_ns() // 1_000_000, SeriesLimits(queues, vhosts=5)))
    found: Samples = {}
    for family in text_string_to_metric_families(generate_latest(registry).decode()):
        assert family.documentation.endswith(".")
        assert family.samples or family.name in {"warren_broker_vhosts_left_out", "warren_broker_figures_failed"}
        for sample in family.samples:
            labels = [sample.labels[name] for name in ("broker", "vhost", "queue") if name in sample.labels]
            found.setdefault(sample.name, {})[tuple(labels)] = sample.value
    return found


def make_polled_broker(
    queues: list[SnapshotObject], *, vhosts: list[SnapshotObject] | None = None, whole: dict[str, float] | None = None
) -> Broker:
    broker = make_broker('shop "one"')
    append_snapshot(
        broker,
        {Kind.QUEUE: queues, Kind.VHOST: vhosts or [SnapshotObject("", "v", {"ready": 7, "unacked": 1, "queues": 1})]},
        whole=whole or {"ready": 7, "unacked": 1, "connections": 4},
    )
    return broker


def test_broker_and_vhost_metrics_are_exported() -> None:
    make_polled_broker([])
    found = scrape()
    assert found["warren_broker_total_messages"] == {('shop "one"',): 8}
    assert found["warren_broker_connections"] == {('shop "one"',): 4}
    assert found["warren_vhost_ready_messages"] == {('shop "one"', "v"): 7}
    # An unknown value has no sample, rather than zero.
    assert "warren_broker_unconfirmed_messages" not in found


def test_only_the_worst_queues_are_exported() -> None:
    queues = [
        SnapshotObject("v", f"q{number}", {"ready": number, "unacked": 0, "time_lag": number, "consumer_state": 1})
        for number in range(50)
    ]
    queues += [
        SnapshotObject("v", f"bad{state}", {"ready": 1, "unacked": 0, "consumer_state": state}) for state in range(6)
    ]
    make_polled_broker(queues)
    found = scrape()
    assert found["warren_queue_time_lag_seconds"] == {('shop "one"', "v", f"q{n}"): n for n in (47, 48, 49)}
    worst = {queue for _, _, queue in found["warren_queue_consumer_state"]}
    assert worst == {"q47", "q48", "q49", "bad3", "bad4", "bad5"}
    assert scrape(queues=0).get("warren_queue_total_messages") is None


def test_series_count_is_independent_of_queue_count() -> None:
    def count_samples(samples: Samples) -> int:
        return sum(map(len, samples.values()))

    broker = make_broker()
    counts = []
    for size in (40, 2000):
        queues = [
            SnapshotObject(
                f"v{number % 20}",
                f"q{number}",
                {"ready": number, "unacked": 0, "time_lag": number, "consumer_state": 4},
            )
            for number in range(size)
        ]
        vhosts = [SnapshotObject("", f"v{number}", {"ready": number, "unacked": 0}) for number in range(20)]
        append_snapshot(broker, {Kind.QUEUE: queues, Kind.VHOST: vhosts})
        counts.append(count_samples(scrape()))
    assert counts[0] == counts[1]
    assert scrape()["warren_broker_vhosts_left_out"] == {(broker.name,): 15}
    assert {vhost for _, vhost in scrape()["warren_vhost_total_messages"]} == {f"v{number}" for number in range(15, 20)}


def test_unreachable_or_unpolled_brokers_export_no_metrics() -> None:
    broker = make_polled_broker([SnapshotObject("v", "q", {"ready": 1, "unacked": 0, "time_lag": 4})])
    make_broker("never polled")
    assert scrape()["warren_queue_time_lag_seconds"]
    PollState.objects.filter(broker=broker).update(failures=3, failing_since_ms=1)
    assert set(scrape()) == set()


def test_stale_metrics_are_not_exported() -> None:
    broker = make_broker("shop")
    append_snapshot(broker, {}, whole={"ready": 7, "unacked": 1}, at_ms=time.time_ns() // 1_000_000 - 120_000)
    assert set(scrape()) == set()


def test_one_failing_broker_does_not_fail_the_scrape(monkeypatch: pytest.MonkeyPatch) -> None:
    first = make_polled_broker([])
    second = make_broker("second")
    append_snapshot(second, {}, whole={"ready": 3, "unacked": 0})
    real = broker_metrics.get_latest_snapshot

    def present(broker_id: int) -> Any:
        if broker_id == first.pk:
            raise ValueError("broken")
        return real(broker_id)

    monkeypatch.setattr(broker_metrics, "get_latest_snapshot", present)
    found = scrape()
    assert found["warren_broker_total_messages"] == {("second",): 3}
    assert found["warren_broker_figures_failed"] == {(first.name,): 1, ("second",): 0}


@pytest.mark.parametrize(
    "name", ['"} evil 1\n# HELP x', "back\\slash\\n", "new\nline", "ünï日本", "{}=,", 'quote"', " ", "\r\n\t"]
)
def test_special_characters_in_labels_are_escaped(name: str) -> None:
    make_polled_broker(
        [SnapshotObject(name, name, {"ready": 1, "unacked": 0, "time_lag": 4})],
        vhosts=[SnapshotObject("", name, {"ready": 1})],
    )
    found = scrape()
    assert list(found["warren_queue_time_lag_seconds"]) == [('shop "one"', name, name)]
    assert list(found["warren_vhost_ready_messages"]) == [('shop "one"', name)]


@settings(deadline=None)
@given(st.lists(st.one_of(st.floats(allow_nan=True), st.integers(-3, 3).map(float)), max_size=30), st.integers(0, 12))
def test_selecting_the_top_queues_matches_a_full_sort(values: list[float], most: int) -> None:
    found = find_indices_of_largest_values(np.array(values, dtype=np.float64), most).tolist()
    known = [(-value, place) for place, value in enumerate(values) if not np.isnan(value)]
    assert found == [place for _, place in sorted(known)][:most]


def test_metric_names_are_unique_and_include_units() -> None:
    for kind in Kind:
        names = [build_prometheus_metric_name(kind, one) for one in list_metrics(kind)]
        assert len(names) == len(set(names))
    queue = {one.name: build_prometheus_metric_name(Kind.QUEUE, one) for one in list_metrics(Kind.QUEUE)}
    assert queue["time_lag"] == "warren_queue_time_lag_seconds"
    assert queue["publish_rate"] == "warren_queue_publish_rate_messages_per_second"
    assert queue["redeliver_ratio"] == "warren_queue_redeliver_ratio"
    assert queue["message_bytes"] == "warren_queue_message_bytes"
