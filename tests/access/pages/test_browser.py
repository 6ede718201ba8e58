"""Browser test for the permission check form and the permission matrix."""

import re
from collections.abc import Callable

import pytest
from django.conf import settings
from django.test import Client
from playwright.sync_api import BrowserContext, expect
from pytest_django.live_server_helper import LiveServer

from brokers.registry.models import Broker

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]


@pytest.mark.slow
def test_operator_checks_a_permission_and_filters_the_matrix(
    new_context: Callable[..., BrowserContext], live_server: LiveServer, operator: Client, shop: Broker
) -> None:
    context = new_context()
    name = settings.SESSION_COOKIE_NAME
    context.add_cookies([{"name": name, "value": operator.cookies[name].value, "url": live_server.url}])
    page = context.new_page()
    page.route_web_socket("**/ws/live", lambda _: None)
    page.goto(f"{live_server.url}/brokers/{shop.pk}/access")
    page.get_by_label("User", exact=True).fill("shipping")
    page.get_by_label("Operation").select_option("queue.purge")
    page.get_by_label("Queue", exact=True).fill("old")
    expect(page.locator("#names-queue option[value='old-orders']")).to_be_attached()
    page.get_by_label("Queue", exact=True).fill("old-orders")
    expect(page.get_by_label("Exchange", exact=True)).to_be_hidden()
    page.get_by_role("button", name="Check").click()
    expect(page.locator("#access-answer")).to_contain_text("Yes. shipping can purge queue old-orders")
    expect(page.locator(".chain li").last).to_contain_text("read orders matches queue old-orders (substring orders)")
    expect(page).to_have_url(re.compile("queue=old-orders"))

    page.get_by_label("Filter users").fill("bill")
    expect(page.locator(".mx tbody tr")).to_have_count(1)
    expect(page.locator(".mx thead th")).to_have_text(["User", "shop"])
    page.locator(".mx .perm").hover()
    expect(page.locator("#tip")).to_contain_text("write: by pattern ^orders")
