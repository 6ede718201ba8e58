"""Settings › Brokers at phone width shows the polling cost and keeps endpoint names readable."""

import pytest
from playwright.sync_api import Page, expect

from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]


def test_collector_page_works_on_a_phone(page: Page, shop_dashboard: DashboardServer) -> None:
    sign_in_page(page, shop_dashboard)
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"{shop_dashboard.url}/settings/brokers")
    cost = page.locator("[data-live$='.poll.cost']:visible")
    expect(cost).to_contain_text("of a broker CPU")
    page.locator("summary", has_text="Requests in the last poll").click()
    call = page.locator("code.q", has_text="/metrics/detailed").first
    expect(call).to_be_visible()
    box = call.bounding_box()
    assert box is not None
    assert box["height"] < 60
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
