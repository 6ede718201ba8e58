"""Browser test for navigating from Overview to a stalled queue's consumer."""

from collections.abc import Callable, Iterator
from contextlib import suppress

import pika
import pytest
from pika.exceptions import AMQPError
from playwright.sync_api import BrowserContext, Page, expect

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.browser import TIMEOUT_MS, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def server(any_broker: TestBroker, make_dashboard: Callable[..., DashboardServer]) -> Iterator[DashboardServer]:
    started = make_dashboard(brokers=(f"{any_broker.management_url}#shop-production-eu",))
    yield started
    started.stop()


@pytest.fixture
def stalled(any_broker: TestBroker, vhost: str) -> Iterator[str]:
    """The name of a queue whose only consumer has filled its prefetch and acknowledges nothing."""
    parameters = pika.URLParameters(f"{any_broker.amqp.rsplit('/', 1)[0]}/{vhost}")
    parameters.client_properties = {"connection_name": "nightly-mailer"}
    # The connection sends no heartbeats while the test waits for the page.
    parameters.heartbeat = 0
    # The test closes the connection from the page.
    with suppress(AMQPError), pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.queue_declare("mailings", durable=True)
        for _ in range(50):
            channel.basic_publish("", "mailings", b"x")
        channel.basic_qos(prefetch_count=20)
        channel.basic_consume("mailings", lambda *_: None)
        yield "mailings"


def tab_to(page: Page, name: str) -> None:
    """Press Tab until the link of this name has the focus."""
    for _ in range(80):
        page.keyboard.press("Tab")
        if page.evaluate("document.activeElement.matches('a') && document.activeElement.textContent.trim()") == name:
            return
    raise AssertionError(f"No link {name} within 80 steps")


def test_user_can_navigate_to_a_stalled_consumer_by_keyboard(
    new_context: Callable[..., BrowserContext],
    server: DashboardServer,
    stalled: str,
    any_broker: TestBroker,
    vhost: str,
) -> None:
    page = new_context().new_page()
    sign_in_page(page, server)
    page.goto(f"{server.url}/?vhost={vhost}")
    expect(page.locator("#needs li", has_text=stalled)).to_contain_text("Stalled", timeout=2 * TIMEOUT_MS)
    page.set_viewport_size({"width": 360, "height": 800})
    assert page.locator("#needs li > div", has_text=stalled).bounding_box()["width"] > 250
    page.set_viewport_size({"width": 1440, "height": 900})
    tab_to(page, stalled)
    page.keyboard.press("Enter")
    says = "nightly-mailer on 127.0.0.1 has 20 unacked messages and is not acking."
    expect(page.locator("#status")).to_contain_text(says)
    row = page.locator("tr").filter(has_text="nightly-mailer")
    tab_to(page, "Show consumers")
    page.keyboard.press("Enter")
    expect(row).to_be_in_viewport()
    expect(row.locator("use[href='#i-s-warning']")).to_have_count(1)
    page.locator("#status").get_by_role("link", name="Close connection…").click()
    dialog = page.get_by_role("dialog", name="Close connection nightly-mailer?")
    expect(dialog).to_contain_text("requeue the consumer’s 20 unacked messages")
    dialog.get_by_role("button", name="Close connection").click()
    expect(page.get_by_text("Closed nightly-mailer.")).to_be_visible()
    with pika.BlockingConnection(pika.URLParameters(f"{any_broker.amqp.rsplit('/', 1)[0]}/{vhost}")) as connection:
        assert connection.channel().queue_declare(stalled, passive=True).method.message_count == 50


@pytest.mark.slow
def test_open_overview_draws_the_charts_of_its_first_broker(new_context, make_dashboard, any_broker):
    server = make_dashboard()
    page = new_context().new_page()
    sign_in_page(page, server)
    page.goto(f"{server.url}/")
    expect(page.locator("#live-state")).to_have_attribute("data-state", "live")
    settings = {"name": "first", **any_broker.warren_settings}
    assert server.api(server.token()).post(f"{server.url}/api/v1/brokers", json=settings).ok
    expect(page.locator(".js-plotly-plot").first).to_be_visible(timeout=3 * TIMEOUT_MS)
    page.close()
    server.stop()
