"""Features that every list derives from its columns and filters: API, CSV and live rows."""

import csv
import io

import pytest
from django.test import Client

from brokers.core.clock import now_ms
from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.core.time_zone import parse_time_zone
from dashboard.messages.lists.listing import DEAD_LETTERS, LettersQuery, Show
from dashboard.shell.live.refused import SubscriptionRefused
from dashboard.shell.live.topics import TOPICS
from tests.messages.dead_letters.conftest import fill
from tests.shell.api.conftest import make_api_client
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
def test_csv_and_api_return_the_same_visible_rows(shop: Broker, path: str, query: str) -> None:
    limited = make_user("limited", (Role.VIEWER, shop, "shop"))
    client = Client()
    client.force_login(limited)
    answer = client.get(f"/brokers/{shop.pk}/{path}?{query}&format=csv")
    assert answer["Content-Type"].startswith("text/csv")
    rows = list(csv.DictReader(io.StringIO(answer.content.decode("utf-8-sig"))))
    items = make_api_client(limited).get(f"/brokers/{shop.pk}/{path}?sort=name&order=asc")["items"]
    assert [row["name"] for row in rows] == [item["name"] for item in items]
    assert {row["broker"] for row in rows} == {"shop"}
    for row, item in zip(rows, items, strict=True):
        total = item["figures"]["total"]
        assert row["total"] == ("" if total is None else str(total))
        assert (row["type"], row["at"]) == (item["type"] or "", item["at"])
    assert client.get(f"/brokers/{make_broker('veiled').pk}/{path}?format=csv").status_code == 404


def test_filter_value_is_parsed_from_the_query_string() -> None:
    query = LettersQuery(show=Show.OLD, sort="growth", page=3)
    assert DEAD_LETTERS.parse_query(query.to_subscription_params()) == query
    assert DEAD_LETTERS.parse_query({"show": ["young"]}) == LettersQuery()
    assert DEAD_LETTERS.describe_ignored_params({"show": ["young"]}) == ("Unknown filter “young” was ignored.",)
    assert DEAD_LETTERS.describe_ignored_params({"show": ["all"], "sort": ["name"], "page": ["2"]}) == ()


def test_all_lists_receive_live_updates(shop: Broker) -> None:
    rights, zone = load_rights(make_user("v", Role.VIEWER)), parse_time_zone("UTC")
    for name in ("queues", "dead_letters"):
        view = TOPICS["list"].view(rights, {"list": name, "broker": shop.pk}, zone, now_ms())
        assert view.order
        assert view.order == TOPICS[name].view(rights, {"broker": shop.pk}, zone, now_ms()).order
    with pytest.raises(SubscriptionRefused):
        TOPICS["list"].view(rights, {"list": "nothing"}, zone, now_ms())
