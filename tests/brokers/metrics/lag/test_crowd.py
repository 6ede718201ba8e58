"""Tests for lag accuracy over twenty simulated queues of each traffic pattern."""

import pytest

from tests.brokers.metrics.lag.crowd import KINDS, score_estimates
from tests.support.cases import all_cases

# The maximum fraction of approximate estimates, on 3.10 and since 4.0.
ABOUT = {
    "plain": (0.25, 0.03),
    "bursts": (0.45, 0.06),
    "reject": (0.56, 0.12),
    "letters": (0.46, 0.30),
    "mixed": (0.50, 0.11),
    "expiring": (0.85, 0.37),
}


@pytest.mark.slow
@all_cases("kind", KINDS)
def test_lag_is_accurate_with_real_time_counters(kind: str) -> None:
    score = score_estimates(kind, live=True, queues=20, seed=11)
    assert score.wrong <= 0.008 * score.moments
    assert score.within >= 0.94 * score.moments
    assert score.about <= ABOUT[kind][1] * score.moments


@pytest.mark.slow
@all_cases("kind", KINDS)
def test_lag_is_accurate_with_delayed_counters(kind: str) -> None:
    """The remaining errors are rate changes within a statistics interval, which no metric shows yet."""
    score = score_estimates(kind, live=False, queues=20, seed=11, missing=0.25)
    assert score.wrong <= 0.0125 * score.moments
    assert score.within >= 0.89 * score.moments
    assert score.about <= ABOUT[kind][0] * score.moments
