"""The pages of dead-letter queues: what they list, in what order, and to whom."""

from __future__ import annotations

import re
from html import unescape
from typing import Any

import msgspec
import numpy as np
import pytest
from django.test import Client

from brokers.collect.models import PollState
from brokers.leases import now_ms
from brokers.measures import read as lag_read
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.series.latest_snapshot import present
from brokers.series.read import SeriesByObject
from dashboard.accounts.models import Role, User
from dashboard.accounts.rights import rights_of
from dashboard.lists.dead_letters import last_day
from dashboard.lists.dead_letters.listing import DEAD_LETTERS, LettersQuery
from dashboard.lists.dead_letters.look_safety import looking
from dashboard.lists.page import list_page
from dashboard.live.topics import TOPICS
from dashboard.queries.queues.arrays import BrokerPart
from dashboard.zone import zone_named
from tests.dead_letters.conftest import fill
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


def page_of(user: User, address: str = "/dead-letters") -> str:
    client = Client()
    client.force_login(user)
    answer = client.get(address)
    assert answer.status_code == 200, answer.content
    return answer.content.decode()


def names(page: str) -> list[str]:
    return [unescape(name) for name in re.findall(r'<span class="cellname"><a [^>]*><bdi>(.*?)</bdi>', page)]


def plain(page: str) -> str:
    return " ".join(unescape(re.sub(r"<[^>]+>", " ", page)).split())


def test_it_lists_the_queues_with_letters_and_says_how_they_stand(shop: Broker) -> None:
    page = page_of(make_user("v", Role.VIEWER))
    assert names(page) == ["orders.dlq", "old.graves", "veiled.dead"]
    said = plain(page)
    assert "112 messages in 3 of 4 dead-letter queues. 1 queue is growing: orders.dlq +12/min" in said
    assert "With messages 3 All 4 Growing 1 Older than 7 days 1" in said
    assert "shop , quorum 100 +12 orders, parcels rejected +1 10 min" in said
    assert "name match only" in said
    assert "> 8 d" in said


def test_a_row_offers_a_replay_only_in_vhosts_where_the_person_may(shop: Broker) -> None:
    def offered(user: User) -> list[str]:
        return re.findall(r'aria-label="Replay ([^"]+)"', page_of(user))

    assert offered(make_user("all", Role.ADMINISTRATOR)) == ["orders.dlq", "old.graves", "veiled.dead"]
    assert offered(make_user("some", Role.VIEWER, (Role.ADMINISTRATOR, shop, "shop"))) == ["orders.dlq", "old.graves"]
    assert offered(make_user("none", Role.VIEWER)) == []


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
def test_it_filters_and_sorts_by_address(shop: Broker, query: str, expected: list[str]) -> None:
    user = make_user("v", Role.VIEWER)
    assert names(page_of(user, f"/dead-letters?{query}")) == expected
    assert names(page_of(user, f"/brokers/{shop.pk}/dead-letters?{query}&part=rows")) == expected


def test_it_tells_where_letters_get_lost(shop: Broker) -> None:
    said = plain(page_of(make_user("v", Role.VIEWER)))
    assert (
        "mail.one and 1 more shop Dead letters are lost: they are routed to the exchange mail.dead (set by the policy "
        "mail), which does not exist." in said
    )
    assert "veiled.work" in said


def test_the_summary_and_lost_messages_follow_the_vhost(shop: Broker) -> None:
    said = plain(page_of(make_user("v", Role.VIEWER), "/dead-letters?vhost=shop"))
    assert "107 messages in 2 of 3 dead-letter queues." in said
    assert "veiled" not in said


