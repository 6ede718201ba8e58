"""Browser test for live updates on the dead letters page, against a real broker."""

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(700)]


def test_page_updates_live_as_dead_letters_arrive(
    page: Page,
    shop_dashboard: DashboardServer,
    vhost: str,
    amqp: pika.BlockingConnection,
    complaints: object,
) -> None:
    # Other tests share the broker, so the queue names include this test's vhost.
    work, graves = f"{vhost}.orders", f"{vhost}.graves"
    channel = amqp.channel()
    channel.confirm_delivery()
    dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": graves}
    channel.queue_declare(work, durable=True, arguments=dead)
    channel.queue_declare(graves, durable=True)

    def reject_messages(number: int) -> None:
        for _ in range(number):
            channel.basic_publish("", work, b"x", mandatory=True)
        for _ in range(number):
            method, _, _ = channel.basic_get(work)
            channel.basic_reject(method.delivery_tag, requeue=False)

    reject_messages(3)
    server = shop_dashboard
    sign_in_page(page, server)
    page.goto(f"{server.url}/dead-letters")
    row = page.locator("tbody tr[data-row]", has_text=graves)
    expect(row).to_be_visible()
    expect(row.locator("td").nth(1)).to_have_text("3")
    expect(row).to_contain_text(work)
    reject_messages(4)
    expect(row.locator("td").nth(1)).to_have_text("7")
    channel.queue_purge(graves)
    expect(row).to_have_count(0)
    page.get_by_role("group", name="Filters").get_by_role("link", name="All").click()
    expect(row.locator("td").nth(1)).to_have_text("0")
    expect(page).to_have_url(f"{server.url}/dead-letters?show=all")
    page.get_by_role("link", name="Queue", exact=True).click()
    expect(page).to_have_url(f"{server.url}/dead-letters?show=all&sort=name")
    row.get_by_role("link", name=graves, exact=True).click()
    expect(page.locator("h1")).to_contain_text(graves)
