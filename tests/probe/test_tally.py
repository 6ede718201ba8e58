"""Counting in a load test: percentiles and confirms."""

import random
from collections import Counter

import pytest

from brokers.probe.load.tally import Tally, buckets, percentile_ms
from brokers.probe.step_statistics import percentile
from brokers.rabbitmq.amqp.channel import Confirm


def test_percentiles_are_exact_to_half_a_percent():
    chance = random.Random(1)
    latencies = sorted(int(chance.lognormvariate(16, 2)) for _ in range(10_000))
    for share in (0.5, 0.95, 0.99):
        exact = percentile(latencies, share) / 1e6
        assert percentile_ms(Counter(buckets(latencies)), share) == pytest.approx(exact, rel=0.0051)


def test_what_was_not_measured_is_unknown():
    figures = Tally(sent=5).figures(1, with_confirms=False)
    assert (figures.p99_ms, figures.confirmed, figures.nacked) == (None, None, None)


def test_confirms_may_come_out_of_order():
    assert Confirm(3, multiple=False, ok=False).covers([1, 2, 3, 4, 5]) == [3]
    assert Confirm(4, multiple=True, ok=True).covers([1, 2, 4, 5]) == [1, 2, 4]
    assert Confirm(3, multiple=False, ok=True).covers([5]) == []
