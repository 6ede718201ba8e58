"""Browser test that the home page leads an on-call user to the queue with a problem."""

from collections.abc import Callable, Iterator

import pytest
from playwright.sync_api import Page, expect

from brokers.metrics.consumer_states.pauses import FIRST_GRACE_S
from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(900)]

POLLED_MS = 150_000


@pytest.fixture(scope="module")
def server(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[DashboardServer]:
    started = make_dashboard(brokers=(f"{any_broker.management_url}#shop",))
    yield started
    started.stop()


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    made = Shop(any_broker, vhost)
    yield made
    made.close()


def test_home_page_links_to_the_queue_without_consumers(
    server: DashboardServer, page: Page, shop: Shop, vhost: str
) -> None:
    for _ in range(50):
        shop.channel.basic_publish("orders", "order.created", b"{}")
    sign_in_page(page, server)
    problem = page.locator("#needs").locator("li", has_text=vhost).filter(has_text="No consumers")
    for _ in range(int(FIRST_GRACE_S) + POLLED_MS // 1000):
        if problem.count():
            break
        # A backlog that was there before Warren, and isn't growing, is only a recommendation.
        shop.channel.basic_publish("orders", "order.created", b"{}")
        page.wait_for_timeout(1000)
        page.reload()
    problem.get_by_role("link", name="work", exact=True).click()
    expect(page.locator("h1")).to_contain_text("work")
