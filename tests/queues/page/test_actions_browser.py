"""A new queue's page loads its data automatically, and common actions work without leaving the page."""

from collections.abc import Callable
from urllib.parse import urlencode

import pika
import pytest
from playwright.sync_api import BrowserContext, expect

from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]


def test_binding_can_be_added_from_the_queue_page(
    new_context: Callable[..., BrowserContext],
    shop_dashboard: DashboardServer,
    vhost: str,
    amqp: pika.BlockingConnection,
) -> None:
    page = new_context(viewport={"width": 1440, "height": 900}).new_page()
    sign_in_page(page, shop_dashboard)
    channel = amqp.channel()
    channel.queue_declare("fresh", durable=True)
    channel.basic_publish("", "fresh", b"x")
    url = f"{shop_dashboard.url}/brokers/1/queue?{urlencode({'vhost': vhost, 'name': 'fresh'})}"
    # The broker itself may not have been polled yet.
    while page.goto(url).status == 404:
        page.wait_for_timeout(500)
    expect(page.locator("h1 .badge")).to_have_text("No consumers")
    expect(page.locator('.kpi [data-live$=".ready"]')).to_have_text("1")
    page.locator(".kpis").get_by_role("link", name="Unacked").click()
    for card in ("Consumers", "Details"):
        expect(page.get_by_role("region", name=card)).to_be_in_viewport(ratio=1)

    dialog, bindings = page.get_by_role("dialog"), page.locator("#binding-summary")
    page.get_by_role("link", name="Bind…", exact=True).click()
    dialog.locator("[name=source]").fill("amq.fanout")
    dialog.get_by_role("button", name="Bind").click()
    expect(bindings).to_contain_text("amq.fanout")
    bindings.get_by_role("link", name="Unbind…").click()
    dialog.get_by_role("button", name="Unbind").click()
    expect(bindings).to_have_text("Default exchange only")
    assert page.url == f"{url}#asked"
