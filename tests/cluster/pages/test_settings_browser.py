"""Browser tests for the broker form's connection test, with and without JavaScript."""

from collections.abc import Callable

import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = pytest.mark.browser
STEPS = ["DNS", "TCP", "TLS", "Sign-in", "Permissions", "Plugins"]


def fill(page: Page, server: DashboardServer, broker: TestBroker, password: str) -> None:
    page.goto(server.url + "/settings/brokers/add")
    page.fill("#f-management_url", broker.management)
    page.fill("#f-username", broker.username)
    page.fill("#f-password", password)


def steps(page: Page) -> list[str]:
    expect(page.locator("#steps .note").first).to_be_visible()
    return [name.removesuffix(":") for name in page.locator("#steps .note b").all_inner_texts()]


def test_connection_can_be_tested_before_saving(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker
) -> None:
    sign_in_page(page, dashboard_server)
    fill(page, dashboard_server, any_broker, "wrong")
    page.click("text=Test connection")
    assert steps(page) == [*STEPS, "Prometheus", "AMQP"]
    assert "does not accept the credentials" in page.inner_text("#steps")
    page.fill("#f-password", any_broker.password)
    page.click("text=Test connection")
    expect(page.locator("#steps")).to_contain_text("Responding at")
    assert steps(page)[: len(STEPS)] == STEPS
    # Only part of the page was replaced, so the input is still there.
    assert page.input_value("#f-password") == any_broker.password
    assert page.url.endswith("/settings/brokers/add")


def test_wrong_password_shows_a_field_error(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker
) -> None:
    sign_in_page(page, dashboard_server)
    fill(page, dashboard_server, any_broker, "wrong")
    page.fill("#f-name", "sign-in")
    page.click("button:text-is('Add broker')")
    expect(page.locator("#f-password-e")).to_contain_text("does not accept the credentials")
    expect(page.locator("#f-password")).to_be_focused()
    # The input is kept, and the error disappears as soon as the field is edited.
    assert page.input_value("#f-password") == "wrong"
    page.fill("#f-password", any_broker.password)
    expect(page.locator("#f-password-e")).to_have_count(0)
    page.click("button:text-is('Add broker')")
    page.wait_for_url("**/brokers/*")
    expect(page.locator("#main")).to_contain_text("sign-in was added")


def test_connection_test_works_without_javascript(
    new_context: Callable[..., BrowserContext], dashboard_server: DashboardServer, any_broker: TestBroker
) -> None:
    page = new_context(java_script_enabled=False).new_page()
    sign_in_page(page, dashboard_server)
    fill(page, dashboard_server, any_broker, any_broker.password)
    page.click("text=Test connection")
    assert steps(page)[: len(STEPS)] == STEPS
    assert "Responding at" in page.inner_text("#steps")
    assert page.input_value("#f-management_url") == any_broker.management
    assert page.input_value("#f-password") == ""
    assert "again before you save" in page.inner_text("form#broker-form")
