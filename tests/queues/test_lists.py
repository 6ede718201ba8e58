"""What every list has because its columns and filters are described: API, CSV and live rows that say the same."""

from __future__ import annotations

import csv
import io

import pytest
from django.test import Client

from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.lists.dead_letters.listing import DEAD_LETTERS, LettersQuery, Show
from dashboard.live.refused import Refused
from dashboard.live.topics import TOPICS
from dashboard.zone import zone_named
from tests.api.conftest import api_of
from tests.dead_letters.conftest import fill
from tests.support.builders import make_broker, make_user

pytestmark = pytest.mark.django_db


@pytest.fixture
def shop() -> Broker:
    broker = make_broker("shop")
    fill(broker, minutes=0)
    return broker


@pytest.mark.parametrize(
    ("path", "query"), [("queues", "sort=name&vhost=shop"), ("dead-letters", "sort=name&show=all")]
)
def test_csv_and_api_tell_the_same_of_what_a_person_sees(shop: Broker, path: str, query: str) -> None:
    limited = make_user("limited", (Role.VIEWER, shop, "shop"))
    client = Client()
    client.force_login(limited)
    answer = client.get(f"/brokers/{shop.pk}/{path}?{query}&format=csv")
    assert answer["Content-Type"].startswith("text/csv")
    rows = list(csv.DictReader(io.StringIO(answer.content.decode("utf-8-sig"))))
    items = api_of(limited).get(f"/brokers/{shop.pk}/{path}?sort=name&order=asc")["items"]
    assert [row["name"] for row in rows] == [item["name"] for item in items]
    assert {row["broker"] for row in rows} == {"shop"}
    for row, item in zip(rows, items, strict=True):
        total = item["figures"]["total"]
        assert row["total"] == ("" if total is None else str(total))
        assert (row["type"], row["at"]) == (item["type"] or "", item["at"])
    assert client.get(f"/brokers/{make_broker('veiled').pk}/{path}?format=csv").status_code == 404


def test_a_choice_reads_back_and_says_what_it_could_not_use() -> None:
    query = LettersQuery(show=Show.OLD, sort="growth", page=3)
    assert DEAD_LETTERS.read(query.plain()) == query
    assert DEAD_LETTERS.read({"show": ["young"]}) == LettersQuery()
    assert DEAD_LETTERS.unread({"show": ["young"]}) == ("Unknown filter “young” was ignored.",)
    assert DEAD_LETTERS.unread({"show": ["all"], "sort": ["name"], "page": ["2"]}) == ()


def test_one_topic_serves_all_lists(shop: Broker) -> None:
    rights, zone = rights_of(make_user("v", Role.VIEWER)), zone_named("UTC")
    for name in ("queues", "dead_letters"):
        view = TOPICS["list"].view(rights, {"list": name, "broker": shop.pk}, zone, now_ms())
        assert view.order
        assert view.order == TOPICS[name].view(rights, {"broker": shop.pk}, zone, now_ms()).order
    with pytest.raises(Refused):
        TOPICS["list"].view(rights, {"list": "nothing"}, zone, now_ms())
