"""Tests for the cheap check that runs before polls are claimed."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from brokers.polling import claims
from brokers.polling.claims import LONGEST_CLAIM_MS, NEVER_MS, PollType
from brokers.polling.due_check import is_anything_due
from brokers.polling.models import PollState
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from tests.support.examples import scale_examples

NOW = 1_800_000_000_000


@pytest.fixture
def shop(db: None) -> Broker:
    return services.add_broker(BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))


def test_new_broker_is_due_for_polling(shop: Broker) -> None:
    PollState.objects.all().delete()
    assert is_anything_due(NOW)


def test_paused_or_recently_polled_broker_is_not_due(shop: Broker) -> None:
    claims.list_broker_ids_due_for_poll(NOW)
    PollState.objects.update(next_due_ms=NOW + 5000, definitions_due_ms=NOW + 60_000)
    assert not is_anything_due(NOW)
    assert is_anything_due(NOW + 5000)
    PollState.objects.update(next_due_ms=NEVER_MS)
    assert not is_anything_due(NOW + 5000)
    assert is_anything_due(NOW + 60_000)
    services.pause_broker(shop.id)
    assert not is_anything_due(NOW + 60_000)
    Broker.objects.all().delete()
    assert not is_anything_due(NOW + 60_000)


moments = st.one_of(
    st.integers(NOW - 100_000, NOW + 100_000),
    st.integers(NOW + LONGEST_CLAIM_MS - 10, NOW + 2_000_000),
    st.sampled_from([0, NOW, NOW + 1, NOW + LONGEST_CLAIM_MS, NEVER_MS - 1, NEVER_MS, NEVER_MS + 1]),
)


@settings(max_examples=scale_examples(200), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(moments, moments, st.sampled_from([1, 5, 300]), st.booleans())
def test_scheduler_never_misses_a_poll_that_is_due(
    shop: Broker, tick_ms: int, definitions_ms: int, cadence_s: int, paused: bool
) -> None:
    Broker.objects.update(cadence_s=cadence_s, paused=paused)
    PollState.objects.update(next_due_ms=tick_ms, definitions_due_ms=definitions_ms, failures=0, last_ok_ms=NOW - 1000)
    if claims.list_broker_ids_due_for_poll(NOW, PollType.METRICS) or claims.list_broker_ids_due_for_poll(
        NOW, PollType.DEFINITIONS
    ):
        assert is_anything_due(NOW)
