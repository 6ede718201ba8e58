"""Tests for the registry of stored and derived metrics."""

import numpy as np

from brokers.metrics.definition import Form, MetricAggregation
from brokers.metrics.registry import get_metric_definition, list_metric_names, list_metrics
from brokers.metrics.series.metrics import Kind, list_readable_metric_names
from tests.support.cases import all_cases


@all_cases("kind", list(Kind))
def test_registry_lists_every_stored_metric_once(kind: Kind) -> None:
    assert set(list_readable_metric_names(kind)) <= set(list_metric_names(kind))
    assert len(set(list_metric_names(kind))) == len(list_metrics(kind))


@all_cases(
    ("kind", "names"),
    [
        (
            Kind.QUEUE,
            "total growth drain_time drain_time_recent redeliver_ratio prefetch_used time_lag consumer_state",
        ),
        (Kind.VHOST, "total growth drain_time drain_time_recent redeliver_ratio confirm_gap unroutable_rate"),
        (Kind.EXCHANGE, "confirm_gap unroutable_rate confirm_rate"),
        (
            Kind.BROKER,
            "total growth confirm_gap no_confirm_rate unroutable_rate dead_letter_expired_rate channel_close_rate",
        ),
    ],
)
def test_registry_includes_derived_metrics(kind: Kind, names: str) -> None:
    assert set(names.split()) <= set(list_metric_names(kind))


@all_cases("kind", list(Kind))
def test_every_metric_is_documented(kind: Kind) -> None:
    for one in list_metrics(kind):
        assert one.says, one.name
        assert one.formula, one.name
        assert one.source, one.name
        assert one.unit, one.name
        assert one.label, one.name


@all_cases("kind", list(Kind))
def test_derived_metrics_depend_only_on_existing_metrics(kind: Kind) -> None:
    for one in list_metrics(kind):
        if one.form is Form.DERIVED:
            assert set(one.needs) <= set(list_readable_metric_names(kind))
            assert one.compute is not None
            columns = {name: np.array([8.0, np.nan]) for name in (*one.needs, "pace")}
            found = one.compute(columns)
            assert not np.isnan(found[0])
            assert np.isnan(found[1]), f"{one.name} of unknown figures is unknown"


def test_metrics_aggregate_by_max_min_or_sum() -> None:
    lag = get_metric_definition(Kind.QUEUE, "time_lag")
    capacity = get_metric_definition(Kind.QUEUE, "capacity")
    ready = get_metric_definition(Kind.QUEUE, "ready")
    assert lag is not None
    assert capacity is not None
    assert ready is not None
    assert (lag.over, capacity.over, ready.over) == (
        MetricAggregation.MAX,
        MetricAggregation.MIN,
        MetricAggregation.SUM,
    )
