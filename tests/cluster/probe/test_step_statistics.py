"""Tests for a probe step's typical duration and when it counts as slow."""

import pytest

from brokers.cluster.probe.step_statistics import compute_percentile, compute_step_medians, is_slow


def test_median_duration_requires_at_least_five_probes():
    rounds = [[("confirm", 0.0, float(took))] for took in (5, 6, 7, 8)]
    assert compute_step_medians(rounds) == {}
    assert compute_step_medians([*rounds, [("confirm", 0.0, 900.0)]]) == {"confirm": 7.0}


@pytest.mark.parametrize(
    ("took", "usually", "slow"), [(212, 6.1, True), (12, 3, False), (300, 200, False), (900, None, False)]
)
def test_small_slowdowns_are_not_reported(took, usually, slow):
    assert is_slow(took, usually) is slow


def test_percentile_is_not_interpolated():
    values = [float(value) for value in range(1, 101)]
    assert (
        compute_percentile(values, 0.5),
        compute_percentile(values, 0.99),
        compute_percentile(values[:1], 0.99),
    ) == (50, 99, 1)
