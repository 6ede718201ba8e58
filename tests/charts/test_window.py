"""Tests for parsing a chart's time window from URL parameters."""

from hypothesis import given
from hypothesis import strategies as st

from dashboard.core.time_range.window import (
    MAX_POINTS,
    RANGES,
    Window,
    build_rolling_window,
    choose_step_ms,
    parse_window,
)
from tests.support.cases import all_cases

NOW = 1_790_000_000_000
texts = st.one_of(st.text(max_size=30), st.integers(-(10**20), 10**20).map(str), st.sampled_from(["1h", "all", ""]))
asked = st.dictionaries(st.sampled_from(["range", "from", "to", "other"]), texts, max_size=4)


@given(asked, st.one_of(st.none(), st.integers(0, NOW)))
def test_any_parameters_give_a_valid_time_range(params: dict[str, str], oldest: int | None) -> None:
    window = parse_window(params, NOW, oldest)
    assert 0 <= window.start_ms < window.end_ms <= NOW
    assert window.step_ms > 0
    assert (window.end_ms - window.start_ms) / window.step_ms <= MAX_POINTS + 1


@given(asked, st.one_of(st.none(), st.integers(0, NOW)))
def test_time_range_round_trips_through_the_query_string(params: dict[str, str], oldest: int | None) -> None:
    window = parse_window(params, NOW, oldest)
    again = parse_window(window.query, NOW, oldest)
    assert again == Window(window.start_ms, window.end_ms, window.step_ms, window.range)


@all_cases("name", RANGES)
def test_rolling_time_range_starts_on_a_sample_boundary(name: str) -> None:
    first = build_rolling_window(name, NOW, NOW - 7_000_000)
    later = build_rolling_window(name, NOW + 5_000, NOW - 7_000_000)
    assert first.start_ms % first.step_ms == later.start_ms % later.step_ms == 0
    assert first.step_ms == later.step_ms


def test_future_end_is_clamped_to_now() -> None:
    window = parse_window({"from": str(NOW - 3_600_000), "to": "9999999999999"}, NOW, None)
    assert (window.start_ms, window.end_ms, window.problem) == (NOW - 3_600_000, NOW, "")


def test_time_range_never_starts_before_the_oldest_data() -> None:
    new, later = build_rolling_window("1h", NOW, NOW - 600_000), build_rolling_window("1h", NOW, NOW - 7_200_000)
    assert NOW - new.start_ms == 600_000
    assert NOW - later.start_ms == 3_600_000
    assert new.step_ms == later.step_ms


def test_longest_time_range_covers_all_history() -> None:
    window = build_rolling_window("all", NOW, NOW - 90_000_000)
    assert window.start_ms <= NOW - 90_000_000
    assert build_rolling_window("all", NOW, None).end_ms - build_rolling_window("all", NOW, None).start_ms >= 300_000


@all_cases(
    ("params", "says"),
    [
        ({"range": "<script>"}, "Unknown time range"),
        ({"from": "10"}, "Invalid time range"),
        ({"from": "20", "to": "10"}, "ends before it starts"),
        ({"from": "x", "to": "10"}, "Invalid time range"),
        ({"from": str(NOW + 1), "to": str(NOW + 99)}, "in the future"),
        ({"from": "1" * 30, "to": "2" * 30}, "Invalid time range"),
    ],
)
def test_invalid_range_reports_an_error(params: dict[str, str], says: str) -> None:
    window = parse_window(params, NOW, None)
    assert window.is_rolling
    assert says in window.problem


@given(st.integers(1, 400 * 86_400_000))
def test_resolution_keeps_the_point_count_within_the_limit(span: int) -> None:
    step = choose_step_ms(span)
    assert span / step <= MAX_POINTS
    assert step == 1000 or span / step > MAX_POINTS / 5
