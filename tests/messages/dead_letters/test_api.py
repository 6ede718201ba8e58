"""Tests for `GET /brokers/{id}/dead-letters`."""

import pytest

from brokers.registry.models import Broker
from dashboard.accounts.models import Role
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user

pytestmark = [pytest.mark.gate, pytest.mark.django_db]


def test_lists_dead_letter_queues_with_sources(shop: Broker) -> None:
    told = make_api_client(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")
    assert [one["name"] for one in told["items"]] == ["orders.dlq", "old.graves", "veiled.dead", "empty.dlq"]
    first, *_ = told["items"]
    assert (first["sources"], first["source_count"], first["only_named"]) == (["orders", "parcels"], 2, False)
    assert first["reasons"] == ["rejected", "expired"]
    assert first["figures"] == {"total": 100, "growth": 12, "time_lag": 600, "lag_source": None}
    assert first["unknown"]["lag_source"]
    assert told["items"][2]["only_named"]


def test_last_known_lag_is_returned_for_a_paused_broker(shop: Broker) -> None:
    Broker.objects.filter(pk=shop.pk).update(paused=True)
    items = make_api_client(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")["items"]
    [queue] = [one for one in items if one["name"] == "old.graves"]
    assert (queue["figures"]["time_lag"], queue["figures"]["lag_source"]) == (8 * 86_400, 3)
    assert "lag_source" not in queue["unknown"]


def test_reports_queues_that_lose_dead_letters(shop: Broker) -> None:
    told = make_api_client(make_user("v", Role.VIEWER)).get(f"/brokers/{shop.pk}/dead-letters")["lost"]
    assert [(one["name"], one["queues"], one["fault"]["code"]) for one in told] == [
        ("mail.one", 2, "no_exchange"),
        ("veiled.work", 1, "no_route"),
    ]
    assert (told[1]["fault"]["exchange"], told[1]["fault"]["key"]) == ("dlx", "veiled.key")


def test_list_can_be_filtered_sorted_and_paginated(shop: Broker) -> None:
    api = make_api_client(make_user("v", Role.VIEWER))
    told = api.get(f"/brokers/{shop.pk}/dead-letters?show=letters&sort=name&order=asc&page_size=2")
    assert ([one["name"] for one in told["items"]], told["total"]) == (["old.graves", "orders.dlq"], 3)
    assert [one["name"] for one in api.get(told["next"].removeprefix("/api/v1"))["items"]] == ["veiled.dead"]
    assert api.status(f"/brokers/{shop.pk}/dead-letters?show=young") == 422
    assert api.status(f"/brokers/{shop.pk}/dead-letters?sortt=name") == 422


def test_hides_vhosts_the_user_cannot_see(shop: Broker) -> None:
    limited = make_api_client(make_user("limited", (Role.VIEWER, shop, "shop")))
    told = limited.call("GET", f"/brokers/{shop.pk}/dead-letters")
    assert b"veiled" not in told.content
    assert limited.status("/brokers/999/dead-letters") == 404