def test_it_shows_nothing_of_a_vhost_that_the_person_does_not_see(shop: Broker) -> None:
    other = make_broker("other")
    fill(other, minutes=0)
    limited = make_user("limited", (Role.VIEWER, shop, "shop"))
    for address in ("/dead-letters?show=all", f"/brokers/{shop.pk}/dead-letters?show=all"):
        page = page_of(limited, address)
        assert names(page) == ["orders.dlq", "old.graves", "empty.dlq"]
        assert "veiled" not in page
        assert "107 messages in 2 of 3 dead-letter queues." in plain(page)
        # The sidebar counts no more than the page.
        assert re.search(r'nav__n--dead">107<', page)
    client = Client()
    client.force_login(limited)
    assert client.get(f"/brokers/{other.pk}/dead-letters").status_code == 404
    assert client.get(f"/brokers/{shop.pk}/dead-letters/queue?vhost=secret&name=veiled.dead").status_code == 404
    assert client.get(f"/brokers/{shop.pk}/dead-letters/queue?vhost=shop&name=orders.dlq").status_code != 404


def test_figures_of_a_silent_broker_are_its_last_and_nothing_grows(shop: Broker) -> None:
    PollState.objects.filter(broker=shop).update(failures=3, failing_since_ms=now_ms() - 60_000, error_sentence="No.")
    page = page_of(make_user("v", Role.VIEWER))
    assert names(page) == ["orders.dlq", "old.graves", "veiled.dead"]
    assert 'class="is-stale"' in page
    assert "shop is not responding." in plain(page)
    assert "grows" not in plain(page)


@pytest.mark.parametrize(
    ("brokers", "said"),
    [(0, "have access to any brokers"), (1, "Waiting for data")],
    ids=["no broker", "new broker"],
)
def test_it_says_why_it_is_empty(brokers: int, said: str) -> None:
    for number in range(brokers):
        make_broker(f"b{number}")
    assert said in plain(page_of(make_user("v", Role.VIEWER)))


def test_live_frames_carry_what_the_page_shows(shop: Broker) -> None:
    rights, zone = rights_of(make_user("v", Role.VIEWER)), zone_named("UTC")
    shown = list_page(DEAD_LETTERS, rights, LettersQuery(), zone, now_ms())
    assert shown is not None
    view = TOPICS["dead_letters"].view(rights, shown.subscription, zone, now_ms())
    assert view.order == [row.key for row in shown.rows]
    assert view.shape == shown.view().shape
    assert msgspec.json.encode(view)


def test_the_day_of_a_queue_is_read_once_and_then_what_came_since(
    shop: Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    def read_each(*arguments: Any, **more: Any) -> SeriesByObject:
        asked.append((list(arguments[2]), (arguments[5] - arguments[4]) // last_day.STEP_MS))
        return lag_read.read_each(*arguments, **more)

    monkeypatch.setattr(last_day, "read_each", read_each)
    [slot] = [one.slot for one in BrokerObject.objects.filter(name="orders.dlq")]

    def letters(at_ms: int, *, read: bool) -> list[float]:
        return list(last_day.letters_of_day(shop.pk, [slot], at_ms, np.array([7.0]), read=read)[0][-3:])

    shown = present(shop.pk)
    assert shown is not None
    at_ms = shown.at_ms
    assert np.isnan(letters(at_ms, read=False)[:2]).all()
    assert asked == []
    letters(at_ms, read=True)
    assert letters(at_ms, read=True)[-1] == 7
    assert asked == [([slot], 96)]
    later = letters(at_ms + 2 * last_day.STEP_MS, read=True)
    assert asked[1:] == [([slot], 2)]
    assert later[0] > 50


@pytest.mark.parametrize(
    ("version", "detail", "word"),
    [
        ("4.3.6", QueueDetail(type="classic"), "Safe to peek"),
        ("4.3.6", QueueDetail(type="quorum", dead_letter_reasons=("delivery_limit",)), "Peek could destroy"),
        ("4.0.5", QueueDetail(type="quorum", dead_letter_reasons=("rejected",)), "20 peeks left"),
        ("3.10.8", QueueDetail(type="quorum", arguments={"x-delivery-limit": -1}), "Peek would destroy"),
        ("4.3.6", QueueDetail(type="stream"), "Safe to peek"),
        ("4.3.6", QueueDetail(), "—"),
    ],
)
def test_the_list_says_what_looking_would_do(shop: Broker, version: str, detail: QueueDetail, word: str) -> None:
    part = BrokerPart(shop.pk, shop.name, None, None, None, version=version)
    assert looking(part, "dead", detail).text == word
