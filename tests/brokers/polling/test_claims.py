"""Tests for poll claims: exclusivity, scheduling and expiry."""

from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext
from hypothesis import given
from hypothesis import strategies as st

from brokers.core.clock import now_ms
from brokers.jobs.periodic.runner import run_task
from brokers.polling import claims, outcome, tasks
from brokers.polling.claims import PollType
from brokers.polling.definitions import refresh
from brokers.polling.models import PollState
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from dashboard.schedule import DISPATCH

pytestmark = pytest.mark.gate

NOW = 1_800_000_000_000
# Enough rounds to catch a rare race. On PostgreSQL, about one round in fifty hits it.
_ROUNDS = 40


@pytest.fixture
def shop(db: None) -> Broker:
    return services.add_broker(BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))


def test_poll_can_be_claimed_only_once(shop: Broker) -> None:
    assert claims.list_broker_ids_due_for_poll(NOW) == [shop.id]
    claimed = claims.claim_poll(shop.id, NOW)
    assert claimed is not None
    assert claims.claim_poll(shop.id, NOW) is None
    assert claims.list_broker_ids_due_for_poll(NOW) == []
    assert claims.is_claim_valid(shop.id, claimed.token, NOW)


def test_poll_schedule_does_not_drift(shop: Broker) -> None:
    first = claims.claim_poll(shop.id, NOW)
    assert first is not None
    assert claims.release_claim(shop.id, first.token)
    assert claims.claim_poll(shop.id, NOW + 4999) is None
    late = claims.claim_poll(shop.id, NOW + 5400)  # found 400 ms late
    assert late is not None
    claims.release_claim(shop.id, late.token)
    assert PollState.objects.get(broker=shop).next_due_ms == NOW + 10_000


def test_missed_polls_are_skipped(shop: Broker) -> None:
    first = claims.claim_poll(shop.id, NOW)
    assert first is not None
    claims.release_claim(shop.id, first.token)
    assert claims.claim_poll(shop.id, NOW + 32_000) is not None
    assert PollState.objects.get(broker=shop).next_due_ms == NOW + 35_000


def test_another_worker_can_take_over_an_expired_poll(shop: Broker) -> None:
    dead = claims.claim_poll(shop.id, NOW)
    assert dead is not None
    assert claims.claim_poll(shop.id, NOW + 5000) is None
    assert dead.until_ms - NOW <= 10_000
    again = claims.claim_poll(shop.id, dead.until_ms)
    assert again is not None
    assert not claims.is_claim_valid(shop.id, dead.token, dead.until_ms)
    assert not claims.release_claim(shop.id, dead.token)
    assert claims.is_claim_valid(shop.id, again.token, dead.until_ms)


def test_paused_or_removed_broker_cannot_be_claimed(shop: Broker) -> None:
    claimed = claims.claim_poll(shop.id, NOW)
    assert claimed is not None
    services.pause_broker(shop.id)
    assert not claims.is_claim_valid(shop.id, claimed.token, NOW)
    assert not claims.extend_claim(shop.id, claimed.token, NOW, 10_000)
    claims.release_claim(shop.id, claimed.token)
    assert claims.claim_poll(shop.id, NOW + 60_000) is None
    services.resume_broker(shop.id)
    assert claims.claim_poll(shop.id, NOW + 60_000) is not None
    services.remove_broker(shop.id)
    assert claims.claim_poll(shop.id, NOW + 90_000) is None


def test_metrics_and_definitions_can_be_polled_concurrently(shop: Broker) -> None:
    PollState.objects.filter(broker=shop).update(last_ok_ms=NOW)
    assert claims.claim_poll(shop.id, NOW) is not None
    assert claims.claim_poll(shop.id, NOW, PollType.DEFINITIONS) is not None
    assert claims.claim_poll(shop.id, NOW, PollType.DEFINITIONS) is None


