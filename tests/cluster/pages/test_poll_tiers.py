"""The collector page shows each polling tier's interval and last response time."""

import time

import msgspec
import pytest
from django.test import Client

from brokers.polling.models import PollState
from brokers.polling.pacing.last_readings import LastFetches, MetricGroupFetch
from brokers.polling.pacing.poll_schedule import Tier
from brokers.polling.responses.costs import PollCosts, RequestCost
from dashboard.accounts.models import Role
from dashboard.cluster.queries.collector.broker_polling import build_polling_interval_rows, build_polling_summary
from tests.support.builders import make_broker, make_user
from tests.support.warren.pages import read_html

NOW_MS = 1_800_000_000_000
READ = LastFetches(
    {
        Tier.DEPTH: MetricGroupFetch(12_000, NOW_MS - 3000, 0.052, 2_800_000),
        Tier.COUNTERS: MetricGroupFetch(60_000, NOW_MS - 600_000, 0.1, 100_000),
        Tier.DETAILS: MetricGroupFetch(300_000, NOW_MS - 9000, 20.0, failed="No answer in 20 s.", timed_out=True),
    },
    share=0.012,
)


def test_each_metric_group_shows_its_poll_interval_and_duration() -> None:
    rows, cells = build_polling_interval_rows(READ, "b.1.poll", NOW_MS)
    assert [row.name for row in rows] == ["Queue depth", "Counters and nodes", "Capacity, bytes, memory"]
    depth = "b.1.poll.tier.depth"
    assert (cells[f"{depth}.every"].text, cells[f"{depth}.last"].text) == ("12 s", "52 ms")
    assert (cells[f"{depth}.age"].since_ms, cells[f"{depth}.age"].state) == (NOW_MS - 3000, "")
    # Ten minutes old, with an interval of one minute.
    assert cells["b.1.poll.tier.counters.age"].state == "stale"
    assert cells["b.1.poll.tier.details.why"].text == "No answer in 20 s."


@pytest.mark.django_db
def test_page_explains_slower_polling_of_a_large_broker() -> None:
    broker = make_broker("shop")
    poll = PollState.objects.select_related("broker").get(broker=broker)
    assert build_polling_summary(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.often"].text == "every 5 s"
    poll.cadence_ms = 12_000
    often = build_polling_summary(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.often"].text
    assert often == "every 12 s instead of 5 s because the broker has many queues"


@pytest.mark.django_db
def test_collector_page_has_a_row_per_metric_group() -> None:
    broker = make_broker("shop")
    now_ms = time.time_ns() // 1_000_000
    measures = msgspec.json.encode(PollCosts(calls=(RequestCost("/metrics/detailed"),)))
    PollState.objects.filter(broker=broker).update(
        pace=msgspec.json.encode(READ), last_tick_ms=now_ms, last_ok_ms=now_ms, measures=measures
    )
    client = Client()
    client.force_login(make_user("v", Role.VIEWER))
    page = read_html(client.get("/settings/brokers"))
    assert f'data-live="b.{broker.pk}.poll.tier.depth.every"' in page
    assert "Capacity, bytes, memory" in page
    assert "of a broker CPU" in page


@pytest.mark.django_db
def test_poll_cost_is_unknown_before_the_first_poll() -> None:
    broker = make_broker("shop")
    poll = PollState.objects.select_related("broker").get(broker=broker)
    cells = build_polling_summary(poll, NOW_MS, None).cells
    for name in ("time", "cpu", "bytes", "cost"):
        assert cells[f"b.{broker.pk}.poll.{name}"].unknown == "Waiting for the first poll."


@pytest.mark.django_db
@pytest.mark.parametrize(("number", "said"), [(1, "1 queue"), (10_000, "10,000 queues")])
def test_last_poll_shows_its_queue_count(number: int, said: str) -> None:
    broker = make_broker("shop")
    measures = msgspec.json.encode(PollCosts(calls=(RequestCost("/metrics/detailed"),), rows={"queue": number}))
    PollState.objects.filter(broker=broker).update(measures=measures)
    poll = PollState.objects.select_related("broker").get(broker=broker)
    assert build_polling_summary(poll, NOW_MS, None).cells[f"b.{broker.pk}.poll.last"].text.endswith(f", {said}")
