"""Tests for deriving a broker's state from its recent polls."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from brokers.polling.state import Condition, PollStatusInputs, determine_broker_state

NOW = 1_800_000_000_000
LIVE = PollStatusInputs("shop", False, 5000, NOW - 3_600_000, last_tick_ms=NOW - 3000, last_ok_ms=NOW - 3100)


def test_broker_status_is_new_until_the_first_poll() -> None:
    state = determine_broker_state(PollStatusInputs("shop", False, 5000, NOW - 2000), NOW)
    assert state.condition is Condition.NEW
    assert state.since_ms is None
    assert not state.collector_stopped


def test_stopped_collector_is_reported_before_the_first_poll() -> None:
    state = determine_broker_state(PollStatusInputs("shop", False, 5000, NOW - 60_000), NOW)
    assert state.condition is Condition.NEW
    assert state.collector_stopped
    assert "60 s" in state.reason
    assert "collector is stopped" in state.reason


def test_broker_is_live_after_a_successful_poll() -> None:
    assert determine_broker_state(LIVE, NOW).condition is Condition.LIVE


def test_broker_is_unreachable_after_two_failed_polls() -> None:
    one = replace(
        LIVE, failures=1, failing_since_ms=NOW - 1000, error_detail="rabbit:15672 refuses.", error_remedy="R."
    )
    assert determine_broker_state(one, NOW).condition is Condition.LATE
    assert determine_broker_state(one, NOW).reason == "rabbit:15672 refuses."
    two = determine_broker_state(replace(one, failures=2), NOW)
    assert two.condition is Condition.UNREACHABLE
    assert (two.since_ms, two.reason, two.remedy) == (NOW - 1000, "rabbit:15672 refuses.", "R.")


def test_broker_with_stale_data_is_marked_as_delayed() -> None:
    """This holds even while a slow poll is still running."""
    old = replace(LIVE, last_ok_ms=NOW - 13_000, claimed_until_ms=NOW + 9000)
    assert determine_broker_state(old, NOW).condition is Condition.LATE
    # A longer interval allows older data.
    assert determine_broker_state(replace(old, cadence_ms=10_000), NOW).condition is Condition.LIVE


def test_stopped_collector_is_not_mistaken_for_an_unresponsive_broker() -> None:
    stopped = determine_broker_state(replace(LIVE, last_tick_ms=NOW - 40_000), NOW)
    assert stopped.condition is Condition.LATE
    assert stopped.collector_stopped
    assert stopped.reason.startswith("No poll has finished for 40 s")
    under_way = replace(LIVE, last_tick_ms=NOW - 14_000, last_ok_ms=NOW - 14_000, claimed_until_ms=NOW + 2000)
    polling = determine_broker_state(under_way, NOW)
    assert polling.condition is Condition.LATE
    assert not polling.collector_stopped
    assert polling.reason == "No new data for 14 s. Warren or the broker may be overloaded."


def test_stopped_collector_is_reported_for_an_unreachable_broker() -> None:
    facts = replace(
        LIVE, failures=7, failing_since_ms=NOW - 90_000, error_detail="It refused.", last_tick_ms=NOW - 60_000
    )
    state = determine_broker_state(facts, NOW)
    assert state.condition is Condition.UNREACHABLE
    assert state.collector_stopped
    assert "collector is stopped" in state.reason
    assert "It refused." in state.reason


def test_paused_state_overrides_other_states() -> None:
    facts = replace(LIVE, paused=True, failures=9, last_tick_ms=NOW - 10_000_000)
    assert determine_broker_state(facts, NOW).condition is Condition.PAUSED


@given(
    st.booleans(),
    st.integers(1000, 300_000),
    st.none() | st.integers(0, 10**7),
    st.integers(0, 50),
    st.integers(-10_000, 10_000),
)
def test_every_unhealthy_broker_status_has_an_explanation(
    paused: bool, cadence_ms: int, age_ms: int | None, failures: int, claim_ms: int
) -> None:
    poll = None if age_ms is None else NOW - age_ms
    facts = PollStatusInputs(
        "shop",
        paused,
        cadence_ms,
        NOW - 10**8,
        poll,
        poll,
        failures,
        poll,
        NOW + claim_ms,
        "It refused." * bool(failures),
    )
    state = determine_broker_state(facts, NOW)
    assert (state.condition is Condition.LIVE) == (not state.reason)