def test_definitions_are_fetched_only_after_a_successful_poll(shop: Broker) -> None:
    assert claims.list_broker_ids_due_for_poll(NOW, PollType.DEFINITIONS) == []
    PollState.objects.filter(broker=shop).update(last_ok_ms=NOW)
    assert claims.list_broker_ids_due_for_poll(NOW, PollType.DEFINITIONS) == [shop.id]
    PollState.objects.filter(broker=shop).update(failures=1)
    assert claims.list_broker_ids_due_for_poll(NOW, PollType.DEFINITIONS) == []


@pytest.mark.django_db(transaction=True)
def test_only_one_concurrent_dispatcher_wins_a_claim() -> None:
    shop = services.add_broker(BrokerInput(name="shop", management_url="http://127.0.0.1:1"))

    def try_claim(_: int) -> bool:
        try:
            return claims.claim_poll(shop.id, NOW) is not None
        finally:
            connection.close()

    with ThreadPoolExecutor(8) as pool:
        for round_ in range(_ROUNDS):
            PollState.objects.filter(broker=shop).update(next_due_ms=0, claim="", claimed_until_ms=0)
            assert sum(pool.map(try_claim, range(16))) == 1, f"round {round_}"


def test_results_are_saved_without_a_join(shop: Broker) -> None:
    """PostgreSQL wouldn't recheck the claim after waiting for the row's lock."""
    claims.list_broker_ids_due_for_poll(now_ms())
    metrics, definitions = (claims.claim_poll(shop.id, now_ms(), poll_type) for poll_type in PollType)
    with CaptureQueriesContext(connection) as queries:
        outcome._update_state_and_release_claim(SimpleNamespace(broker=shop, token=metrics.token))
        assert refresh._finish_refresh(shop, definitions.token) is outcome.PollOutcome.STORED
    assert [("JOIN" in query["sql"]) for query in queries] == [False, False]


def test_dispatch_is_skipped_while_another_is_running(shop: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    overlapping = []

    def enqueue(*_) -> None:
        services.add_broker(BrokerInput(name="due", management_url="http://127.0.0.1:2"))
        monkeypatch.setattr(tasks, "_enqueue_task", overlapping.append)
        run_task(DISPATCH)

    monkeypatch.setattr(tasks, "_enqueue_task", enqueue)
    run_task(DISPATCH)
    assert overlapping == []
    assert tasks.dispatch() == 1


@given(st.integers(0, 10**9), st.integers(0, 10**7), st.integers(1000, 300_000))
def test_next_poll_stays_on_schedule(due_ms: int, behind_ms: int, cadence_ms: int) -> None:
    now_ms = due_ms + behind_ms
    following = claims.compute_next_due_ms(due_ms, now_ms, cadence_ms)
    assert now_ms < following <= now_ms + cadence_ms
    if due_ms:
        assert (following - due_ms) % cadence_ms == 0


@pytest.mark.parametrize("poll_type", list(PollType))
def test_clock_moving_back_does_not_block_claims(shop: Broker, poll_type: PollType) -> None:
    """An unreleased claim dated an hour ahead is treated as expired."""
    PollState.objects.filter(broker=shop).update(last_ok_ms=NOW)
    hour = 3_600_000
    assert claims.claim_poll(shop.id, NOW + hour, poll_type) is not None
    assert claims.list_broker_ids_due_for_poll(NOW + hour, poll_type) == []
    assert claims.count_refreshes_that_can_start(NOW) == claims.READINGS_AT_ONCE
    assert claims.list_broker_ids_due_for_poll(NOW, poll_type) == [shop.id]
    claimed = claims.claim_poll(shop.id, NOW, poll_type)
    assert claimed is not None
    assert claims.is_claim_valid(shop.id, claimed.token, NOW, poll_type)
    assert claims.list_broker_ids_due_for_poll(NOW, poll_type) == []
    assert claims.claim_poll(shop.id, NOW, poll_type) is None
    assert claims.list_broker_ids_due_for_poll(NOW + 700_000, poll_type) == [shop.id]


def test_broker_without_a_scheduled_poll_is_not_polled(shop: Broker) -> None:
    PollState.objects.filter(broker=shop).update(next_due_ms=claims.NEVER_MS)
    assert claims.list_broker_ids_due_for_poll(NOW) == []
    assert claims.claim_poll(shop.id, NOW) is None
