"""Tests for polling when the clock is behind the newest snapshot."""

import pytest

from brokers.core.clock import now_ms
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot
from brokers.metrics.series.models import Snapshot as StoredSnapshot
from brokers.polling import clock_reset
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.state import BrokerState, Condition, get_broker_state
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, register
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

YEAR_MS = 365 * 86_400_000


def state() -> BrokerState:
    return get_broker_state(Broker.objects.get(), now_ms())


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_polling_stops_while_history_has_future_timestamps(
    any_broker: TestBroker, tick: Poll, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("brokers.metrics.series.rates.LATE_POLL_MS", 2_500)
    broker = register(any_broker)
    Broker.objects.update(cadence_s=1)
    assert tick(broker) is PollOutcome.STORED
    first = StoredSnapshot.objects.get()
    ahead = store.save_snapshot(broker.id, Snapshot(now_ms() + YEAR_MS), 1000)
    PollState.objects.update(last_ok_ms=ahead.at_ms, base_snapshot=ahead.id)

    assert [tick(broker) for _ in range(3)] == [PollOutcome.FAILED] * 3
    assert StoredSnapshot.objects.count() == 2
    assert (state().condition, state().collector_stopped) == (Condition.LATE, True)
    assert "clock was set back" in state().reason
    assert "drop_future_history" in state().remedy
    assert not BrokerEvent.objects.filter(kind="unreachable").exists()

    assert clock_reset.delete_future_dated_history(broker.id, now_ms())
    assert StoredSnapshot.objects.get() == first
    wait_until(lambda: tick(broker) is PollOutcome.STORED, 30, "polling goes on")
    assert state().condition is Condition.LIVE


@pytest.mark.parametrize(
    ("later_ms", "error_kind", "waits"),
    [(-1, "", True), (0, "", True), (1, "", False), (60_000, "clock", True), (60_001, "clock", False)],
)
def test_polling_pauses_temporarily_after_a_clock_change(later_ms: int, error_kind: str, waits: bool) -> None:
    poll_state = PollState(last_ok_ms=YEAR_MS, error_kind=error_kind)
    assert bool(clock_reset.explain_polling_pause_after_clock_reset(poll_state, YEAR_MS + later_ms, 5000)) is waits
