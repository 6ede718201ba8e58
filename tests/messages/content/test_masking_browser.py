"""An administrator uploads a schema, masks a field, and reveals it."""

from urllib.parse import urlencode

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.messages.content.samples import PROTO_FILES, encode_protobuf_order
from tests.messages.pages.test_browser import add_broker
from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = pytest.mark.browser


def test_protobuf_field_is_masked_and_revealed(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str, shop: Shop
) -> None:
    trace = (
        "com.shop.UnknownCustomerException: No account for Ada Lovelace\n\tat com.shop.Billing.charge(Billing.java:12)"
    )
    properties = pika.BasicProperties(type="shop.Order", headers={"x-exception-stacktrace": trace})
    shop.dead_letter([encode_protobuf_order(id=4711, customer={"name": "Ada Lovelace"})], lambda _: properties)
    url = f"{dashboard_server.url}/brokers/{add_broker(dashboard_server, any_broker, 'masking')}/dead-letters/queue?"
    url += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    dialog = page.locator("#dialog")

    page.goto(f"{dashboard_server.url}/settings/messages")
    page.get_by_role("link", name="Upload schema…").click()
    files = [{"name": name, "mimeType": "text/plain", "buffer": content} for name, content in PROTO_FILES.items()]
    dialog.get_by_label("Files").set_input_files(files)
    dialog.get_by_role("button", name="Upload").click()
    expect(page.get_by_text("shop.Customer, shop.Order")).to_be_visible()
    page.get_by_role("link", name="Masking", exact=True).click()
    page.get_by_role("link", name="Add masking rule…").click()
    dialog.get_by_label("Mask by").select_option("Field path")
    dialog.get_by_label("Name, path or expression").fill("customer.name")
    dialog.get_by_role("button", name="Add rule").click()
    expect(page.get_by_text("Added the masking rule.")).to_be_visible()

    wait_for_dead_letter_queue(page, url)
    page.goto(url)
    page.get_by_role("button", name="Peek at 1 message").click()
    page.get_by_role("link", name="UnknownCustomerException").first.click()
    pane = page.locator("#samples .message")
    expect(pane).to_contain_text("Protobuf (shop.Order)")
    expect(pane).to_contain_text("2 values masked")
    assert "Lovelace" not in page.content()
    pane.get_by_role("link", name="Reveal…").click()
    dialog.get_by_label("Reason").fill("Ticket 4821")
    dialog.get_by_role("button", name="Reveal").click()
    expect(dialog.get_by_text('"Ada Lovelace"')).to_be_visible()
    dialog.get_by_role("button", name="Headers").click()
    assert "Ada Lovelace\n\tat com.shop" in dialog.get_by_role("group", name="Headers").inner_text()
    assert find_axe_violations(page) == []
    dialog.get_by_role("link", name="Close").click()
    expect(dialog).to_have_count(0)
    assert "Lovelace" not in page.content() + dashboard_server.log
