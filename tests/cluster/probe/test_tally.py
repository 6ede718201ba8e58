"""Counting in a load test: percentiles and confirms."""

import random
from collections import Counter

import pytest

from brokers.cluster.probe.load.tally import ClientCounters, compute_histogram_buckets, compute_percentile_ms
from brokers.cluster.probe.step_statistics import compute_percentile
from brokers.rabbitmq.amqp.channel import Confirm


def test_percentiles_are_accurate_to_half_a_percent():
    chance = random.Random(1)
    latencies = sorted(int(chance.lognormvariate(16, 2)) for _ in range(10_000))
    for share in (0.5, 0.95, 0.99):
        exact = compute_percentile(latencies, share) / 1e6
        assert compute_percentile_ms(Counter(compute_histogram_buckets(latencies)), share) == pytest.approx(
            exact, rel=0.0051
        )


def test_unmeasured_values_are_none():
    figures = ClientCounters(sent=5).compute_metrics(1, with_confirms=False)
    assert (figures.p99_ms, figures.confirmed, figures.nacked) == (None, None, None)


def test_publisher_confirms_can_arrive_out_of_order():
    assert Confirm(3, multiple=False, ok=False).get_settled_tags([1, 2, 3, 4, 5]) == [3]
    assert Confirm(4, multiple=True, ok=True).get_settled_tags([1, 2, 4, 5]) == [1, 2, 4]
    assert Confirm(3, multiple=False, ok=True).get_settled_tags([5]) == []
