"""Tests that poll intervals depend only on a broker's size and settings."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.polling import claims
from brokers.polling.models import PollState
from brokers.polling.pacing import last_readings
from brokers.polling.pacing.last_readings import (
    LastFetches,
    MetricGroupFetch,
    find_due_metric_groups,
    update_last_fetches,
)
from brokers.polling.pacing.plan import PollingCapabilities, build_poll_plan
from brokers.polling.pacing.poll_schedule import (
    RETRY_LONGEST_MS,
    Tier,
    compute_definitions_interval_ms,
    compute_poll_interval_multiplier,
    compute_retry_delay_ms,
)
from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry import services
from brokers.registry.settings import BrokerInput

NOW_MS = 1_800_000_000_000
NODES = {"rabbit@a": "http://a:15692"}
NEW = PollingCapabilities("4.3.6", NODES, counters_exposed=True)
OLD = PollingCapabilities("3.10.8", NODES)
BARE = PollingCapabilities("4.3.6", {})


@pytest.mark.parametrize("abilities", [NEW, OLD], ids=["4.3", "3.10"])
@pytest.mark.parametrize(
    ("queues", "depth_s", "others_s"), [(500, 5, 30), (2000, 5, 30), (10_000, 10, 60), (100_000, 60, 300)]
)
def test_intervals_stay_within_their_limits(
    abilities: PollingCapabilities, queues: int, depth_s: int, others_s: int
) -> None:
    every = build_poll_plan(abilities, queues, 5000).every_ms
    assert every[Tier.DEPTH] <= depth_s * 1000
    assert max(every[Tier.COUNTERS], every[Tier.CONSUMERS]) <= others_s * 1000
    # Before RabbitMQ 4.0, only the management API's long lists have rates.
    assert every.get(Tier.LISTS, 0) <= 300_000


@given(st.sampled_from([NEW, OLD, BARE]), st.integers(0, 300_000), st.integers(1, 300), st.floats(0.04, 40))
def test_all_intervals_are_multiples_of_the_poll_interval(
    abilities: PollingCapabilities, objects: int, asked_s: int, factor: float
) -> None:
    chosen = build_poll_plan(abilities, objects, asked_s * 1000, factor)
    depth_ms = chosen.every_ms[Tier.DEPTH]
    assert set(chosen.every_ms) == set(chosen.tiers)
    assert depth_ms >= asked_s * 1000
    assert all(every_ms >= depth_ms and every_ms % depth_ms == 0 for every_ms in chosen.every_ms.values())


@pytest.mark.parametrize(("abilities", "measured"), [(NEW, 0.026), (OLD, 0.052)], ids=["4.3", "3.10"])
def test_estimated_load_matches_the_benchmark(abilities: PollingCapabilities, measured: float) -> None:
    """The values are from `watching_cost` (benchmarks/README.md)."""
    assert build_poll_plan(abilities, 10_000, 5000).share == pytest.approx(measured, rel=0.2)


def test_higher_load_limit_shortens_poll_intervals_of_large_brokers() -> None:
    def get_depth_interval_s(percent: float, kb_s: int = 1000, queues: int = 10_000) -> float:
        return (
            build_poll_plan(NEW, queues, 5000, compute_poll_interval_multiplier(percent, kb_s)).every_ms[Tier.DEPTH]
            / 1000
        )

    assert [get_depth_interval_s(percent) for percent in (0.5, 1, 2, 4, 50)] == [40, 20, 10, 5, 5]
    assert get_depth_interval_s(50, kb_s=10) == 50
    # A small broker keeps its configured interval.
    assert get_depth_interval_s(1, queues=100) == 5


def test_definitions_interval_grows_with_broker_size() -> None:
    assert [compute_definitions_interval_ms(queues) // 1000 for queues in (0, 2000, 10_000, 100_000)] == [
        60,
        60,
        300,
        600,
    ]
    # As soon as a tick shows that they changed, unless the broker is large.
    assert [compute_definitions_interval_ms(queues, changed=True) // 1000 for queues in (50, 10_000, 100_000)] == [
        0,
        60,
        600,
    ]


def test_metrics_are_read_again_after_their_interval() -> None:
    chosen = build_poll_plan(NEW, 10_000, 5000)
    assert find_due_metric_groups(chosen, LastFetches(), NOW_MS) == set(chosen.tiers)
    read = update_last_fetches(chosen, LastFetches(), chosen.tiers, [], NOW_MS, 7)
    assert read.channels == 7
    assert find_due_metric_groups(chosen, read, NOW_MS + 10_000) == {Tier.DEPTH, Tier.CHANNELS}
    # Ticks may come a little early.
    assert find_due_metric_groups(chosen, read, NOW_MS + 59_000) == {
        Tier.DEPTH,
        Tier.COUNTERS,
        Tier.CONSUMERS,
        Tier.CHANNELS,
    }
    # A clock that was set back.
    assert find_due_metric_groups(chosen, read, NOW_MS - 1000) == set(chosen.tiers)


def test_timed_out_request_is_retried_after_a_minute() -> None:
    chosen = build_poll_plan(NEW, 10, 5000)
    late = RequestCost("/metrics/detailed", seconds=20, error="No answer in 20 s.", tier="consumers", kind="too_slow")
    read = update_last_fetches(chosen, LastFetches(), {Tier.DEPTH, Tier.CONSUMERS}, [late], NOW_MS, float("nan"))
    assert read.get_last_fetch(Tier.CONSUMERS).failed == "No answer in 20 s."
    assert Tier.CONSUMERS not in find_due_metric_groups(chosen, read, NOW_MS + 50_000)
    assert Tier.CONSUMERS in find_due_metric_groups(chosen, read, NOW_MS + 60_000)


def test_state_with_unknown_fields_is_decoded() -> None:
    stored = (
        b'{"tiers":{"depth":{"every_ms":27000,"asked_ms":1800000000000,"recent":[[0.3,250000]],"body":9,"late":0,'
        b'"failed":"","left_out":false,"tries":0},"details":{"every_ms":300000,"asked_ms":0,"left_out":true}},'
        b'"over":"","packed":false,"slow_ms":0,"source":"prometheus http://a","spent":[[30000000,1.5]],"look":{}}'
    )
    assert last_readings.decode_last_fetches(stored).get_last_fetch(Tier.DEPTH) == MetricGroupFetch(27_000, NOW_MS)
    assert last_readings.decode_last_fetches(b"no JSON") == last_readings.decode_last_fetches(b"") == LastFetches()


def test_only_slow_oversized_or_truncated_responses_cause_backoff() -> None:
    assert [compute_retry_delay_ms(5000, failures, ErrorKind.TOO_SLOW) for failures in (0, 1, 2, 3, 99)] == [
        5000,
        10_000,
        20_000,
        RETRY_LONGEST_MS,
        RETRY_LONGEST_MS,
    ]
    assert compute_retry_delay_ms(60_000, 3, ErrorKind.TOO_SLOW) == 60_000
    assert (
        compute_retry_delay_ms(5000, 1, ErrorKind.TOO_LARGE)
        == compute_retry_delay_ms(5000, 1, ErrorKind.TRUNCATED)
        == 10_000
    )
    assert compute_retry_delay_ms(5000, 9, ErrorKind.REFUSED) == 5000


@pytest.mark.django_db
def test_shorter_interval_takes_effect_immediately() -> None:
    given_ = BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=300)
    shop = services.add_broker(given_)
    claimed = claims.claim_poll(shop.id, NOW_MS) if claims.list_broker_ids_due_for_poll(NOW_MS) else None
    assert claimed is not None
    claims.release_claim(shop.id, claimed.token)
    assert claims.list_broker_ids_due_for_poll(NOW_MS + 1000) == []
    services.edit_broker(shop.id, BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))
    assert claims.list_broker_ids_due_for_poll(NOW_MS + 1000) == [shop.id]
    assert claims.claim_poll(shop.id, NOW_MS + 1000) is not None
    assert PollState.objects.get(broker=shop).next_due_ms <= NOW_MS + 6000


def test_estimated_load_of_a_small_broker_matches_the_benchmark() -> None:
    assert build_poll_plan(NEW, 20, 5000).share == pytest.approx(0.004, rel=0.2)
