"""Many connections: the page opens at once, and the list costs the broker no more than its budget."""

from __future__ import annotations

import threading
from typing import Any

import pytest
from django.test import Client

from dashboard.accounts.models import Role
from dashboard.queries.while_watched import kept_s
from tests.api.conftest import api_of
from tests.collect.conftest import Tick
from tests.support.builders import make_broker, make_user
from tests.support.played_cluster import PlayedCluster, PlayedNode


class SlowToList(PlayedCluster):
    """A cluster that lists its connections when `ready` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.ready = threading.Event()

    def _api(self, segments: list[str], node: PlayedNode) -> Any:
        if segments[0] != "connections":
            return super()._api(segments, node)
        self.ready.wait(30)
        return [{"name": "10.0.0.7:40000 -> 10.0.0.1:5672", "vhost": "/", "user_provided_name": "order-api"}]


@pytest.mark.django_db(transaction=True)
def test_a_page_does_not_wait_for_a_broker_that_takes_long(read: Tick, tick: Tick) -> None:
    admin = make_user("root", Role.ADMINISTRATOR)
    client = Client()
    client.force_login(admin)
    with SlowToList() as cluster:
        cluster.declare("orders")
        shop = make_broker("shop", management_url=cluster.url())
        read(shop)
        tick(shop)
        page = f"/brokers/{shop.pk}/connections"
        assert "Loading from shop…" in client.get(page).content.decode()
        cluster.ready.set()
        assert api_of(admin).get(page)["total"] == 1
        assert "order-api" in client.get(page).content.decode()


def test_a_reading_is_kept_for_so_long_that_it_stays_in_the_budget() -> None:
    assert kept_s(50, 2) == 4
    assert kept_s(25_000, 2) == pytest.approx(175)
    assert kept_s(25_000, 4) == pytest.approx(87.5)
