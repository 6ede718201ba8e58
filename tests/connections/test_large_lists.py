"""With many connections, the page opens immediately and listing stays within the broker's budget."""

import threading
from typing import Any

import pytest
from django.test import Client

from dashboard.accounts.models import Role
from dashboard.common.on_demand import compute_cache_ttl_seconds
from tests.brokers.polling.conftest import Poll
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import SimulatedCluster, SimulatedNode
from tests.support.waiting import scale_timeout
from tests.support.warren.pages import read_html


class SlowListingCluster(SimulatedCluster):
    """A cluster that lists its connections when `ready` is set."""

    def __init__(self) -> None:
        super().__init__()
        self.ready = threading.Event()

    def _build_api_response(self, segments: list[str], node: SimulatedNode) -> Any:
        if segments[0] != "connections":
            return super()._build_api_response(segments, node)
        self.ready.wait(scale_timeout(30))
        return [{"name": "10.0.0.7:40000 -> 10.0.0.1:5672", "vhost": "/", "user_provided_name": "order-api"}]


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_page_does_not_wait_for_a_slow_broker(read: Poll, tick: Poll) -> None:
    admin = make_user("root", Role.ADMINISTRATOR)
    client = Client()
    client.force_login(admin)
    with SlowListingCluster() as cluster:
        cluster.declare("orders")
        shop = make_broker("shop", management_url=cluster.url())
        read(shop)
        tick(shop)
        page = f"/brokers/{shop.pk}/connections"
        assert "Loading from shop…" in read_html(client.get(page))
        cluster.ready.set()
        assert make_api_client(admin).get(page)["total"] == 1
        assert "order-api" in read_html(client.get(page))


def test_connections_are_cached_to_limit_broker_load() -> None:
    assert compute_cache_ttl_seconds(50, 2) == 4
    assert compute_cache_ttl_seconds(25_000, 2) == pytest.approx(175)
    assert compute_cache_ttl_seconds(25_000, 4) == pytest.approx(87.5)
