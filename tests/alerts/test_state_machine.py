"""Tests for the alert state machine."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.alerts.evaluation.condition import Condition
from brokers.alerts.evaluation.state_machine import ActiveAlerts, Stage, advance_alert_states, create_empty_state
from brokers.metrics.consumer_states.state import ConsumerState
from tests.brokers.metrics.states.playing import simulate_states
from tests.support.simulated.statistics import TrafficPhase

ABOVE_100 = Condition(above=100, for_ms=60_000)
SLOT = np.array([7], np.uint32)


def run_transitions(
    rule: Condition, values: list[float], *, every_ms: int = 10_000, held: ActiveAlerts | None = None
) -> list[str]:
    """Return the changes of one object as `seconds before>after`."""
    held, found = held or create_empty_state(), []
    for place, value in enumerate(values, 1):
        held, changes = advance_alert_states(rule, held, place * every_ms, SLOT, np.array([value], float))
        if changes is not None:
            before, after = Stage(changes.before[0]).name, Stage(changes.after[0]).name
            found.append(f"{place * every_ms // 1000} {before}>{after}")
    return found


def test_alert_fires_after_the_required_duration() -> None:
    assert run_transitions(ABOVE_100, [50, *[200] * 8]) == ["20 INACTIVE>PENDING", "80 PENDING>FIRING"]


def test_a_rule_without_a_duration_fires_at_once() -> None:
    assert run_transitions(Condition(above=0), [0, 1]) == ["20 INACTIVE>FIRING"]


def test_short_spike_does_not_fire() -> None:
    assert run_transitions(ABOVE_100, [200, 200, 200, 50, 50]) == ["10 INACTIVE>PENDING", "40 PENDING>INACTIVE"]


def test_flapping_value_fires_once() -> None:
    changes = run_transitions(ABOVE_100, [200] * 7 + [90, 90, 200, 200] * 20)
    assert sum(change.endswith("PENDING>FIRING") for change in changes) == 1
    assert not any(change.endswith("INACTIVE") for change in changes)


def test_alert_resolves_only_below_the_clear_threshold() -> None:
    rule = Condition(above=100, clear=20)
    assert run_transitions(rule, [200, *[50] * 20]) == ["10 INACTIVE>FIRING"]
    assert run_transitions(rule, [200, *[10] * 20])[-1] == "80 RECOVERING>INACTIVE"


def test_unknown_values_neither_fire_nor_resolve_alerts() -> None:
    unknown = [np.nan] * 50
    assert run_transitions(ABOVE_100, [200, *unknown, 200]) == ["10 INACTIVE>PENDING"]
    assert run_transitions(Condition(above=100), [200, *unknown]) == ["10 INACTIVE>FIRING"]


def test_alert_resolves_when_its_object_is_deleted() -> None:
    held, _ = advance_alert_states(Condition(above=0), create_empty_state(), 1, SLOT, np.array([5.0]))
    held, changes = advance_alert_states(Condition(above=0), held, 2, np.empty(0, np.uint32), np.empty(0), SLOT)
    assert changes is not None
    assert changes.gone.tolist() == [True]
    assert not len(held.slots)


def test_alerts_can_fire_on_a_state_or_low_value() -> None:
    assert run_transitions(Condition(states=frozenset({4, 5})), [1, 4, 5, 1]) == [
        "20 INACTIVE>FIRING",
        "40 FIRING>RECOVERING",
    ]
    assert run_transitions(Condition(below=10, clear=20), [5, 15, 25])[-1] == "30 FIRING>RECOVERING"


VALUES = st.lists(st.sampled_from([10.0, 90.0, 150.0, 300.0, np.nan]), min_size=1, max_size=60)


@given(st.lists(VALUES, min_size=2, max_size=4))
def test_objects_are_evaluated_independently(rows: list[list[float]]) -> None:
    length = min(len(row) for row in rows)
    together, alone = create_empty_state(), [create_empty_state() for _ in rows]
    slots = np.arange(len(rows), dtype=np.uint32)
    for place in range(length):
        at_ms, values = (place + 1) * 10_000, np.array([row[place] for row in rows])
        together, _ = advance_alert_states(ABOVE_100, together, at_ms, slots, values)
        alone = [
            advance_alert_states(ABOVE_100, one, at_ms, slots[row : row + 1], values[row : row + 1])[0]
            for row, one in enumerate(alone)
        ]
    assert together.slots.tolist() == [slot for one in alone for slot in one.slots.tolist()]
    assert together.stages.tolist() == [stage for one in alone for stage in one.stages.tolist()]
    assert together.lasted_ms.tolist() == [span for one in alone for span in one.lasted_ms.tolist()]


def test_duration_uses_elapsed_time_not_poll_count() -> None:
    """Late polls and missing values delay an alert only until the next known value."""
    rule = Condition(above=100, for_ms=300_000)
    for missing in (1, 2, 9):
        values = [200.0, *[np.nan] * missing] * 40
        assert run_transitions(rule, values)[1] in {f"{310 + 10 * late} PENDING>FIRING" for late in range(missing + 1)}
    assert run_transitions(rule, [200] * 5, every_ms=150_000) == ["150 INACTIVE>PENDING", "450 PENDING>FIRING"]
    # The same applies to resolving.
    assert run_transitions(Condition(above=100), [200, *[50, np.nan] * 9])[-1] == "80 RECOVERING>INACTIVE"


def test_gaps_in_data_do_not_count_as_pending_time() -> None:
    assert run_transitions(ABOVE_100, [200, 200, 200], every_ms=600_000) == ["600 INACTIVE>PENDING"]


@pytest.mark.gate
def test_periodically_drained_queue_does_not_trigger_an_alert() -> None:
    stopped = Condition(states=frozenset({ConsumerState.STOPPED}), for_ms=600_000)
    job = [TrafficPhase(239, 5), TrafficPhase(1, 5, 4000, 1)] * 6
    for every in (1, 12):  # polls that have counters
        states = [state for act in simulate_states(job, every=every) for state in act]
        assert ConsumerState.STOPPED in states
        assert not any(change.endswith("FIRING") for change in run_transitions(stopped, states, every_ms=5_000))
