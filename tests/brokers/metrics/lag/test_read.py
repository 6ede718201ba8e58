"""Tests for reading derived metrics over time: single, combined, per object and ranked."""

import numpy as np
import pytest

from brokers.metrics.read import UnknownMetricError, rank_objects_by_metric, read_metrics, read_metrics_by_object
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker
from tests.support.builders import append_snapshot, make_broker, snapshot_queue
from tests.support.cases import all_cases

pytestmark = [pytest.mark.gate, pytest.mark.django_db]

START = 1_760_000_000_000
POLL = 5_000
COUNT = 60


@pytest.fixture
def log() -> Broker:
    """Two queues over five minutes: one grows by 10 per poll, the other shrinks by 5."""
    made = make_broker()
    for place in range(COUNT):
        append_snapshot(
            made,
            {
                Kind.QUEUE: [
                    snapshot_queue(
                        "/",
                        "grows",
                        ready=10.0 * place,
                        unacked=5.0,
                        delivered=100.0 * place,
                        redelivered=50.0 * place,
                        time_lag=float(place),
                        capacity=1.0,
                    ),
                    snapshot_queue(
                        "/",
                        "shrinks",
                        ready=1000.0 - 5 * place,
                        unacked=0.0,
                        delivered=900.0 * place,
                        redelivered=0.0,
                        time_lag=40.0,
                        capacity=0.25,
                    ),
                ]
            },
            at_ms=START + place * POLL,
        )
    return made


def _get_range() -> tuple[int, int]:
    return START + 100_000, START + COUNT * POLL


def test_first_chart_point_has_a_growth_rate(log: Broker) -> None:
    found = read_metrics(log.id, Kind.QUEUE, [0], ["growth", "total", "drain_time"], *_get_range(), step_ms=POLL)
    assert found.times_ms[0] >= _get_range()[0]
    np.testing.assert_allclose(found.values["growth"], 120.0)
    np.testing.assert_allclose(found.values["total"][-1], 10.0 * (COUNT - 1) + 5)
    assert (found.values["drain_time"] == np.inf).all()
    for part in (found.low, found.high):
        assert part.keys() == found.values.keys()


def test_metrics_of_several_queues_are_aggregated_correctly(log: Broker) -> None:
    names = ["growth", "redeliver_ratio", "time_lag", "capacity", "total"]
    found = read_metrics(log.id, Kind.QUEUE, [0, 1], names, *_get_range(), step_ms=POLL)
    np.testing.assert_allclose(found.values["growth"], 60.0)
    np.testing.assert_allclose(found.values["redeliver_ratio"], 0.05)  # a mean of the two would be 0.25
    assert found.values["time_lag"][0] == 40.0
    assert found.values["time_lag"][-1] == 59.0
    np.testing.assert_allclose(found.values["capacity"], 0.25)


def test_ratios_stay_correct_when_downsampled(log: Broker) -> None:
    found = read_metrics(
        log.id, Kind.QUEUE, [0, 1], ["redeliver_ratio", "growth", "total"], *_get_range(), step_ms=60_000
    )
    np.testing.assert_allclose(found.values["redeliver_ratio"], 0.05, rtol=1e-6)
    np.testing.assert_allclose(found.values["growth"][1:], 60.0, rtol=0.15)
    assert (found.low["total"] <= found.values["total"]).all()
    assert (found.high["total"] >= found.values["total"]).all()
    assert (found.high["total"] > found.low["total"]).any()


@pytest.mark.parametrize("step_ms", [POLL, 60_000, 85_000])
def test_multiple_queues_report_the_highest_lag_and_lowest_capacity(log: Broker, step_ms: int) -> None:
    names = ["time_lag", "capacity", "ready"]
    found = read_metrics(log.id, Kind.QUEUE, [0, 1], names, *_get_range(), step_ms=step_ms)
    each = read_metrics_by_object(log.id, Kind.QUEUE, [0, 1], names, *_get_range(), step_ms=step_ms)
    assert found.times_ms.tolist() == each.times_ms.tolist()
    for got, of_each in ((found.values, each.values), (found.low, each.low), (found.high, each.high)):
        np.testing.assert_array_equal(got["time_lag"], of_each["time_lag"].max(axis=0))
        np.testing.assert_array_equal(got["capacity"], of_each["capacity"].min(axis=0))
    assert found.high["time_lag"].max() == 59.0


def test_each_object_can_be_read_as_a_separate_series(log: Broker) -> None:
    found = read_metrics_by_object(
        log.id, Kind.QUEUE, [1, 0], ["growth", "redeliver_ratio"], *_get_range(), step_ms=POLL
    )
    assert found.slots.tolist() == [1, 0]
    np.testing.assert_allclose(found.values["growth"][0], -60.0)
    np.testing.assert_allclose(found.values["growth"][1], 120.0)
    np.testing.assert_allclose(found.values["redeliver_ratio"][1], 0.5)


@all_cases(
    ("name", "by", "order"),
    [
        ("growth", "mean", [0, 1]),
        ("growth", "last", [0, 1]),
        ("total", "mean", [1, 0]),
        ("total", "min", [1, 0]),
        ("redeliver_ratio", "mean", [0, 1]),
        ("time_lag", "max", [0, 1]),
        ("time_lag", "mean", [1, 0]),
        ("drain_time", "last", [0, 1]),
    ],
)
def test_queues_are_ranked_by_the_given_metric(log: Broker, name: str, by: str, order: list[int]) -> None:
    found = rank_objects_by_metric(log.id, Kind.QUEUE, name, 5, *_get_range(), by=by)  # type: ignore[arg-type]
    assert [one.slot for one in found] == order
    assert [one.slot for one in rank_objects_by_metric(log.id, Kind.QUEUE, name, 1, *_get_range(), by=by)] == order[:1]  # type: ignore[arg-type]


def test_unknown_metric_raises_and_missing_data_is_nan(log: Broker) -> None:
    with pytest.raises(UnknownMetricError, match="no queue metric named 'speed'"):
        read_metrics(log.id, Kind.QUEUE, [0], ["speed"], *_get_range())
    found = read_metrics(log.id, Kind.QUEUE, [7], ["growth", "prefetch_used"], *_get_range(), step_ms=POLL)
    assert np.isnan(found.values["prefetch_used"]).all()
