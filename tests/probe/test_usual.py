"""What a step usually takes, and from when on it is slow."""

import pytest

from brokers.probe.step_statistics import is_slow, percentile, usual


def test_a_few_rounds_say_nothing_of_what_is_usual():
    rounds = [[("confirm", 0.0, float(took))] for took in (5, 6, 7, 8)]
    assert usual(rounds) == {}
    assert usual([*rounds, [("confirm", 0.0, 900.0)]]) == {"confirm": 7.0}


@pytest.mark.parametrize(
    ("took", "usually", "slow"), [(212, 6.1, True), (12, 3, False), (300, 200, False), (900, None, False)]
)
def test_slow_is_several_times_as_long_and_long_enough_to_matter(took, usually, slow):
    assert is_slow(took, usually) is slow


def test_a_percentile_is_a_value_that_was_measured():
    values = [float(value) for value in range(1, 101)]
    assert (percentile(values, 0.5), percentile(values, 0.99), percentile(values[:1], 0.99)) == (50, 99, 1)
