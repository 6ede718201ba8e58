"""How often a broker is asked follows from its size and its settings, and from nothing else."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.collect import claims
from brokers.collect.answers.costs import CallMeasure
from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.last_readings import LastReadings, TierReading, after, due_tiers
from brokers.collect.pacing.plan import Abilities, plan
from brokers.collect.pacing.poll_schedule import RETRY_LONGEST_MS, Tier, definitions_every_ms, retry_ms, stretch
from brokers.rabbitmq.errors import ErrorKind
from brokers.registry import services

NOW_MS = 1_800_000_000_000
NODES = {"rabbit@a": "http://a:15692"}
NEW = Abilities("4.3.6", NODES, counters_exposed=True)
OLD = Abilities("3.10.8", NODES)
BARE = Abilities("4.3.6", {})


@pytest.mark.parametrize("abilities", [NEW, OLD], ids=["4.3", "3.10"])
@pytest.mark.parametrize(
    ("queues", "depth_s", "others_s"), [(500, 5, 30), (2000, 5, 30), (10_000, 10, 60), (100_000, 60, 300)]
)
def test_it_reads_depths_and_rates_and_consumers_at_least_so_often(
    abilities: Abilities, queues: int, depth_s: int, others_s: int
) -> None:
    every = plan(abilities, queues, 5000).every_ms
    assert every[Tier.DEPTH] <= depth_s * 1000
    assert max(every[Tier.COUNTERS], every[Tier.CONSUMERS]) <= others_s * 1000
    # Before RabbitMQ 4.0 the management API's long lists alone have rates.
    assert every.get(Tier.LISTS, 0) <= 300_000


@given(st.sampled_from([NEW, OLD, BARE]), st.integers(0, 300_000), st.integers(1, 300), st.floats(0.04, 40))
def test_nothing_is_left_out_and_intervals_are_whole_ticks(
    abilities: Abilities, objects: int, asked_s: int, factor: float
) -> None:
    chosen = plan(abilities, objects, asked_s * 1000, factor)
    depth_ms = chosen.every_ms[Tier.DEPTH]
    assert set(chosen.every_ms) == set(chosen.tiers)
    assert depth_ms >= asked_s * 1000
    assert all(every_ms >= depth_ms and every_ms % depth_ms == 0 for every_ms in chosen.every_ms.values())


@pytest.mark.parametrize(("abilities", "official"), [(NEW, 0.189), (OLD, 0.199)], ids=["4.3", "3.10"])
def test_10_000_queues_cost_at_most_a_fifth_of_the_official_page(abilities: Abilities, official: float) -> None:
    """Both by what calls were measured to cost (benchmarks/README.md)."""
    assert plan(abilities, 10_000, 5000).share < official / 5


def test_a_budget_makes_intervals_of_a_large_broker_longer_or_shorter() -> None:
    def depth_s(percent: float, kb_s: int = 1000, queues: int = 10_000) -> float:
        return plan(NEW, queues, 5000, stretch(percent, kb_s)).every_ms[Tier.DEPTH] / 1000

    assert [depth_s(percent) for percent in (0.5, 1, 2, 4, 50)] == [40, 20, 10, 5, 5]
    assert depth_s(50, kb_s=10) == 50
    # A small one is polled as it was set.
    assert depth_s(1, queues=100) == 5


def test_definitions_are_read_once_a_minute_and_less_often_of_a_large_broker() -> None:
    assert [definitions_every_ms(queues) // 1000 for queues in (0, 2000, 10_000, 100_000)] == [60, 60, 300, 600]
    # As soon as a tick shows that they changed, unless the broker is large.
    assert [definitions_every_ms(queues, changed=True) // 1000 for queues in (50, 10_000, 100_000)] == [0, 60, 600]


def test_a_tier_is_due_after_its_interval_or_when_it_was_never_read() -> None:
    chosen = plan(NEW, 10_000, 5000)
    assert due_tiers(chosen, LastReadings(), NOW_MS) == set(chosen.tiers)
    read = after(chosen, LastReadings(), chosen.tiers, [], NOW_MS, 7)
    assert read.channels == 7
    assert due_tiers(chosen, read, NOW_MS + 10_000) == {Tier.DEPTH, Tier.CHANNELS}
    # Ticks may come a little early.
    assert due_tiers(chosen, read, NOW_MS + 59_000) == {Tier.DEPTH, Tier.COUNTERS, Tier.CONSUMERS, Tier.CHANNELS}
    # A clock that was set back.
    assert due_tiers(chosen, read, NOW_MS - 1000) == set(chosen.tiers)


def test_what_did_not_come_in_time_holds_up_one_tick_a_minute() -> None:
    chosen = plan(NEW, 10, 5000)
    late = CallMeasure("/metrics/detailed", seconds=20, error="No answer in 20 s.", tier="consumers", kind="too_slow")
    read = after(chosen, LastReadings(), {Tier.DEPTH, Tier.CONSUMERS}, [late], NOW_MS, float("nan"))
    assert read.of(Tier.CONSUMERS).failed == "No answer in 20 s."
    assert Tier.CONSUMERS not in due_tiers(chosen, read, NOW_MS + 50_000)
    assert Tier.CONSUMERS in due_tiers(chosen, read, NOW_MS + 60_000)


def test_what_the_released_version_stored_is_read() -> None:
    stored = (
        b'{"tiers":{"depth":{"every_ms":27000,"asked_ms":1800000000000,"recent":[[0.3,250000]],"body":9,"late":0,'
        b'"failed":"","left_out":false,"tries":0},"details":{"every_ms":300000,"asked_ms":0,"left_out":true}},'
        b'"over":"","packed":false,"slow_ms":0,"source":"prometheus http://a","spent":[[30000000,1.5]],"look":{}}'
    )
    assert last_readings.decode(stored).of(Tier.DEPTH) == TierReading(27_000, NOW_MS)
    assert last_readings.decode(b"no JSON") == last_readings.decode(b"") == LastReadings()


def test_only_a_broker_that_was_kept_busy_is_asked_less_often() -> None:
    assert [retry_ms(5000, failures, ErrorKind.TOO_SLOW) for failures in (0, 1, 2, 3, 99)] == [
        5000,
        10_000,
        20_000,
        RETRY_LONGEST_MS,
        RETRY_LONGEST_MS,
    ]
    assert retry_ms(60_000, 3, ErrorKind.TOO_SLOW) == 60_000
    assert retry_ms(5000, 1, ErrorKind.TOO_LARGE) == retry_ms(5000, 1, ErrorKind.TRUNCATED) == 10_000
    assert retry_ms(5000, 9, ErrorKind.REFUSED) == 5000


@pytest.mark.django_db
def test_a_shorter_interval_holds_at_once() -> None:
    given_ = services.BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=300)
    shop = services.add(given_)
    claimed = claims.claim(shop.id, NOW_MS) if claims.due(NOW_MS) else None
    assert claimed is not None
    claims.release(shop.id, claimed.token)
    assert claims.due(NOW_MS + 1000) == []
    services.edit(shop.id, services.BrokerInput(name="shop", management_url="http://127.0.0.1:1", cadence_s=5))
    assert claims.due(NOW_MS + 1000) == [shop.id]
    assert claims.claim(shop.id, NOW_MS + 1000) is not None
    assert PollState.objects.get(broker=shop).next_due_ms <= NOW_MS + 6000
