"""The publishing section of the broker page: confirms, unroutable messages, dead letters and channels."""

import datetime as dt
import math

import msgspec

from brokers.polling.models import PollState
from brokers.polling.responses.channels import Publisher, Publishers
from brokers.polling.state import Condition
from dashboard.cluster.queries.nodes.publishing import build_publishing_stats_cards
from dashboard.common.metrics.facts import VisibleBrokerState
from tests.support.cases import all_cases

HOSTILE = "<script>alert(1)</script>"
TOTALS = {
    "publish_rate": 120.0,
    "received_confirm_rate": 100.0,
    "confirm_rate": 90.0,
    "return_rate": 0.0,
    "drop_rate": 2.0,
    "unconfirmed": 412.0,
    "unconfirmed_highest": 400.0,
    "dead_letter_rejected_rate": 1.5,
    "queue_create_rate": math.nan,
}


def facts(*, whole: bool = True, condition: Condition = Condition.LIVE) -> VisibleBrokerState:
    return VisibleBrokerState(7, "shop", condition, sees_all_vhosts=whole, at_ms=1_000, totals=TOTALS)


def test_page_shows_publishing_metrics() -> None:
    shown, cells = build_publishing_stats_cards(facts(), None, dt.UTC)
    assert cells["b.7.confirm_gap"].text == "10.0"
    assert cells["b.7.no_confirm_rate"].text == "20.0"
    assert cells["b.7.unconfirmed"].text == "412"
    assert cells["b.7.drop_rate"].text == "2.0"
    assert cells["b.7.dead_letter_rejected_rate"].text == "1.5"
    assert [one.label for one in shown.dead_letters] == ["Rejected", "Expired", "Queue full", "Delivery limit"]


def test_missing_rates_have_an_explanation() -> None:
    _, cells = build_publishing_stats_cards(facts(), None, dt.UTC)
    assert cells["b.7.queue_create_rate"].unknown
    _, silent = build_publishing_stats_cards(facts(condition=Condition.PAUSED), None, dt.UTC)
    assert all(cell.unknown == "Polling is paused for shop." for cell in silent.values())


def test_vhost_viewer_sees_totals_but_no_channels() -> None:
    shown, cells = build_publishing_stats_cards(facts(whole=False), None, dt.UTC)
    assert cells["b.7.confirm_gap"].text == "30.0"
    assert not {"b.7.unconfirmed", "b.7.no_confirm_rate", "b.7.connection_open_rate"} & set(cells)
    assert (shown.dead_letters, shown.waiting, shown.bare) == ((), (), ())


@all_cases("number", [2, 30])
def test_long_channel_list_is_truncated(number: int) -> None:
    channels = tuple(Publisher(f"{HOSTILE} ({one})", "c", "v", unconfirmed=40 - one, rate=1.5) for one in range(20))
    told = Publishers(1_000, 60, channels[:number], channels[:number], number)
    shown, _ = build_publishing_stats_cards(facts(), PollState(publishers=msgspec.json.encode(told)), dt.UTC)
    assert shown.waiting[0].figure == "40"
    assert shown.bare[0].figure == "1.5/s"
    assert len(shown.bare) + shown.bare_more == number
