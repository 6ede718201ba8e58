"""Browser test that 250-byte names stay inside their cells and cause no horizontal scrolling."""

from collections.abc import Callable
from urllib.parse import quote, urlencode

import pika
import pytest
from playwright.sync_api import BrowserContext, Page, expect

from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(400)]
LONG = ("orders.eu-central-1.production.warehouse-4711.retry.after.thirty.seconds." * 4)[:250]
# Returns the text of each table cell whose content overflows.
OVERLAPS = """() => [...document.querySelectorAll('main .tbl td')].filter((cell) => {
  if (cell.firstElementChild && getComputedStyle(cell.firstElementChild).textOverflow === 'ellipsis') return false;
  const text = document.createRange();
  text.selectNodeContents(cell);
  return cell.offsetParent && text.getBoundingClientRect().right > cell.getBoundingClientRect().right + 1;
}).map((cell) => cell.textContent.trim().slice(0, 60))"""
CUT_OFF = """() => [...document.querySelectorAll('main .tw')].filter((one) => one.scrollWidth > one.clientWidth + 1)
  .map((one) => one.getAttribute('aria-label'))"""
SIDEWAYS = "() => document.documentElement.scrollWidth > document.documentElement.clientWidth"


@pytest.fixture
def server(shop_dashboard: DashboardServer) -> DashboardServer:
    return shop_dashboard


def open_when_ready(page: Page, server: DashboardServer, address: str, wanted: str) -> None:
    """Open a page once the queue is known, and wait for the element `wanted`."""
    wait_until(lambda: page.request.get(server.url + address).ok, 60, "the queue is polled")
    page.goto(server.url + address)
    expect(page.locator(wanted).first).to_be_visible()


def test_long_names_do_not_overflow_their_cells(
    new_context: Callable[..., BrowserContext],
    server: DashboardServer,
    vhost: str,
    amqp: pika.BlockingConnection,
) -> None:
    channel = amqp.channel()
    channel.queue_declare(LONG, durable=True)
    channel.exchange_declare("long", "topic")
    channel.queue_bind(LONG, "long", LONG, {"x-note": LONG})
    channel.basic_consume(LONG, lambda *_: None, consumer_tag=LONG[:240], arguments={"x-priority": 5})
    page = new_context().new_page()
    sign_in_page(page, server)
    queue = f"/brokers/1/queue?{urlencode({'vhost': vhost, 'name': LONG})}"
    series = ":".join(("ready", "queue", "1", quote(vhost, safe=""), quote(LONG, safe="")))
    charts = f"/charts?{urlencode({'s': series})}"
    # The queue's page works before its first poll, but the charts page doesn't.
    open_when_ready(page, server, queue, "h1 .badge--idle, h1 .badge--ok")
    for address, wanted in (
        (queue, ".consumers"),
        (queue.replace("?", "/routing?"), ".tbl"),
        (charts, "[data-chart-legend] a"),
    ):
        open_when_ready(page, server, address, wanted)
        for width in (1440, 360):
            page.set_viewport_size({"width": width, "height": 900})
            page.wait_for_function(f"() => !({SIDEWAYS})()")
            assert page.evaluate(OVERLAPS) == []
            if width > 1000:
                assert page.evaluate(CUT_OFF) == []
