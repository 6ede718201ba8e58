"""An operator silences a problem in each way, and ends the silences in their list."""

import pytest
from playwright.sync_api import Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(420)]


def test_one_dialog_silences_weekly_and_until_worse(
    page: Page, dashboard_server: DashboardServer, refusing_url: str
) -> None:
    code = f"from tests.problems import outage; outage.store_node_outage(management_url={refusing_url!r})"
    dashboard_server.manage("shell", "-c", code)
    sign_in_page(page, dashboard_server)
    page.goto(f"{dashboard_server.url}/problems")
    page.get_by_role("link", name="No consumers").click()
    page.get_by_role("link", name="Silence…").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Every week").check()
    dialog.get_by_label("Sun", exact=True).uncheck()
    dialog.get_by_label("Time zone").select_option("Europe/Berlin")
    dialog.get_by_label("Reason").fill("Backup")
    assert find_axe_violations(page) == []
    dialog.get_by_role("button", name="Silence").click()
    expect(page.locator("#results")).to_contain_text("Mon, Tue, Wed, Thu, Fri, Sat 22:00–06:00 (Europe/Berlin)")
    problem_url = page.url
    page.goto(f"{dashboard_server.url}/silenced")
    page.get_by_role("link", name="Delete").click()
    dialog.get_by_role("button", name="Delete silence").click()
    expect(page.get_by_role("link", name="Delete")).to_have_count(0)

    page.goto(problem_url)
    page.get_by_role("link", name="Silence…").click()
    dialog.get_by_label("Until it gets worse").check()
    dialog.get_by_label("The queue works at this pace").check()
    expect(dialog.get_by_label("Interval")).to_be_visible()
    expect(dialog.get_by_label("Notify above")).to_be_hidden()
    expect(dialog.get_by_label("Only this problem")).to_be_hidden()
    assert find_axe_violations(page) == []
    dialog.get_by_label("This time only").check()
    dialog.get_by_role("button", name="Silence").click()
    expect(page.locator("#main")).to_contain_text("Silenced by admin until it gets worse")
    page.goto(f"{dashboard_server.url}/silenced")
    assert find_axe_violations(page) == []
    page.get_by_role("button", name="End now").click()
    expect(page.locator("#main")).not_to_contain_text("Until it gets worse")
