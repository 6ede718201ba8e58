"""Every page passes axe in light and dark mode and has little layout shift."""

from collections.abc import Callable
from urllib.parse import urlencode

import pytest
from playwright.sync_api import BrowserContext, expect

from tests.support.messages.dead_letters import fill_dead_letter_queue
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.accessibility import find_axe_violations
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(900)]

# The threshold for "good" at https://web.dev/articles/cls.
MOST_SHIFT = 0.1
SUM_OF_SHIFTS = """
  window.shifted = 0;
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries()) if (!entry.hadRecentInput) window.shifted += entry.value;
  }).observe({ type: "layout-shift", buffered: true });
"""
PAGES = (
    "/",
    "/queues",
    "/connections",
    "/dead-letters",
    "/archive",
    "/replays",
    "/timeline",
    "/report",
    "/charts",
    "/dashboards",
    "/dashboards/cluster-health",
    "/problems",
    "/recommendations",
    "/alerts/rules",
    "/alerts/rules/new",
    "/settings/notifications",
    "/access",
    "/access?operation=queue.purge&name=dead",
    "/find?q=dead",
    "/settings/brokers",
    "/settings/members",
    "/settings/members",
    "/settings/audit",
    "/brokers/1",
    "/brokers/1/queues",
    "/brokers/1/exchanges",
    "/brokers/1/connections",
    "/brokers/1/cluster",
    "/brokers/1/policies",
    "/brokers/1/definitions",
    "/brokers/1/access",
    "/brokers/1/access/findings",
    "/brokers/1/access/edit?operation=add_user",
    "/brokers/1/probe",
    "/components",
)


def test_pages_are_accessible_and_have_a_stable_layout(
    shop_dashboard: DashboardServer, any_broker: TestBroker, new_context: Callable[..., BrowserContext], vhost: str
) -> None:
    fill_dead_letter_queue(any_broker, vhost, 3).close()
    context = new_context()
    context.add_init_script(SUM_OF_SHIFTS)
    page = context.new_page()
    sign_in_page(page, shop_dashboard)
    queue, there = urlencode({"vhost": vhost, "name": "dead"}), urlencode({"vhost": vhost})
    messages = f"/brokers/1/dead-letters/queue?{queue}"
    wait_for_dead_letter_queue(page, shop_dashboard.url + messages)
    found = []
    for address in (
        *PAGES,
        f"/brokers/1/topology?{there}",
        f"/brokers/1/queue?{queue}",
        f"/brokers/1/exchange?{there}&name=orders",
        f"/brokers/1/publish?{there}&queue=work",
        f"/brokers/1/publish/file?{there}&queue=work",
        f"/brokers/1/dead-letters/replay?{there}&name=dead",
        messages,
        f"/brokers/1/dead-letters/messages?{queue}",
        "/dead-letters/search?q=a",
    ):
        answer = page.goto(shop_dashboard.url + address)
        assert answer is not None
        assert answer.ok, address
        if address == messages:
            page.get_by_role("button", name="Peek at 36 messages").click()
            expect(page.get_by_role("heading", name="Failure groups")).to_be_visible()
        if address == "/alerts/rules/new":
            expect(page.get_by_role("heading", name="Backtest")).to_be_visible()
        shifted = page.evaluate("window.shifted")
        if shifted > MOST_SHIFT:
            found.append(f"{page.url} shifts by {shifted:.2f}")
        found += find_axe_violations(page)
    assert not found, "\n".join(found)
