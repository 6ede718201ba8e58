"""The edit form loads a user's patterns while it is filled in, and plans only the edited one."""

import pytest
from playwright.sync_api import Page, expect

from tests.access.edits.conftest import BrokerSandbox
from tests.access.edits.test_browser import shop
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

__all__ = ["shop"]
pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]


def test_loaded_patterns_are_not_saved(page: Page, shop: BrokerSandbox, shop_dashboard: DashboardServer) -> None:
    user, vhost = shop.user("billing"), shop.vhost("shop")
    shop.permit(user, vhost, ".*", ".*", ".*")
    sign_in_page(page, shop_dashboard)
    page.goto(f"{shop_dashboard.url}/brokers/1/access/edit?user={user}")
    page.get_by_label("Vhost", exact=True).fill(vhost)
    page.get_by_label("Vhost", exact=True).blur()
    expect(page.get_by_label("Write", exact=True)).to_have_value(".*")
    shop.permit(user, vhost, "^$", "^$", ".*")

    page.get_by_label("Read", exact=True).fill("^payments")
    page.get_by_role("button", name="Preview").click()
    page.get_by_role("button", name="Apply 1 change").click()

    expect(page.locator("h1 .badge")).to_have_text("Applied")
    assert shop.row(user, vhost) == {"configure": "^$", "write": "^$", "read": "^payments"}
