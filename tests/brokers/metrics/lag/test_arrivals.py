"""Tests for the compact history of cumulative message arrivals."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.lag.arrivals import SPACING, ArrivalHistory, wrap_to_uint32
from tests.support.cases import all_cases
from tests.support.examples import scale_examples

SLOTS = np.array([3, 8], dtype=np.uint32)


def make_history(count: int, step_ms: int = 5_000, pace: float = 10.0) -> ArrivalHistory:
    found = ArrivalHistory()
    found.set_tracked_queues(SLOTS, wrap_to_uint32(np.zeros(2)))
    for place in range(count):
        found.append(1_000 + place * step_ms, wrap_to_uint32(np.array([pace * place, 0.0])))
    return found


@pytest.mark.gate
def test_older_samples_are_kept_at_a_lower_resolution() -> None:
    history = make_history(20_000)
    assert len(history) < 400
    ages = history.times_ms[-1] - np.array(history.times_ms)
    gaps = -np.diff(ages)
    assert (gaps <= np.maximum(5_000, SPACING * ages[:-1])).all()


@settings(max_examples=scale_examples(50), deadline=None)
@given(st.integers(2, 2_000), st.floats(0.5, 19_000))
def test_oldest_messages_arrival_time_is_estimated_from_queue_depth(count: int, behind: float) -> None:
    history = make_history(count)
    counts = wrap_to_uint32(np.array([10.0 * (count - 1), 0.0]))
    entered, older = history.estimate_arrival_times(counts, np.array([behind, 0.5]))
    if behind > 10.0 * (count - 1):
        assert older[0]
        return
    assert not older[0]
    assert entered[0] == pytest.approx(history.times_ms[-1] - behind * 500, abs=600)
    assert older[1], "nothing ever came into the other queue"


def test_arrival_counts_wrap_around_on_overflow() -> None:
    history = ArrivalHistory()
    history.set_tracked_queues(SLOTS, wrap_to_uint32(np.zeros(2)))
    begin = 2.0**32 - 25
    for place in range(10):
        history.append(place * 1_000, wrap_to_uint32(np.array([begin + 10 * place, 0.0])))
    entered, older = history.estimate_arrival_times(wrap_to_uint32(np.array([begin + 90, 0.0])), np.array([70.0, 1.0]))
    assert not older[0]
    assert entered[0] == pytest.approx(2_000)


def test_history_survives_adding_and_removing_queues() -> None:
    history = make_history(10)
    more = np.array([3, 5, 8], dtype=np.uint32)
    history.set_tracked_queues(more, wrap_to_uint32(np.array([0.0, 7.0, 0.0])))
    history.append(100_000, wrap_to_uint32(np.array([90.0, 9.0, 0.0])))
    entered, _ = history.estimate_arrival_times(wrap_to_uint32(np.array([90.0, 9.0, 0.0])), np.array([45.0, 1.0, 0.5]))
    assert entered[0] == pytest.approx(1_000 + 4.5 * 5_000, abs=600)
    assert 46_000 < entered[1] < 100_000
    history.set_tracked_queues(SLOTS, wrap_to_uint32(np.zeros(2)))
    again, _ = history.estimate_arrival_times(wrap_to_uint32(np.array([90.0, 0.0])), np.array([45.0, 0.5]))
    assert again[0] == entered[0]


def list_arrival_counts(history: ArrivalHistory) -> list[int]:
    """Return the first queue's cumulative arrivals at each sample."""
    return [int(history._counts[row, 0]) for row in history._rows]


def test_overestimated_arrival_counts_are_corrected() -> None:
    history = make_history(10)
    history.append(60_000, wrap_to_uint32(np.array([150.0, 0.0])))
    history.append(65_000, wrap_to_uint32(np.array([70.0, 0.0])))
    history.clamp_history_to_current_counts(np.array([0]), wrap_to_uint32(np.array([70.0])))
    entered, older = history.estimate_arrival_times(wrap_to_uint32(np.array([70.0, 0.0])), np.array([0.5, 0.5]))
    # The last arrival is the 70th message, at the eighth sample.
    assert not older[0]
    assert entered[0] == pytest.approx(1_000 + 7 * 5_000, abs=600)
    assert list_arrival_counts(history) == sorted(list_arrival_counts(history))


@all_cases("now", [130.0, 90.0, 60.0])
def test_estimated_arrivals_are_corrected_by_real_counts(now: float) -> None:
    """The last real count was 90. The new count is above, equal to or below it."""
    history = make_history(10)
    for moment, guess in ((51_000, 100.0), (56_000, 140.0), (61_000, 150.0), (66_000, now)):
        history.append(moment, wrap_to_uint32(np.array([guess, 0.0])))
    columns, counts = np.array([0]), wrap_to_uint32(np.array([now]))
    history.correct_estimated_counts(columns, 46_000, wrap_to_uint32(np.array([90.0])), counts, np.array([True]))
    ages = [
        float(66_000 - history.estimate_arrival_times(counts, np.array([behind - 0.5]), columns)[0][0])
        for behind in range(1, int(now) + 1)
    ]
    assert ages == sorted(ages)
    assert list_arrival_counts(history) == sorted(list_arrival_counts(history))
    assert ages[-1] == pytest.approx(65_000, abs=600)
    if now == 130.0:
        # The estimate's shape is kept: most messages arrive in the second of four spans.
        assert sum(10_000 <= age <= 15_000 for age in ages) == pytest.approx(40 * 40 / 80, abs=2)
    else:
        assert ages[0] == pytest.approx(66_000 - (1_000 + now * 500), abs=600)


def test_memory_is_bounded_for_100_000_queues() -> None:
    history = ArrivalHistory()
    slots = np.arange(100_000, dtype=np.uint32)
    history.set_tracked_queues(slots, wrap_to_uint32(np.zeros(len(slots))))
    at = 0
    for _ in range(700):
        at = int(at * 1.02) + 5_000
        history.append(at, wrap_to_uint32(np.full(len(slots), float(at))))
    assert history._counts.nbytes <= 200e6
