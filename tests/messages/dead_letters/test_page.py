"""Tests for the dead letters list: its contents, sorting and permissions."""

import re
from html import unescape
from typing import Any

import msgspec
import numpy as np
import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.metrics import collected
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import SeriesByObject
from brokers.polling.models import PollState
from brokers.registry.models import Broker, BrokerObject
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import load_rights
from dashboard.common.lists.page_builder import build_list_page
from dashboard.core.time_zone import parse_time_zone
from dashboard.messages.lists import last_day
from dashboard.messages.lists.listing import DEAD_LETTERS, LettersQuery
from dashboard.shell.live.topics import TOPICS
from tests.messages.dead_letters.conftest import build_dead_letter_queue, fill
from tests.support.builders import append_snapshot, make_broker, make_user
from tests.support.warren.pages import read_html, signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def get_page(user: User, address: str = "/dead-letters") -> str:
    client = Client()
    client.force_login(user)
    answer = client.get(address)
    assert answer.status_code == 200, answer.content
    return read_html(answer)


def parse_queue_names(page: str) -> list[str]:
    return [unescape(name) for name in re.findall(r'<span class="cellname"><a [^>]*><bdi>(.*?)</bdi>', page)]


def strip_html(page: str) -> str:
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page)).split())


def test_lists_nonempty_queues_with_a_summary(shop: Broker) -> None:
    page = get_page(make_user("v", Role.VIEWER))
    assert parse_queue_names(page) == ["orders.dlq", "old.graves", "veiled.dead"]
    said = strip_html(page)
    assert "112 messages in 3 of 4 dead-letter queues. 1 queue is growing: orders.dlq +12/min" in said
    assert "With messages 3 All 4 Growing 1 Older than 7 days 1" in said
    assert "shop , quorum 100 +12 orders, parcels 10 min" in said
    assert "name match only" in said
    assert "> 8 d" in said


def test_replay_button_requires_permission_on_the_vhost(shop: Broker) -> None:
    def offered(user: User) -> list[str]:
        return re.findall(r'aria-label="Replay ([^"]+)"', get_page(user))

    assert offered(make_user("all", Role.ADMINISTRATOR)) == ["orders.dlq", "old.graves", "veiled.dead"]
    assert offered(make_user("some", Role.VIEWER, (Role.ADMINISTRATOR, shop, "shop"))) == ["orders.dlq", "old.graves"]
    assert offered(make_user("none", Role.VIEWER)) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("show=all&sort=name", ["empty.dlq", "old.graves", "orders.dlq", "veiled.dead"]),
        ("show=growing", ["orders.dlq"]),
        ("show=old", ["old.graves"]),
        ("sort=-oldest", ["old.graves", "orders.dlq", "veiled.dead"]),
        ("sort=letters", ["veiled.dead", "old.graves", "orders.dlq"]),
        ("vhost=secret", ["veiled.dead"]),
        ("show=old&page=9", ["old.graves"]),
    ],
)
def test_query_string_filters_and_sorts_the_list(shop: Broker, query: str, expected: list[str]) -> None:
    user = make_user("v", Role.VIEWER)
    assert parse_queue_names(get_page(user, f"/dead-letters?{query}")) == expected
    assert parse_queue_names(get_page(user, f"/brokers/{shop.pk}/dead-letters?{query}")) == expected


def test_shows_queues_that_lose_dead_letters(shop: Broker) -> None:
    said = strip_html(get_page(make_user("v", Role.VIEWER)))
    assert (
        "mail.one and 1 more shop Dead letters are lost: they are routed to the exchange mail.dead (set by the policy "
        "mail), which does not exist." in said
    )
    assert "veiled.work" in said


def test_vhost_filter_applies_to_summary_and_lost_messages(shop: Broker) -> None:
    said = strip_html(get_page(make_user("v", Role.VIEWER), "/dead-letters?vhost=shop"))
    assert "107 messages in 2 of 3 dead-letter queues." in said
    assert "veiled" not in said


def test_hides_vhosts_the_user_cannot_see(shop: Broker) -> None:
    other = make_broker("other")
    fill(other, minutes=0)
    limited = make_user("limited", (Role.VIEWER, shop, "shop"))
    for address in ("/dead-letters?show=all", f"/brokers/{shop.pk}/dead-letters?show=all"):
        page = get_page(limited, address)
        assert parse_queue_names(page) == ["orders.dlq", "old.graves", "empty.dlq"]
        assert "veiled" not in page
        assert "107 messages in 2 of 3 dead-letter queues." in strip_html(page)
        # The sidebar count also excludes hidden vhosts.
        assert re.search(r'nav__n--dead">107<', page)
    client = Client()
    client.force_login(limited)
    assert client.get(f"/brokers/{other.pk}/dead-letters").status_code == 404
    assert client.get(f"/brokers/{shop.pk}/dead-letters/queue?vhost=secret&name=veiled.dead").status_code == 404
    assert client.get(f"/brokers/{shop.pk}/dead-letters/queue?vhost=shop&name=orders.dlq").status_code != 404


