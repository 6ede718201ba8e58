"""The collector's page says how often each kind of figure is read, and how long the last answer took."""

from __future__ import annotations

import time

import pytest
from django.test import Client

from brokers.collect.answers.costs import CallMeasure, TickMeasures, encode
from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.last_readings import LastReadings, TierReading
from brokers.collect.pacing.poll_schedule import Tier
from dashboard.accounts.models import Role
from dashboard.queries.collector.broker_polling import polled, tier_rows
from tests.support.builders import make_broker, make_user

NOW_MS = 1_800_000_000_000
READ = LastReadings(
    {
        Tier.DEPTH: TierReading(12_000, NOW_MS - 3000, 0.052, 2_800_000),
        Tier.COUNTERS: TierReading(60_000, NOW_MS - 600_000, 0.1, 100_000),
        Tier.DETAILS: TierReading(300_000, NOW_MS - 9000, 20.0, failed="No answer in 20 s.", timed_out=True),
    },
    share=0.012,
)


def test_it_shows_each_tier_with_its_interval_and_its_last_answer() -> None:
    rows, cells = tier_rows(READ, "b.1.poll", NOW_MS)
    assert [row.name for row in rows] == ["Queue depth", "Counters and nodes", "Capacity, bytes, memory"]
    depth = "b.1.poll.tier.depth"
    assert (cells[f"{depth}.every"].text, cells[f"{depth}.last"].text) == ("12 s", "52 ms")
    assert (cells[f"{depth}.age"].since_ms, cells[f"{depth}.age"].state) == (NOW_MS - 3000, "")
    # Ten minutes old where a minute was meant.
    assert cells["b.1.poll.tier.counters.age"].state == "stale"
    assert cells["b.1.poll.tier.details.why"].text == "No answer in 20 s."


@pytest.mark.django_db
def test_it_says_why_a_large_broker_is_polled_less_often_than_it_was_set() -> None:
    broker = make_broker("shop")
    poll = PollState.objects.select_related("broker").get(broker=broker)
    assert polled(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.often"].text == "every 5 s"
    poll.cadence_ms = 12_000
    often = polled(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.often"].text
    assert often == "every 12 s instead of 5 s because the broker has many queues"


@pytest.mark.django_db
def test_the_page_has_a_row_for_each_tier() -> None:
    broker = make_broker("shop")
    now_ms = time.time_ns() // 1_000_000
    measures = encode(TickMeasures(calls=(CallMeasure("/metrics/detailed"),)))
    PollState.objects.filter(broker=broker).update(
        pace=last_readings.encode(READ), last_tick_ms=now_ms, last_ok_ms=now_ms, measures=measures
    )
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    page = client.get("/settings/collector").content.decode()
    assert f'data-live="b.{broker.pk}.poll.tier.depth.every"' in page
    assert "Capacity, bytes, memory" in page
    assert "of one CPU" in page


@pytest.mark.django_db
def test_what_a_poll_that_was_not_answered_took_is_unknown() -> None:
    broker = make_broker("shop")
    poll = PollState.objects.select_related("broker").get(broker=broker)
    cells = polled(poll, NOW_MS, None).cells
    for name in ("time", "cpu", "bytes", "cost"):
        assert cells[f"b.{broker.pk}.poll.{name}"].unknown == "Waiting for the first poll."


@pytest.mark.django_db
@pytest.mark.parametrize(("number", "said"), [(1, "1 queue"), (10_000, "10,000 queues")])
def test_it_counts_the_queues_of_the_last_poll(number: int, said: str) -> None:
    broker = make_broker("shop")
    measures = encode(TickMeasures(calls=(CallMeasure("/metrics/detailed"),), rows={"queue": number}))
    PollState.objects.filter(broker=broker).update(measures=measures)
    poll = PollState.objects.select_related("broker").get(broker=broker)
    assert polled(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.last"].text.endswith(f", {said}")
