"""An operator marks a problem as expected in the dialog, and undoes that."""

from __future__ import annotations

import pytest
from playwright.sync_api import Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(420)]


def test_dialog_marks_a_problem(page: Page, dashboard_server: DashboardServer, refusing_url: str) -> None:
    code = f"from tests.problems import outage; outage.store_node_outage(management_url={refusing_url!r})"
    dashboard_server.manage("shell", "-c", code)
    sign_in_page(page, dashboard_server)
    page.goto(f"{dashboard_server.url}/problems")
    page.get_by_role("link", name="No consumers").click()
    page.get_by_role("link", name="This is expected…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("This is the queue’s work pattern").check()
    expect(dialog.get_by_label("Expected interval")).to_be_visible()
    expect(dialog.get_by_label("Reopen above")).to_be_hidden()
    assert find_axe_violations(page) == []
    dialog.get_by_label("This time only").check()
    dialog.get_by_role("button", name="Mark as expected").click()
    expect(page.locator("#main")).to_contain_text("Marked as expected by")
    page.goto(f"{dashboard_server.url}/expected")
    assert find_axe_violations(page) == []
    page.get_by_role("button", name="Undo").click()
    expect(page.locator("#main")).to_contain_text("No expected problems")
