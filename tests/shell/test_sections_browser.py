"""A short pass over every sidebar section and its tabs. The `page` fixture fails on any script or request error."""

from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from dashboard.common.scope import Scope
from dashboard.shell.menu import SECTIONS
from tests.support.messages.dead_letters import fill_dead_letter_queue
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue

pytestmark = pytest.mark.browser


def open_page(page, url, section):
    assert page.goto(url).ok, url
    expect(page.locator("main h1").first, url).to_be_visible()
    expect(page.locator("nav.side a[aria-current=page]"), url).to_contain_text(section.label)
    if page.locator("main[data-topic]").count():
        expect(page.locator("#live-state"), url).to_contain_text("Live")


def test_every_section_and_tab_opens(shop_dashboard, any_broker, vhost, page):
    fill_dead_letter_queue(any_broker, vhost, 3).close()
    sign_in_page(page, shop_dashboard)
    broker_url = f"{shop_dashboard.url}/brokers/1"
    wait_for_dead_letter_queue(page, f"{broker_url}/dead-letters/queue?{urlencode({'vhost': vhost, 'name': 'dead'})}")
    page.goto(broker_url)
    for section in SECTIONS:
        for tab in (one for one in section.pages if one.has_tab):
            # The sidebar links to the first tab, and each tab links to the next.
            path = tab.build_url(Scope(1))
            area = page.locator("nav.side" if tab is section.pages[0] else "main")
            expect(area.locator(f"a[href='{path}']").first, f"{path} on {page.url}").to_be_visible()
            open_page(page, shop_dashboard.url + path, section)
