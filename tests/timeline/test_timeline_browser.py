"""The Timeline page in a browser: it follows the broker, and notes are added in place."""

import pytest
from playwright.sync_api import expect

from tests.support.waiting import scale_timeout
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]


def test_timeline_updates_live_and_fits_a_phone(page, shop_dashboard, vhost, complaints):
    sign_in_page(page, shop_dashboard)
    page.set_viewport_size({"width": 360, "height": 740})
    page.goto(f"{shop_dashboard.url}/timeline?type=notes&q={vhost}")
    page.get_by_role("link", name="Add note…").click()
    page.get_by_label("Text", exact=True).fill(f"<b>{vhost}</b> 2.0")
    page.keyboard.press("Enter")
    expect(page.locator(".feed")).to_contain_text(f"Deploy: <b>{vhost}</b> 2.0")

    api = shop_dashboard.api(shop_dashboard.token())
    note = api.post(
        f"{shop_dashboard.url}/api/v1/annotations", json={"kind": "rollback", "text": vhost}, timeout=scale_timeout(30)
    )
    expect(page.locator(".feed")).to_contain_text(f"Rollback: {vhost}")
    assert page.evaluate("() => document.documentElement.scrollWidth <= innerWidth")

    # Notes on all brokers would appear on the charts of other tests.
    api.delete(f"{shop_dashboard.url}{note.headers['Location']}", timeout=scale_timeout(30)).raise_for_status()
    page.get_by_role("link", name="Remove: Deploy").click()
    page.get_by_role("button", name="Remove note").click()
    expect(page.get_by_text("No matching events")).to_be_visible()
