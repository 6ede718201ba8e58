"""Tests for sparkline path data."""

import math
import re

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from dashboard.core.cells import SparklinePaths
from dashboard.core.sparkline import (
    HEADROOM,
    HEIGHT,
    HOUR_POINTS,
    WIDTH,
    render_sparkline,
    render_sparklines,
    resample_to_minutes,
)
from tests.support.cases import all_cases

figure = st.floats(min_value=0, max_value=1e12, allow_nan=False)
points = st.lists(st.none() | figure | st.just(math.nan), max_size=70)

_PATH = re.compile(r"M[\d.]+ [\d.]+(?:h\.01|(?:L[\d.]+ [\d.]+)+)")


def is_known(value: float | None) -> bool:
    return value is not None and not math.isnan(value)


def split_into_runs(values: list[float | None]) -> list[list[float]]:
    """Return the runs of known values between the unknown ones."""
    found: list[list[float]] = [[]]
    for value in values:
        if is_known(value):
            found[-1].append(value)  # type: ignore[arg-type]
        elif found[-1]:
            found.append([])
    return [run for run in found if run]


def parse_path(path: str) -> list[list[tuple[float, float]]]:
    """Return the points of each sub-path."""
    assert "".join(_PATH.findall(path)) == path
    return [
        [(float(x), float(y)) for x, y in re.findall(r"([\d.]+) ([\d.]+)", part)]
        for part in path.replace("h.01", "").split("M")[1:]
    ]


@given(points, points, st.sampled_from([0, 50]))
def test_consecutive_known_values_form_one_line_segment(
    values: list[float | None], second: list[float | None], floor: float
) -> None:
    spark = render_sparkline(values, second=second, floor=floor)
    # The very first reading is a level line.
    times = 2 if values and not split_into_runs(values[:-1]) and not split_into_runs(second[:-1]) else 1
    assert [len(part) for part in parse_path(spark.line)] == [times * len(run) for run in split_into_runs(values)]
    assert [len(part) for part in parse_path(spark.line2)] == [times * len(run) for run in split_into_runs(second)]
    for part in parse_path(spark.line) + parse_path(spark.line2):
        places = [x for x, _ in part]
        assert places == sorted(places)
        assert all(0 <= x <= WIDTH and HEADROOM <= y <= HEIGHT for x, y in part)


@given(points)
def test_last_point_gets_a_dot_only_if_its_value_is_known(values: list[float | None]) -> None:
    spark = render_sparkline(values)
    if values and is_known(values[-1]):
        [[(x, y)]] = parse_path(spark.dot)
        assert (x, y) == parse_path(spark.line)[-1][-1]
        assert x == WIDTH
    else:
        assert spark.dot == ""


@given(st.lists(figure, min_size=2, max_size=60), st.sampled_from([0, 50]))
def test_heights_scale_linearly_from_zero(values: list[float], floor: float) -> None:
    [line] = parse_path(render_sparkline(values, floor=floor).line)
    top = max(*values, floor)
    for value, (_, y) in zip(values, line, strict=True):
        expected = HEIGHT - (HEIGHT - HEADROOM) * (value / top if top > 1e-9 else 0)
        assert y == pytest.approx(expected, abs=0.06)


def test_minimum_scale_keeps_small_values_near_the_bottom() -> None:
    [line] = parse_path(render_sparkline([14, 12, 14], floor=50).line)
    assert min(y for _, y in line) > HEIGHT * 0.7


def test_both_lines_share_one_scale() -> None:
    spark = render_sparkline([10, 10], second=[20, 20])
    assert parse_path(spark.line2)[0][0][1] == HEADROOM
    assert parse_path(spark.line)[0][0][1] == pytest.approx(HEIGHT - (HEIGHT - HEADROOM) / 2, abs=0.06)


def test_area_under_the_line_is_filled() -> None:
    assert render_sparkline([1, 2, None, 3, 4]).area.count("Z") == 2
    assert render_sparkline([1, 2], area=False).area == ""


@all_cases("values", [[], [None], [None, None], [math.nan]])
def test_sparkline_is_empty_if_all_values_are_unknown(values: list[float | None]) -> None:
    assert render_sparkline(values) == SparklinePaths()


def test_leading_unknown_values_are_skipped() -> None:
    begun = render_sparkline([3, None, 4], second=[None, 1, 2])
    assert render_sparkline([None, None, 3, None, 4], second=[None, None, None, 1, 2]) == begun


def test_infinity_is_treated_as_unknown() -> None:
    assert render_sparkline([1.0, math.inf, 2.0]) == render_sparkline([1.0, None, 2.0])


def test_short_history_is_padded_to_an_hour() -> None:
    times = np.array([1, 2, 4], dtype=np.int64) * 60_000 + 5_000
    hour = resample_to_minutes(times, np.array([7.0, 8.0, 9.0]))
    assert len(hour) == HOUR_POINTS
    assert hour[[-4, -3, -1]].tolist() == [7.0, 8.0, 9.0]
    assert np.isnan(hour[-2])
    assert np.isnan(hour[:-4]).all()


def test_hourly_sparkline_keeps_the_last_value_of_each_minute() -> None:
    times = np.array([0, 60 * 60_000, 61 * 60_000, 61 * 60_000 + 30_000], dtype=np.int64)
    hour = resample_to_minutes(times, np.array([1.0, 2.0, 3.0, 4.0]))
    assert hour[-2:].tolist() == [2.0, 4.0]
    assert np.isnan(hour[:-2]).all()
    assert np.isnan(resample_to_minutes(times[:0], np.empty(0))).all()


def test_rendering_many_sparklines_equals_rendering_each() -> None:
    values = np.random.default_rng(1).normal(20, 20, (8, HOUR_POINTS))
    values[0], values[1], values[2, :-1], values[3, :9] = np.nan, 0, np.nan, np.nan
    values[4, 30], values[5, -1] = np.inf, np.nan
    for floor, area in ((0, True), (500, False)):
        expected = [render_sparkline(row, floor=floor, area=area) for row in values.tolist()]
        assert render_sparklines(values, [floor] * 8, [area] * 8) == expected
