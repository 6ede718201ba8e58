"""`GET /brokers/{id}/dead-letters`: what the page shows, typed."""

from __future__ import annotations

import pytest

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.api.conftest import api_of
from tests.support.builders import make_user

pytestmark = pytest.mark.django_db


def test_it_lists_dead_letter_queues_with_their_sources(shop: Broker) -> None:
    told = api_of(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")
    assert [one["name"] for one in told["items"]] == ["orders.dlq", "old.graves", "veiled.dead", "empty.dlq"]
    first, *_ = told["items"]
    assert (first["sources"], first["source_count"], first["only_named"]) == (["orders", "parcels"], 2, False)
    assert first["reasons"] == ["rejected", "expired"]
    assert first["figures"] == {"total": 100, "growth": 12, "time_lag": 600, "lag_source": None}
    assert first["unknown"]["lag_source"]
    assert told["items"][2]["only_named"]


def test_a_paused_broker_keeps_the_source_of_its_last_lag(shop: Broker) -> None:
    Broker.objects.filter(pk=shop.pk).update(paused=True)
    items = api_of(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")["items"]
    [queue] = [one for one in items if one["name"] == "old.graves"]
    assert (queue["figures"]["time_lag"], queue["figures"]["lag_source"]) == (8 * 86_400, 3)
    assert "lag_source" not in queue["unknown"]


def test_it_tells_where_letters_get_lost(shop: Broker) -> None:
    told = api_of(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")["lost"]
    assert [(one["name"], one["queues"], one["fault"]["code"]) for one in told] == [
        ("mail.one", 2, "no_exchange"),
        ("veiled.work", 1, "no_route"),
    ]
    assert (told[1]["fault"]["exchange"], told[1]["fault"]["key"]) == ("dlx", "veiled.key")


def test_it_filters_sorts_and_pages(shop: Broker) -> None:
    api = api_of(make_user("v", Role.VIEWER))
    told = api.get(f"/brokers/{shop.pk}/dead-letters?show=letters&sort=name&order=asc&page_size=2")
    assert ([one["name"] for one in told["items"]], told["total"]) == (["old.graves", "orders.dlq"], 3)
    assert [one["name"] for one in api.get(told["next"].removeprefix("/api/v1"))["items"]] == ["veiled.dead"]
    assert api.status(f"/brokers/{shop.pk}/dead-letters?show=young") == 422
    assert api.status(f"/brokers/{shop.pk}/dead-letters?sortt=name") == 422


def test_it_tells_nothing_of_what_the_person_does_not_see(shop: Broker) -> None:
    limited = api_of(make_user("limited", (Role.VIEWER, shop, "shop")))
    told = limited.call("GET", f"/brokers/{shop.pk}/dead-letters")
    assert b"veiled" not in told.content
    assert limited.status("/brokers/999/dead-letters") == 404
