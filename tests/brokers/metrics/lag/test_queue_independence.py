"""Tests that a queue's lag and state depend only on its own metrics."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.consumer_states.queue_trends import METRICS, QueuePoll, QueueTrends
from brokers.metrics.consumer_states.state import update_consumer_states
from brokers.metrics.counters.statistics_interval import QueueCounters
from brokers.metrics.lag.arrivals import wrap_to_uint32
from brokers.metrics.lag.time_lag import LagModel, compute_lag
from tests.support.examples import scale_examples

pytestmark = pytest.mark.slow
QUEUES = 5


@st.composite
def histories(draw: st.DrawFn) -> list[tuple[int, dict[int, dict[str, float]]]]:
    """Draw each poll's time and metrics by slot, with counter resets, purges, late polls and missing data."""
    rows = []
    at_ms = 1_700_000_000_000
    figures = {slot: dict.fromkeys(METRICS, 0.0) for slot in range(QUEUES)}
    for _ in range(draw(st.integers(2, 14))):
        at_ms += draw(st.sampled_from([5000, 5000, 5000, 4990, 12_000, 70_000]))
        told = {}
        for slot, now in figures.items():
            what = draw(
                st.sampled_from(["rests", "rests", "flows", "flows", "drains", "purged", "anew", "away", "silent"])
            )
            into = float(draw(st.integers(0, 40))) if what in {"flows", "anew"} else 0.0
            if what == "anew":
                now.update(dict.fromkeys(METRICS, 0.0))
            depth = now["ready"] + now["unacked"] + into
            left = min(depth, float(draw(st.integers(0, 40)))) if what in {"flows", "drains"} else 0.0
            now["published"] += into
            for name in ("acknowledged", "delivered"):
                now[name] += left
            depth = 0.0 if what == "purged" else depth - left
            now["unacked"] = min(depth, float(draw(st.integers(0, 3))))
            now["ready"], now["consumers"] = depth - now["unacked"], float(draw(st.integers(0, 1)))
            now["stream_lag"] = np.nan
            if what != "away":
                told[slot] = {name: np.nan if what == "silent" and name == "published" else now[name] for name in now}
        rows.append((at_ms, told))
    return rows


def build_columns(told: dict[int, dict[str, float]]) -> tuple[np.ndarray, dict[str, np.ndarray]]:
    slots = np.array(sorted(told), dtype=np.uint32)
    return slots, {name: np.array([told[slot][name] for slot in sorted(told)], dtype=np.float64) for name in METRICS}


def compute_lags(
    rows: list[tuple[int, dict[int, dict[str, float]]]], *, live: bool
) -> list[dict[int, tuple[float, float]]]:
    ages, found = LagModel(), []
    for at_ms, told in rows:
        slots, figures = build_columns(told)
        reading = QueueCounters(
            at_ms,
            slots,
            figures["ready"] + figures["unacked"],
            figures["published"],
            figures["acknowledged"],
            live,
            figures["unacked"],
            figures["redelivered"],
        )
        lag = compute_lag(ages, reading)
        found.append(dict(zip(slots.tolist(), zip(lag.time_lag, lag.source, strict=True), strict=True)))
    return found


@settings(max_examples=scale_examples(60), deadline=None)
@given(histories(), st.booleans())
def test_lag_is_independent_of_other_queues(rows: list[tuple[int, dict[int, dict[str, float]]]], live: bool) -> None:
    together = compute_lags(rows, live=live)
    for slot in range(QUEUES):
        alone = compute_lags(
            [(at_ms, {one: told[one] for one in told if one == slot}) for at_ms, told in rows], live=live
        )
        for number, found in enumerate(alone):
            for value, other in zip(found.get(slot, ()), together[number].get(slot, ()), strict=True):
                assert value == other or (np.isnan(value) and np.isnan(other)), (number, slot, found, together[number])


@settings(max_examples=scale_examples(60), deadline=None)
@given(histories(), st.booleans())
def test_arrival_counts_never_decrease(rows: list[tuple[int, dict[int, dict[str, float]]]], live: bool) -> None:
    ages = LagModel()
    for at_ms, told in rows:
        slots, figures = build_columns(told)
        total = figures["ready"] + figures["unacked"]
        compute_lag(ages, QueueCounters(at_ms, slots, total, figures["published"], figures["acknowledged"], live))
        entered = [ages.arrivals._counts[ages.arrivals._rows[place]] for place in range(len(ages.arrivals))]
        assert all((np.diff(np.array(entered), axis=0).astype(np.int32) >= 0).flat), entered


@settings(max_examples=scale_examples(60), deadline=None)
@given(histories())
def test_consumer_state_is_independent_of_other_queues(
    rows: list[tuple[int, dict[int, dict[str, float]]]],
) -> None:
    memories = {slot: QueueTrends() for slot in (*range(QUEUES), None)}
    for at_ms, told in rows:
        states: dict[int | None, dict[int, float]] = {}
        for slot, memory in memories.items():
            slots, figures = build_columns({one: told[one] for one in told if slot is None or one == slot})
            none = np.zeros(len(slots), dtype=np.bool_)
            before = {name: values.copy() for name, values in memory.columns.items()}
            memories[slot], found = update_consumer_states(memory, QueuePoll(at_ms, slots, figures, none, none, none))
            states[slot] = dict(zip(slots.tolist(), found.tolist(), strict=True))
            for name, values in before.items():
                np.testing.assert_array_equal(values, memory.columns[name])
        alone = {slot: state for one, found in states.items() if one is not None for slot, state in found.items()}
        np.testing.assert_equal(alone, states[None])


@given(st.lists(st.integers(-(2**53), 2**53)))
def test_arrival_counts_wrap_around_at_32_bits(numbers: list[int]) -> None:
    assert wrap_to_uint32(np.array(numbers, dtype=np.float64)).tolist() == [number % 2**32 for number in numbers]
