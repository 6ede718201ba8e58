"""Peeking, selecting, publishing and editing messages in a browser."""

from urllib.parse import urlencode

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.browser import BrowserErrors, sign_in_page, wait_for_dead_letter_queue
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = pytest.mark.browser


def add_broker(server: DashboardServer, broker: TestBroker, name: str) -> int:
    """Add a broker through the API and return its ID."""
    given = {"name": name, "management_url": broker.management, "username": broker.username}
    session = server.api(server.token())
    made = session.post(
        f"{server.url}/api/v1/brokers", json=given | {"password": broker.password}, timeout=scale_timeout(60)
    ).json()
    return int(made["id"])


def test_user_can_browse_messages_and_select_some_for_replay(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    for number in range(102):
        shop.channel.basic_publish("", "dead", b"<script> %d" % number)
    address = (
        f"{dashboard_server.url}/brokers/{add_broker(dashboard_server, any_broker, 'turning')}/dead-letters/queue?"
    )
    address += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, address)
    page.goto(address.replace("/dead-letters/queue?", "/queue/messages?"))
    page.get_by_role("button", name="Peek at 102").click()
    page.get_by_role("link", name="Next message").first.click()
    expect(page.locator(".message-card:visible")).to_contain_text("<script> 1")
    page.get_by_role("button", name="Next 100").click()
    expect(page.get_by_text("101 to 102 of 102, in queue order")).to_be_visible()
    expect(page.locator(".message-card:visible")).to_contain_text("<script> 100")
    page.get_by_role("button", name="Replay selected messages…").click()
    expect(page.get_by_text("Select at least one message first.")).to_be_visible()
    page.get_by_role("checkbox", name="Select message 102").check()
    page.get_by_role("button", name="Replay selected messages…").click()
    expect(page.locator("#replay-summary").get_by_text("1 message", exact=True)).to_be_visible()
    expect(page.get_by_role("button", name="Replay 1 message")).to_be_enabled()
    shop.close()


def test_user_can_publish_and_peek_from_the_queue_page(
    page: Page, complaints: BrowserErrors, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    url = f"{dashboard_server.url}/brokers/{add_broker(dashboard_server, any_broker, 'publishing')}/queue?"
    url += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, url.replace("/queue?", "/dead-letters/queue?"))
    page.goto(url)
    page.get_by_role("link", name="Publish…").click()
    dialog = page.get_by_role("dialog", name="Publish a message")
    queue, body = dialog.get_by_label("Queue", exact=True), dialog.get_by_label("Body")
    publish = dialog.get_by_role("button", name="Publish", exact=True)
    body.fill("x" * 3_000_000)
    publish.click()
    expect(dialog.get_by_text("This form accepts at most 2.5 MiB.")).to_be_visible()
    complaints.clear()  # Chromium logs the 413
    assert len(body.input_value()) == 3_000_000
    body.fill("one\ntwo")
    queue.fill("missing")
    expect(dialog.get_by_text("No queue with this name was found.")).to_be_visible()
    publish.click()
    expect(dialog.get_by_text("The message was not routed to any queue.")).to_be_visible()
    expect(body).to_have_value("one\ntwo")
    queue.fill("dead")
    publish.click()
    expect(page.get_by_text("Published and routed.")).to_be_visible()
    expect(dialog).to_have_count(0)
    assert page.url == url
    page.get_by_role("button", name="Peek at messages").click()
    expect(page.locator(".message-card:visible")).to_contain_text("one two")
    expect(page.get_by_role("link", name="Messages", exact=True)).to_have_attribute("aria-current", "page")
    assert shop.bodies("dead") == [b"one\ntwo"]
    shop.close()


def test_editor_keeps_the_bytes_that_were_not_edited(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    body = b"\r\nMSH|^~\\&|<LAB>\rPID|1  \r\n\n1;20\r"
    sent = pika.BasicProperties(
        content_encoding="utf-8", timestamp=1_790_000_000, correlation_id=" a\nb ", priority=0, headers={"k": "a\r\nb"}
    )
    shop.channel.basic_publish("", "dead", body, sent)
    address = (
        f"{dashboard_server.url}/brokers/{add_broker(dashboard_server, any_broker, 'editing')}/dead-letters/queue?"
    )
    address += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, address)
    page.goto(address)
    page.get_by_role("button", name="Peek at 1 message").click()
    page.locator(".groups tbody tr").get_by_role("link").first.click()
    page.get_by_role("link", name="Edit and replay…").click()
    dialog = page.get_by_role("dialog")
    text_area = dialog.get_by_label("Body", exact=True)
    text_area.fill(text_area.input_value().replace("LAB", "ICU").replace("20", "21"))
    dialog.get_by_label("Queue", exact=True).fill("work")
    dialog.get_by_label("Remove the original").uncheck()
    dialog.get_by_role("button", name="Replay 1 message").click()
    expect(page.get_by_text("Published the edited message")).to_be_visible()
    [(_, properties, published)] = shop.take("work")
    assert (published, vars(properties)) == (body.replace(b"LAB", b"ICU").replace(b"20", b"21"), vars(sent))
    shop.close()


def test_publishing_keeps_the_peeked_messages_and_purging_discards_them(
    page: Page, shop_dashboard: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop, dialog, peeked = Shop(any_broker, vhost), page.get_by_role("dialog"), page.locator("#peeked")
    shop.dead_letter([b"first"])
    place = urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, shop_dashboard)
    wait_for_dead_letter_queue(page, f"{shop_dashboard.url}/brokers/1/dead-letters/queue?{place}")
    page.goto(f"{shop_dashboard.url}/brokers/1/queue/messages?{place}")
    page.get_by_label("Containing").fill("first")
    page.get_by_role("button", name="Peek at 1").click()
    expect(peeked).to_contain_text("first")

    for count in (2, 3):
        page.get_by_role("link", name="Publish…").click()
        dialog.get_by_text("Headers and properties").click()
        dialog.get_by_label("Headers", exact=True).fill('{"tv": {"type": "order", "value": "x"}}')
        dialog.get_by_role("button", name="Publish", exact=True).click()
        expect(page.get_by_role("button", name=f"Peek at {count}")).to_be_visible()
        expect(dialog).to_have_count(0)
        expect(page.get_by_text("Published and routed.")).to_have_count(1)
        expect(peeked).to_contain_text("first")
    expect(page.get_by_label("Containing")).to_have_value("first")

    page.get_by_label("Containing").fill("")
    page.get_by_role("button", name="Peek at 3").click()
    expect(peeked).to_contain_text('{"type":"order","value":"x"}')

    page.get_by_role("button", name="Actions").click()
    page.get_by_role("link", name="Purge…").click()
    dialog.locator("[data-must-equal]").fill("dead")
    dialog.get_by_role("button", name="Purge").click()
    expect(peeked).to_be_hidden()
    shop.close()
