"""Browser test for fixing a finding, undoing the fix, and showing a new password once."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

from tests.access.edits.conftest import BrokerSandbox
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.promise, pytest.mark.timeout(400)]


@pytest.fixture
def shop(any_broker: TestBroker) -> Iterator[BrokerSandbox]:
    """A sandbox on the broker that the dashboard server monitors."""
    made = BrokerSandbox(any_broker, None)  # type: ignore[arg-type]
    yield made
    made.clean()


def test_user_can_fix_a_permission_problem_and_undo_it(
    page: Page, shop: BrokerSandbox, shop_dashboard: DashboardServer
) -> None:
    user, vhost = shop.user("shipping"), shop.vhost("shop")
    for queue in ("orders", "old-orders-x"):
        shop.real.api("PUT", f"queues/{vhost}/{queue}", {"durable": True})
    shop.permit(user, vhost, read="orders")
    server = shop_dashboard
    findings = f"{server.url}/brokers/1/access/findings?user={user}"
    sign_in_page(page, server)
    page.goto(findings)
    found = page.get_by_text("old-orders-x")
    expect(found.first).to_be_visible()
    page.get_by_role("link", name="Fix").first.click()
    expect(page.get_by_label("Read", exact=True)).to_have_value("^orders$")
    page.get_by_role("button", name="Preview").click()

    expect(page.locator("h1")).to_contain_text("Not applied")
    expect(page.locator("#plan")).to_contain_text("queue old-orders-x")
    assert shop.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}
    page.get_by_role("button", name="Apply 1 change").click()
    expect(page.locator("h1 .badge")).to_have_text("Applied")
    assert shop.row(user, vhost) == {"configure": "", "write": "", "read": "^orders$"}
    plan = page.url

    page.goto(findings)
    expect(page.locator("#access-findings")).not_to_contain_text("old-orders-x")
    page.goto(plan)
    page.get_by_role("button", name="Undo 1 change").click()
    expect(page.locator("h1")).to_contain_text("Undo:")
    page.get_by_role("button", name="Apply 1 change").click()
    expect(page.locator("h1 .badge")).to_have_text("Applied")
    assert shop.row(user, vhost) == {"configure": "", "write": "", "read": "orders"}
    page.goto(f"{server.url}/brokers/1/access/history")
    expect(page.locator("tbody tr", has_text=user).first).to_contain_text("admin")

    page.goto(f"{server.url}/brokers/1/access/users?q={user}")
    page.get_by_role("button", name=f"Actions for {user}").click()
    page.get_by_role("link", name="Delete user").click()
    page.get_by_role("button", name="Preview").click()
    button = page.locator("#go")
    expect(button).to_be_disabled()
    page.get_by_label("to confirm").fill(user)
    button.click()
    expect(page.locator("h1 .badge")).to_have_text("Applied")
    page.get_by_role("button", name="Undo").click()
    page.locator("#go").click()
    password = page.locator(".passwords code").inner_text()
    assert shop.can_sign_in(user, password, vhost)
    page.goto(page.url.removesuffix("/apply"))
    expect(page.locator("body")).not_to_contain_text(password)
