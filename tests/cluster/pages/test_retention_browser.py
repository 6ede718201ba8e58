"""Browser test for the retention page's live preview."""

import pytest
from playwright.sync_api import Page, expect

from tests.support.waiting import scale_timeout
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = pytest.mark.browser


def test_retention_preview_updates_while_typing(page: Page, dashboard_server: DashboardServer) -> None:
    session = dashboard_server.api(dashboard_server.token())
    made = session.post(
        f"{dashboard_server.url}/api/v1/brokers",
        json={"name": "kept", "management_url": "http://127.0.0.1:9", "username": "watch", "password": "x"},
        timeout=scale_timeout(20),
    ).json()
    try:
        sign_in_page(page, dashboard_server)
        page.goto(f"{dashboard_server.url}/settings/brokers/{made['id']}/retention")
        expect(page.locator("#plan")).to_contain_text("400")
        page.fill("#f-hour_d", "500")
        expect(page.locator("#plan")).to_contain_text("No history will be deleted.")
        expect(page.locator("#plan")).to_contain_text("500")
        page.fill("#f-hour_d", "2")
        expect(page.locator("#plan")).to_contain_text("must be kept at least as long as")
        page.fill("#f-hour_d", "500")
        page.locator("#plan").get_by_role("button", name="Save").click()
        expect(page.locator("#f-hour_d")).to_have_value("500")
        told = session.get(
            f"{dashboard_server.url}/api/v1/brokers/{made['id']}/retention", timeout=scale_timeout(20)
        ).json()
        assert told["hour_d"] == 500
    finally:
        session.delete(f"{dashboard_server.url}/api/v1/brokers/{made['id']}?name=kept", timeout=scale_timeout(20))
