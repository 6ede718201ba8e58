"""The usual range, computed from earlier weeks."""

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.usual_range.method import MARGIN_STEPS, compute_ratio_to_usual_bound, compute_usual_range
from dashboard.charts.queries.usual import format_usual_range

STEPS = 2 * MARGIN_STEPS + 1


def compute_range(*weeks):
    usual = compute_usual_range(0, np.array([np.broadcast_to(week, (1, STEPS)) for week in weeks], float))
    return usual.low.item(), usual.high.item(), usual.weeks.item()


def test_outliers_are_kept_if_history_is_short():
    assert compute_range(10) == (10, 10, 1)
    assert compute_range(10, 0, 500) == (0, 500, 3)


def test_usual_range_excludes_the_lowest_and_highest_week():
    assert compute_range(10, 0, 12, 500, 11) == (10, 12, 5)


def test_usual_range_includes_spikes_from_neighboring_hours():
    job = np.zeros(STEPS)
    job[MARGIN_STEPS + 6] = 300
    assert compute_range(job, job[::-1]) == (0, 300, 2)


def test_week_with_a_long_data_gap_is_ignored():
    gap = np.full(STEPS, 99.0)
    gap[:5] = np.nan
    assert compute_range(gap, 10) == (10, 10, 1)
    low, high, weeks = compute_range(gap)
    assert (np.isnan(low), np.isnan(high), weeks) == (True, True, 0)


@given(st.lists(st.lists(st.floats(0, 1e9), min_size=STEPS, max_size=STEPS), min_size=1, max_size=6))
def test_at_most_two_weeks_fall_outside_the_usual_range(weeks):
    low, high, _ = compute_range(*weeks)
    assert low <= high
    assert sum(min(week) < low or max(week) > high for week in weeks) <= (2 if len(weeks) >= 4 else 0)


def test_idle_and_rarely_used_queues_are_not_flagged_as_unusual():
    values, bounds = np.array([0.0, 0.0, 0.0, np.nan]), np.array([20, 0.001, np.nan, 0])
    np.testing.assert_equal(
        compute_ratio_to_usual_bound(values, bounds, "messages/s", below=True), [0, 1, np.nan, np.nan]
    )
    np.testing.assert_equal(
        compute_ratio_to_usual_bound(np.array([3.0, 900]), np.array([0, 300]), "messages", below=False), [0.3, 3]
    )


def test_displayed_range_rounds_minimum_down_and_maximum_up():
    assert format_usual_range("ready", 1049, 3910) == "Usually 1,000–4,000"
    assert format_usual_range("ready", 0, 0) == "Usually 0"
    assert format_usual_range("ready", 0.2, 2.1) == "Usually 0–3"
    assert format_usual_range("publish_rate", 0.456, 42.2) == "Usually 0.45–43/s"
    assert format_usual_range("time_lag", 25.2, 40) == "Usually 25–40 s"
    assert format_usual_range("time_lag", 25.2, 300) == "Usually 25 s to 5 min"
