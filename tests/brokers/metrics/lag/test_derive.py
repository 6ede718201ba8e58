"""Tests for slope, drain time and ratio calculations."""

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from brokers.metrics.derive import (
    LATE_SLOPE_MS,
    compute_drain_time,
    compute_latest_slope,
    compute_ratio,
    compute_rolling_slope,
)
from tests.support.cases import all_cases

POLLS = np.arange(0, 125_000, 5_000)


def test_slope_is_computed_for_a_straight_line() -> None:
    found = compute_rolling_slope(POLLS, 100 + POLLS / 1000 * 3.0, 60_000)
    assert np.isnan(found[:6]).all(), "half a minute is not enough to tell"
    assert found[6:] == pytest.approx(3.0)


def test_slope_smooths_out_batched_acknowledgments() -> None:
    """Consumers acknowledge in batches: 100 messages arrive per poll and 1,000 leave every tenth."""
    saw = np.array([(i % 10) * 100.0 for i in range(len(POLLS))])
    whole = compute_rolling_slope(POLLS, saw, 60_000)[12:]
    ends = (saw[12:] - saw[:-12]) / 60.0
    assert np.abs(whole).max() < np.abs(ends).max()


def test_large_constant_backlog_has_zero_slope() -> None:
    """Rounding errors must not accumulate over two days of polls."""
    found = compute_rolling_slope(np.arange(34_560) * 5_000, np.full(34_560, 1e9), 65_000)
    assert (found[12:] == 0).all()


def test_constant_depth_after_burst_has_zero_slope() -> None:
    values = np.full(34_560, 12_000.0)
    values[:40] = np.arange(40) * 300.0
    values[500:510] = np.nan
    found = compute_rolling_slope(np.arange(34_560) * 5_000, values, 60_000)[60:]
    assert (found[~np.isnan(found)] == 0).all()
    assert np.isnan(found).sum() < 20
    at = np.arange(13) * 5_000
    assert compute_latest_slope(at, np.full((1, 13), 0.1), 60_000) == 0


@example([0.0, float("nan"), 6.0], 30_001)
@given(
    values=st.lists(st.one_of(st.floats(0, 1e9), st.just(float("nan"))), min_size=2, max_size=40),
    step_ms=st.integers(1_000, 60_000),
)
def test_slope_matches_polyfit(values: list[float], step_ms: int) -> None:
    times = np.arange(len(values)) * step_ms
    found = compute_rolling_slope(times, np.array(values), 60_000)[-1]
    inside = times >= times[-1] - 60_000
    known = inside & ~np.isnan(values)
    if np.isnan(values[-1]) or known.sum() < 2 or times[-1] - times[known][0] < 30_000:
        earlier = np.flatnonzero(~inside & ~np.isnan(values) & (times >= times[-1] - LATE_SLOPE_MS))[-1:]
        late = [(values[-1] - values[last]) / (times[-1] - times[last]) * 1000 for last in earlier]
        assert [found] == pytest.approx(late or [np.nan], abs=1e-9 * max([1.0, *values]), nan_ok=True)
        return
    line = np.polyfit(times[known] / 1000.0, np.array(values)[known], 1)[0]
    assert found == pytest.approx(line, abs=1e-9 * max(1.0, np.nanmax(values)), rel=1e-6)


def test_slopes_computed_together_match_those_computed_separately() -> None:
    random = np.random.default_rng(7)
    many = random.integers(0, 1000, (5, len(POLLS))).astype(float)
    many[2, 3:9] = np.nan
    together = compute_rolling_slope(POLLS, many, 60_000)
    for row in range(5):
        np.testing.assert_allclose(together[row], compute_rolling_slope(POLLS, many[row], 60_000))
    many[3, -1] = np.nan
    together = compute_rolling_slope(POLLS, many, 60_000)
    np.testing.assert_allclose(compute_latest_slope(POLLS, many, 60_000), together[:, -1])


@all_cases(
    ("total", "pace", "seconds"),
    [
        (600.0, -10.0, 60.0),
        (600.0, 10.0, np.inf),
        (600.0, 0.0, np.inf),
        (600.0, -0.001, np.inf),  # less than one message in the span counts as constant
        (0.0, np.nan, 0.0),
        (0.0, -10.0, 0.0),
        (600.0, np.nan, np.nan),
        (np.nan, -10.0, np.nan),
    ],
)
def test_drain_time_is_computed_from_the_backlog_trend(total: float, pace: float, seconds: float) -> None:
    found = compute_drain_time(np.array([total]), np.array([pace]), 60)
    np.testing.assert_equal(found, [seconds])


def test_ratio_with_zero_denominator_is_unknown() -> None:
    np.testing.assert_equal(
        compute_ratio(np.array([0.0, 1.0, np.nan]), np.array([0.0, 4.0, 2.0])), [np.nan, 0.25, np.nan]
    )
