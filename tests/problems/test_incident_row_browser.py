"""An operator expands and acknowledges an incident in the browser."""

import pytest
from playwright.sync_api import Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(420)]


def test_incident_is_expanded_and_acknowledged(
    page: Page, dashboard_server: DashboardServer, refusing_url: str
) -> None:
    code = f"from tests.problems import outage; outage.store_node_outage(management_url={refusing_url!r})"
    dashboard_server.manage("shell", "-c", code)
    sign_in_page(page, dashboard_server)
    page.goto(f"{dashboard_server.url}/problems")
    page.get_by_role("button", name="Details: Node down").click()
    expect(page.get_by_role("link", name="Show all 13")).to_be_visible()
    assert find_axe_violations(page) == []
    with page.expect_event("load"):
        page.get_by_role("button", name="Acknowledge all").click()
    expect(page.locator("#main")).to_contain_text("1 of 2 acknowledged.")
    expect(page.locator(":focus")).to_have_text("Acknowledged by admin")
    page.goto(f"{dashboard_server.url}/problems?status=unacknowledged")
    page.get_by_role("button", name="Acknowledge").press("Enter")
    expect(page.locator("#main")).to_contain_text("No matching problems")
    expect(page.locator("#main")).to_be_focused()
    page.keyboard.type("gr")
    expect(page.get_by_role("heading", level=1)).to_have_text("Alert rules")