def test_page_shows_stale_values_for_an_unresponsive_broker(shop: Broker) -> None:
    PollState.objects.filter(broker=shop).update(failures=3, failing_since_ms=now_ms() - 60_000, error_detail="No.")
    page = get_page(make_user("v", Role.VIEWER))
    assert parse_queue_names(page) == ["orders.dlq", "old.graves", "veiled.dead"]
    assert 'class="is-stale"' in page
    assert "shop is not responding." in strip_html(page)
    assert "grows" not in strip_html(page)


@pytest.mark.parametrize(
    ("brokers", "said"),
    [(0, "have access to any brokers"), (1, "Waiting for data")],
    ids=["no broker", "new broker"],
)
def test_empty_page_explains_why_it_is_empty(brokers: int, said: str) -> None:
    for number in range(brokers):
        make_broker(f"b{number}")
    assert said in strip_html(get_page(make_user("v", Role.VIEWER)))


def test_live_updates_match_the_rendered_page(shop: Broker) -> None:
    rights, zone = load_rights(make_user("v", Role.VIEWER)), parse_time_zone("UTC")
    shown = build_list_page(DEAD_LETTERS, rights, LettersQuery(), now_ms())
    assert shown is not None
    view = TOPICS["dead_letters"].view(rights, shown.live_update_params, zone, now_ms())
    assert view.order == [row.key for row in shown.rows]
    assert view.shape == shown.build_live_view().shape
    assert msgspec.json.encode(view)


def test_messages_that_a_peek_holds_leave_no_dip_in_the_sparkline() -> None:
    viewer = make_user("v", Role.VIEWER)
    drawn = []
    for name, held in (("undisturbed", 0), ("peeked", 900)):
        broker = make_broker(name)
        for ago_ms, unacked in ((180_000, 0), (120_000, held), (60_000, held), (0, 0)):
            queue = build_dead_letter_queue("shop", "orders.dlq", ("orders",), ready=1000 - unacked, unacked=unacked)
            append_snapshot(broker, {Kind.QUEUE: [queue]}, at_ms=now_ms() - ago_ms, cadence_ms=60_000)
        page = get_page(viewer, f"/brokers/{broker.pk}/dead-letters")
        drawn.append(re.findall(r'class="ln[^"]*" d="([^"]+)"', page))
    assert drawn[0] == drawn[1] != []


def test_sparkline_history_is_cached_and_read_incrementally(shop: Broker, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    def read_each(*arguments: Any, **more: Any) -> SeriesByObject:
        asked.append((list(arguments[2]), (arguments[5] - arguments[4]) // last_day.STEP_MS))
        return collected.read_metrics_with_collected(*arguments, **more)

    monkeypatch.setattr(last_day, "read_metrics_with_collected", read_each)
    [slot] = [one.slot for one in BrokerObject.objects.filter(name="orders.dlq")]

    def get_last_points(at_ms: int, *, read: bool) -> list[float]:
        return list(last_day.get_queue_depths_for_last_24h(shop.pk, [slot], at_ms, np.array([7.0]), read=read)[0][-3:])

    shown = get_latest_snapshot(shop.pk)
    assert shown is not None
    at_ms = shown.at_ms
    assert np.isnan(get_last_points(at_ms, read=False)[:2]).all()
    assert asked == []
    get_last_points(at_ms, read=True)
    assert get_last_points(at_ms, read=True)[-1] == 7
    assert asked == [([slot], 96)]
    later = get_last_points(at_ms + 2 * last_day.STEP_MS, read=True)
    assert asked[1:] == [([slot], 2)]
    assert later[0] > 50


def test_removed_columns_stay_in_the_csv_and_old_views_open(shop: Broker) -> None:
    client, url = signed_in(make_user("noor", Role.VIEWER)), f"/brokers/{shop.pk}/dead-letters"
    page = client.get(url, {"sort": "-reasons", "columns": "reasons,looking"}).context["list"]
    assert [head.column.head for head in page.heads] == ["Queue", "Messages", "24 h", "Per minute", "Sources", "Oldest"]
    assert b",reasons," in b"".join(client.get(page.csv_url))
