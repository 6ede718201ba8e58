"""Tests that summed counters never fall or jump when their parts change."""

import math

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from brokers.polling.snapshot.counters import (
    RawCounters,
    compute_counter_increases,
    compute_counter_running_total,
    decode_raw_counters,
    encode_raw_counters,
)


def make_parts(**counts: float) -> RawCounters:
    return RawCounters("prometheus", {name: {"published": value} for name, value in counts.items()})


def test_sum_is_initialized_from_the_current_counters() -> None:
    assert compute_counter_running_total("published", make_parts(a=5, b=7), None, math.nan) == 12


def test_sum_grows_by_the_increase_of_each_counter() -> None:
    assert compute_counter_running_total("published", make_parts(a=8, b=7), make_parts(a=5, b=7), 100) == 103


def test_decreasing_counter_is_treated_as_a_restart() -> None:
    assert compute_counter_running_total("published", make_parts(a=2, b=9), make_parts(a=500, b=7), 1000) == 1004


def test_new_node_does_not_inflate_the_sum() -> None:
    assert compute_counter_running_total("published", make_parts(a=6, b=1_000_000), make_parts(a=5), 10) == 11


def test_removed_node_does_not_lower_the_sum() -> None:
    assert (
        compute_counter_running_total("published", make_parts(a=6), make_parts(a=5, b=1_000_000), 1_000_005)
        == 1_000_006
    )


def test_sum_is_unknown_if_any_counter_is_unknown() -> None:
    assert math.isnan(compute_counter_running_total("published", make_parts(a=6, b=math.nan), make_parts(a=5, b=1), 6))
    assert math.isnan(compute_counter_running_total("published", RawCounters("prometheus", {}), make_parts(a=5), 6))


def test_total_does_not_jump_to_the_lifetime_count_after_being_unknown() -> None:
    for base in (RawCounters("management", {"overview": {}}), make_parts(a=math.nan)):
        assert compute_counter_running_total("published", make_parts(a=50_000), base, math.nan) == 0


def test_switching_the_data_source_restarts_the_total() -> None:
    now = RawCounters("management", {"overview": {"published": 1_000_000.0}})
    assert compute_counter_running_total("published", now, make_parts(a=5), 100) == 0


@given(st.lists(st.lists(st.integers(0, 10**6), min_size=1, max_size=4), min_size=2, max_size=12))
def test_sum_never_decreases_or_overcounts(ticks: list[list[int]]) -> None:
    base: RawCounters | None = None
    total = math.nan
    for poll in ticks:
        now = make_parts(**{f"n{index}": float(value) for index, value in enumerate(poll)})
        following = compute_counter_running_total("published", now, base, total)
        if not math.isnan(total):
            assert 0 <= following - total <= sum(poll)
        base, total = decode_raw_counters(encode_raw_counters(now)), following


def test_increases_are_computed_for_many_counters_at_once() -> None:
    now = np.array([10.0, 3.0, 8.0, np.nan, 5.0])
    base = np.array([4.0, 7.0, np.nan, 1.0, np.nan])
    in_base = np.array([True, True, False, True, True])
    found = compute_counter_increases(now, base, in_base)
    np.testing.assert_array_equal(found, [6.0, 3.0, 8.0, np.nan, 0.0])


def test_counters_can_be_encoded_and_decoded() -> None:
    held = decode_raw_counters(
        encode_raw_counters(RawCounters("prometheus", {"node:a": {"published": 3.0, "confirmed": math.nan}}))
    )
    assert held == RawCounters("prometheus", {"node:a": {"published": 3.0}})
    assert decode_raw_counters(b"") is None
    assert decode_raw_counters(b"no JSON") is None
