"""Tests for aligning series to a common time grid."""

import numpy as np
from hypothesis import given, settings
from hypothesis import strategies as st

from dashboard.charts.plots.grid import (
    align_to_grid,
    build_time_grid,
    get_length_without_trailing_nans,
    select_polled_times,
)

STEP = 5_000


def on(times: list[int], values: list[float], end: int = 60_000) -> list[float]:
    at = build_time_grid(0, end, STEP)
    return align_to_grid(np.array(times, dtype=np.int64), at, STEP).resample(np.array(values, dtype=float)).tolist()


def test_resampling_keeps_the_last_sample_of_each_interval() -> None:
    assert on([0, 2_000, 5_000, 10_000], [1, 2, 3, 4], 10_000) == [2, 3, 4]


def test_delayed_sample_does_not_create_a_gap() -> None:
    # The third poll slipped into the next step.
    assert on([0, 5_100, 15_001, 20_000], [1, 2, 3, 4], 20_000) == [1, 2, 2, 3, 4]


def test_steps_without_any_poll_are_left_out() -> None:
    samples = [np.array([100, 41_000]), np.array([6_000])]
    assert select_polled_times(build_time_grid(0, 60_000, STEP), samples, STEP).tolist() == [0, 5_000, 40_000]


def test_resampling_preserves_gaps() -> None:
    found = on([0, 5_000, 10_000, 25_000, 40_000, 45_000], [1, 2, 3, np.nan, 4, 5], 45_000)
    assert found[:3] == [1, 2, 3]
    assert np.isnan(found[3:8]).all()
    assert found[8:] == [4, 5]


def test_resampling_preserves_unknown_values() -> None:
    found = on([0, 60_000, 90_000, 120_000, 180_000], [1, 2, np.nan, 3, 4], 180_000)
    assert np.isnan(found[19:24]).all()


def test_sparse_samples_are_carried_forward() -> None:
    assert on([0, 60_000, 120_000], [1, 2, 3], 120_000) == [1.0] * 12 + [2.0] * 12 + [3.0]


def test_resampling_gives_no_values_after_the_newest_sample() -> None:
    found = on([0, 5_000], [1, 2], 20_000)
    assert found[:2] == [1, 2]
    assert np.isnan(found[2:]).all()
    assert get_length_without_trailing_nans([np.array(found)]) == 2


def test_resampling_an_empty_series_gives_no_values() -> None:
    assert np.isnan(on([], [])).all()
    assert get_length_without_trailing_nans([]) == 0


@given(st.lists(st.integers(0, 600_000), min_size=1, max_size=80, unique=True).map(sorted), st.integers(500, 100_000))
@settings(deadline=None)
def test_resampling_never_invents_values(times: list[int], step: int) -> None:
    at = build_time_grid(0, 600_000, step)
    found = align_to_grid(np.array(times, dtype=np.int64), at, step).resample(np.array(times, dtype=float))
    for begin, value in zip(at.tolist(), found.tolist(), strict=True):
        inside = [time for time in times if begin <= time < begin + step]
        if inside:
            assert value == inside[-1]
        elif not np.isnan(value):
            before = [time for time in times if time < begin]
            assert value == before[-1]
            assert any(time >= begin + step for time in times)
