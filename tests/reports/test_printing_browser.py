"""The report fits a phone, and prints without the page frame in either theme."""

import re

import pytest
from django.conf import settings
from playwright.sync_api import expect

from dashboard.accounts.models import Role
from tests.reports.scene import add_node_history
from tests.support.builders import make_user
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.slow, pytest.mark.browser, pytest.mark.timeout(600)]


def test_report_fits_a_phone_and_prints_on_one_light_page(new_context, live_server, scene):
    add_node_history(scene.broker, 14)
    name = settings.SESSION_COOKIE_NAME
    session = signed_in(make_user(None, Role.ADMINISTRATOR)).cookies[name].value
    page = new_context(color_scheme="dark", viewport={"width": 360, "height": 800}).new_page()
    page.context.add_cookies([{"name": name, "value": session, "url": live_server.url}])
    # This server has no WebSocket.
    page.route_web_socket("**", lambda _: None)
    page.goto(f"{live_server.url}/report")
    assert page.locator("html, .tw").evaluate_all("all => all.every(one => one.scrollWidth <= one.clientWidth)")
    page.get_by_role("button", name="All teams").click()
    page.get_by_role("link", name="Orders", exact=True).click()
    expect(page.locator(".ph__s")).to_contain_text("Team Orders")

    page.emulate_media(media="print")
    expect(page.locator("html")).to_have_css("color-scheme", "light")
    expect(page.locator("nav:visible, button:visible")).to_have_count(0)
    expect(page.get_by_text("Deploy: v2")).to_be_visible()
    assert len(re.findall(rb"/Type /Page\b", page.pdf(format="A4"))) == 1
