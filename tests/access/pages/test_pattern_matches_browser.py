"""Typing a permission pattern in a browser, against a real broker."""

import pytest
from django.conf import settings
from playwright.sync_api import expect

from brokers.access.change_detection import detect_access_changes
from dashboard.accounts.rights import Role
from tests.access.reviews.conftest import any_place, shop
from tests.access.reviews.test_workflow import Reviewer
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.builders import make_user

__all__ = ["any_place", "shop"]
pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture(autouse=True)
def accept_web_socket(page):
    """Django's live server has no WebSocket."""
    page.route_web_socket("**/ws/live", lambda _: None)


def test_editor_lists_matches_while_typing(page, client, live_server, shop, monkeypatch):
    monkeypatch.setattr("dashboard.access.queries.matrix._COUNTING_S", 0)
    broker, cookie = shop.place.broker, settings.SESSION_COOKIE_NAME
    shop.place.permit(shop.legacy, shop.vhost, write="^exports$")
    detect_access_changes(broker.pk)
    client.force_login(make_user("mara", (Role.ADMINISTRATOR, broker)))
    page.context.add_cookies([{"name": cookie, "value": client.cookies[cookie].value, "url": live_server.url}])
    page.goto(f"{live_server.url}/brokers/{broker.pk}/access?vhost={shop.vhost}")
    expect(page.locator("tr", has_text=shop.legacy)).to_contain_text("1 of 2 queues")
    expect(page.locator("tr", has_text=shop.worker).get_by_text("2 of 2 queues")).to_have_count(3)
    assert find_axe_violations(page) == []

    page.get_by_label(f"Edit permissions of {shop.worker}").click()
    dialog = page.get_by_role("dialog")
    field, matches = dialog.get_by_label("Read", exact=True), dialog.get_by_label("Read matches")
    expect(matches).to_contain_text("Matches 2 of 2 queues")
    requests = []
    page.on("request", lambda request: requests.append(request.url))
    field.clear()
    field.press_sequentially("^exports$")
    expect(matches).to_contain_text("Matches 1 of 2 queues")
    expect(matches.get_by_role("status")).to_contain_text("Loses 1 name used")
    assert sum("/matches?" in url for url in requests) < 5
    assert find_axe_violations(page) == []

    # A response that is still pending is dropped at the next keystroke.
    held = []
    page.route("**/matches?*pattern=slow*", lambda route: held.append(route))  # noqa: PLW0108
    with page.expect_request("**/matches?*pattern=slow*"):
        field.fill("slow")
    with page.expect_event("requestfailed", lambda request: "pattern=slow" in request.url):
        field.fill("(")
    expect(matches).to_contain_text("Invalid expression")

    dialog.get_by_label("User", exact=True).fill(shop.legacy)
    field.focus()
    expect(dialog.get_by_label("Write matches")).to_contain_text("Matches 1 of 2 queues")
    dialog.get_by_text("Apply to multiple vhosts").click()
    dialog.get_by_label("Permissions to change").select_option("write")
    expect(matches).to_be_hidden()


def test_operator_sees_matches_in_the_narrow_dialog(page, client, live_server, shop):
    # With a blind spot, the suggestion keeps the patterns, and a button offers the narrower ones.
    shop.observe(shop.worker, "connect", name="MQTT 3.1.1")
    cookie = settings.SESSION_COOKIE_NAME
    client.force_login(make_user("olga", (Role.OPERATOR, shop.place.broker, shop.vhost)))
    page.context.add_cookies([{"name": cookie, "value": client.cookies[cookie].value, "url": live_server.url}])
    page.goto(live_server.url + Reviewer(shop).path)
    page.get_by_role("group", name=f"Decision for {shop.worker}").get_by_role("link", name="Narrow").click()
    expect(page.get_by_label("Read matches")).to_contain_text("Matches 2 of 2 queues")
    page.locator("[data-fill=f-read]").click()
    expect(page.get_by_label("Read matches")).to_contain_text("Matches 1 of 2 queues")
