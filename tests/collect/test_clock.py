"""A clock that is behind the newest snapshot: polling waits, says why, and has a way out."""

from __future__ import annotations

import pytest

from brokers.collect import clock
from brokers.collect.models import BrokerEvent, PollState
from brokers.collect.outcome import PollOutcome
from brokers.collect.state import BrokerState, Condition, state_of
from brokers.leases import now_ms
from brokers.registry.models import Broker
from brokers.series import store
from brokers.series.codec import Frame
from brokers.series.models import Snapshot
from tests.collect.conftest import Tick, register
from tests.support.brokers import TestBroker
from tests.support.collected import wait_until

YEAR_MS = 365 * 86_400_000


def state() -> BrokerState:
    return state_of(Broker.objects.get(), now_ms())


@pytest.mark.django_db(transaction=True)
def test_polling_waits_until_the_future_is_dropped(any_broker: TestBroker, tick: Tick) -> None:
    broker = register(any_broker)
    Broker.objects.update(cadence_s=1)
    assert tick(broker) is PollOutcome.STORED
    first = Snapshot.objects.get()
    ahead = store.append(broker.id, Frame(now_ms() + YEAR_MS), 1000)
    PollState.objects.update(last_ok_ms=ahead.at_ms, base_snapshot=ahead.id)

    assert [tick(broker) for _ in range(3)] == [PollOutcome.FAILED] * 3
    assert Snapshot.objects.count() == 2
    assert (state().condition, state().collector_stopped) == (Condition.LATE, True)
    assert "clock was set back" in state().reason
    assert "drop_future_history" in state().remedy
    assert not BrokerEvent.objects.filter(kind="unreachable").exists()

    assert clock.drop_future(broker.id, now_ms())
    assert Snapshot.objects.get() == first
    wait_until(lambda: tick(broker) is PollOutcome.STORED, 30, "polling goes on")
    assert state().condition is Condition.LIVE


@pytest.mark.parametrize(
    ("later_ms", "error_kind", "waits"),
    [(-1, "", True), (0, "", True), (1, "", False), (12_500, "clock", True), (12_501, "clock", False)],
)
def test_a_wait_ends_with_a_gap_so_that_no_rate_spans_it(later_ms: int, error_kind: str, waits: bool) -> None:
    poll_state = PollState(last_ok_ms=YEAR_MS, error_kind=error_kind)
    assert bool(clock.reason_to_wait(poll_state, YEAR_MS + later_ms, 5000)) is waits
