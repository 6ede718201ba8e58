"""Browser tests for a replay: preview, test batch and the remaining messages, with live page updates."""

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]


@pytest.mark.promise
def test_user_can_complete_a_replay_after_a_dry_run(
    page: Page, any_broker: TestBroker, vhost: str, shop_dashboard: DashboardServer
) -> None:
    shop = Shop(any_broker, vhost, kind=None)
    shop.dead_letter([b"%d" % number for number in range(60)], lambda _: pika.BasicProperties(headers={"x-retries": 5}))
    server = shop_dashboard
    try:
        sign_in_page(page, server)
        # Depth is polled before definitions, so wait until the queue is detected as a dead-letter queue.
        page.goto(f"{server.url}/dead-letters")
        row = page.locator("tbody tr[data-row]", has_text=vhost)
        row.get_by_role("link", name="Replay dead").click()
        is_quorum = any_broker.api("GET", f"queues/{vhost}/dead")["type"] == "quorum"
        if is_quorum:
            page.get_by_role("button", name="Peek and preview").click()
        expect(page.get_by_role("dialog", name="Replay 60 messages to work?")).to_contain_text("Key order.created")
        page.get_by_label("Header x-retries").select_option("reset")
        expect(page.get_by_role("list", name="Header edits")).to_contain_text("changed 5 → 0")
        page.get_by_text("Options", exact=True).click()
        page.get_by_label("Pause after").fill("5")
        # Slow enough that the replay is still running when the test opens the cancel dialog.
        page.get_by_label("Rate limit").fill("3")
        page.get_by_role("button", name="Replay the first 5").click()

        badge = page.locator("h1 .badge")
        expect(badge).to_have_text("Needs confirmation")
        expect(page.locator("[data-live='page.confirmed']")).to_have_text("5")
        page.set_viewport_size({"width": 360, "height": 740})
        assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")
        page.set_viewport_size({"width": 1280, "height": 800})
        page.get_by_role("button", name="Replay the rest").click()

        expect(badge).to_have_text("Running")
        page.get_by_role("button", name="Cancel…").click()
        expect(page.get_by_role("heading", name="Cancel the replay?")).to_be_visible()
        page.get_by_role("button", name="Don’t cancel").click()
        headline = page.locator(".replay__result h2")
        expect(headline).to_have_text("60 sent, still waiting in the queue")
        assert (shop.count("work"), shop.count("dead")) == (60, 0)
        for _ in range(60):
            method, properties, _ = shop.channel.basic_get("work")
            assert (method.routing_key, properties.headers["x-retries"]) == ("order.created", 0)
            shop.channel.basic_reject(method.delivery_tag, requeue=False)
        # On RabbitMQ 4.0 to 4.2, a peek at a default quorum queue would use up a redelivery.
        is_bound = is_quorum and any_broker.version in {"4.0", "4.1", "4.2"}
        expect(headline).to_have_text(f"{'Up to ' if is_bound else ''}60 of 60 failed again")
        page.get_by_role("link", name="Replays").first.click()
        expect(page.locator("tbody tr").first).to_contain_text("60 of 60 failed again")
    finally:
        page.goto("about:blank")
        shop.close()


def test_dialog_scans_a_quorum_queue_and_keeps_the_input(
    page: Page, any_broker: TestBroker, vhost: str, shop_dashboard: DashboardServer
) -> None:
    shop = Shop(any_broker, vhost, "quorum")
    shop.dead_letter([b"a", b"b", b"c"])
    # With another subscriber, the original route is no option.
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")
    try:
        sign_in_page(page, shop_dashboard)
        page.goto(f"{shop_dashboard.url}/dead-letters")
        row = page.locator("tbody tr[data-row]", has_text=vhost)
        row.get_by_role("link", name="Replay dead").click()
        page.get_by_text("Change target").click()
        page.get_by_label("Keep the routing key").uncheck()
        page.get_by_role("button", name="Peek and preview").click()
        expect(page.locator("#preview")).to_contain_text("order.created → work")
        page.get_by_text("Options", exact=True).click()
        page.get_by_label("Maximum messages").fill("2")
        expect(page.get_by_role("button", name="Replay 2 messages")).to_be_enabled()
        page.keyboard.press("Enter")
        shop.wait("work", 2, 60)
    finally:
        page.goto("about:blank")
        shop.close()
