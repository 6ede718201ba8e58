"""The modal dialog in a real browser: focus, errors that keep the input, and one request for a double click."""

import re

import pytest
from playwright.sync_api import Page, Route, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import BrowserErrors, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.slow]
OPERATION = re.compile(r"/operations/global_parameter\.set")


def test_dialog_keeps_input_after_errors_and_submits_once(
    page: Page, shop_dashboard: DashboardServer, any_broker: TestBroker, vhost: str, complaints: BrowserErrors
) -> None:
    sign_in_page(page, shop_dashboard)
    page.goto(index := f"{shop_dashboard.url}/brokers/1/operations")
    opener, dialog = page.get_by_role("link", name="Set global parameter…"), page.get_by_role("dialog")
    name, submit = dialog.get_by_label("Name"), dialog.get_by_role("button", name="Set global parameter")
    opener.click()
    expect(name).to_be_focused()
    page.keyboard.press("Escape")
    expect(opener).to_be_focused()

    opener.click()
    name.fill(vhost)
    dialog.get_by_label("Value").fill("{")
    submit.click()
    expect(dialog).to_contain_text("Invalid JSON")
    expect(dialog.get_by_label("Value")).to_be_focused()
    assert find_axe_violations(page) == []
    dialog.get_by_label("Value").fill("1")

    page.route(OPERATION, lambda route: route.abort(), times=1)
    submit.click()
    expect(dialog.get_by_role("alert")).to_contain_text("Warren is not responding.")
    page.route(OPERATION, lambda route: route.fulfill(status=502, body="Bad gateway"), times=1)
    submit.click()
    expect(dialog.get_by_role("alert")).to_contain_text("Warren returned error 502.")
    session = next(cookie for cookie in page.context.cookies() if cookie["name"] == "sessionid")
    page.context.clear_cookies(name="sessionid")
    submit.click()
    expect(dialog.get_by_role("alert")).to_contain_text("Your session has expired.")
    expect(name).to_have_value(vhost)
    # Signing in also replaces the CSRF token.
    page.context.clear_cookies(name="csrftoken")
    page.context.add_cookies([{"name": "sessionid", "value": session["value"], "url": shop_dashboard.url}])

    held: list[Route] = []
    page.route(OPERATION, lambda route: held.append(route))  # noqa: PLW0108  # Playwright can't wrap a builtin
    with page.expect_request(OPERATION):
        submit.dblclick()
    page.keyboard.press("Escape")
    expect(dialog).to_be_visible()
    while not held:
        page.wait_for_timeout(20)
    held[0].continue_()
    expect(page.locator("#results")).to_contain_text(f"Global parameter {vhost} was saved.")
    assert (page.url, len(held)) == (index, 1)
    page.get_by_role("button", name="Undo").click()
    expect(page.locator("#results")).to_contain_text(f"Removed global parameter {vhost}.")
    assert any_broker.api("GET", f"global-parameters/{vhost}", expect=(404,)) is None
    complaints.found[:] = [one for one in complaints.found if "Failed to load resource" not in one]
