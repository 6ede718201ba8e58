"""Every page stays open while a real broker stops and starts. None stays green, and all recover without a reload."""

import json
import re
import threading
from contextlib import ExitStack, contextmanager
from itertools import batched
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from dashboard.common.scope import Scope
from dashboard.shell.menu import PAGES
from tests.support.waiting import wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow]

QUEUE = urlencode({"vhost": "/", "name": "orders"})
QUEUE_TABS = [f"/brokers/1/queue{tab}?{QUEUE}" for tab in ("", "/messages", "/routing", "/settings", "/activity")]
QUEUE_TABS.append(f"/brokers/1/access/object?{urlencode({'vhost': '/', 'queue': 'orders'})}")
# With more tabs open, a small machine can't keep their sockets alive.
TABS_PER_OUTAGE = 15
PEEKED, OPENED_LATE = "after a peek", "opened in the outage"
CONNECTED = re.compile("^(Live|Connected)$")
ROUTING, SETTINGS = QUEUE_TABS[2:4]
PUBLISHERS = "/brokers/1/publishers"
EXCHANGE = f"/brokers/1/exchange?{urlencode({'vhost': '/', 'name': 'amq.direct'})}"
# The markup counts, not the color, which the frame also removes. The timeline describes the past.
LIST_HEALTHY = """(root) => [...root.querySelectorAll(".badge--ok, .st--ok, .st__i--ok, .callout--ok")]
    .filter((one) => !one.closest("[hidden], .feed"))
    .map((one) => one.parentElement.textContent.trim().replace(/\\s+/g, " ").slice(0, 80))"""


@contextmanager
def run_client(broker):
    """Publish and consume ten messages per second."""
    connection = broker.connect(name="checkout")
    channel = connection.channel()
    channel.queue_declare("orders", durable=True)
    channel.queue_bind("orders", "amq.direct")
    channel.basic_consume("orders", lambda _, method, *__: channel.basic_ack(method.delivery_tag))
    stopped = threading.Event()

    def work():
        while not stopped.is_set():
            channel.basic_publish("amq.direct", "orders", b"order")
            connection.sleep(0.1)

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
        connection.close()


def list_menu_paths():
    """Return each menu page that can show a broker's data. The pages for all brokers have the same templates."""
    paths = [page.build_url(Scope(1)) for _, page in PAGES if page.of_broker or page.scope_in_query]
    return [*paths, "/", "/settings/brokers"]


def find_link(page, url, selector):
    def is_listed():
        page.goto(url)
        return page.locator(selector).count()

    wait_until(is_listed, 60, f"{url} has {selector}")
    return page.locator(selector).first.get_attribute("href")


def open_tabs(context, url, paths):
    tabs = {path: context.new_page() for path in paths}
    for path, tab in tabs.items():
        address = {PEEKED: SETTINGS, OPENED_LATE: ROUTING}.get(path, path)
        assert tab.goto(url + address, wait_until="commit").ok, path
    for path, tab in tabs.items():
        expect(tab.locator("#live-state"), path).to_have_text(CONNECTED)
        if path == PEEKED:
            # A page that answers a POST can't be fetched again as a whole.
            tab.get_by_role("button", name="Peek at messages").click()
            expect(tab.locator("main[data-posted]")).to_be_visible()
        if tab.locator("#queue-badges").count():
            expect(tab.locator("h1 .badge--ok"), path).to_have_text("Keeping up")
        tab.evaluate("window.loaded = 'once'")
    return tabs


def check_outage(path, tab):
    expect(tab.locator("[data-late]"), path).to_contain_text("shop is not responding · Data is")
    expect(tab.locator("#live-state"), path).to_have_text("Data is stale")
    # Below its brokers, the settings page lists Warren's own tasks, which are still healthy.
    root = tab.locator("main table").first if path == "/settings/brokers" else tab.locator("body")
    wait_until(lambda: not root.evaluate(LIST_HEALTHY), 20, path, lambda: str(root.evaluate(LIST_HEALTHY)))
    if path == PUBLISHERS or "/connection?" in path:
        expect(tab.locator("main"), path).not_to_contain_text(re.compile(r"\d\s*/s"))
    if path == OPENED_LATE:
        tab.reload()
        tab.evaluate("window.loaded = 'once'")


def check_recovery(path, tab):
    if "/connection?" in path:
        expect(tab.locator("main")).to_contain_text("Connection closed")
        return
    expect(tab.locator("[data-late]"), path).to_have_count(0)
    expect(tab.locator("#live-state"), path).to_have_text(CONNECTED)
    if tab.locator("#queue-badges").count():
        expect(tab.locator("h1 .badge--ok"), path).to_have_text("Keeping up")
    if path in {ROUTING, OPENED_LATE, PUBLISHERS}:
        expect(tab.locator("main table", has_text="checkout"), path).to_be_visible()
    if "/brokers/1/cluster" in path:
        expect(tab.locator("main .st--ok", has_text="Running"), path).to_be_visible()
        expect(tab.locator("#answer .card").first, path).to_be_visible()
    assert tab.evaluate("window.loaded") == "once", path


@pytest.mark.timeout(1200)
def test_no_page_stays_green_and_all_recover(own_broker, make_dashboard, new_context, complaints):
    broker = own_broker.start()
    settings = {"WARREN_BROKER_CONFIG": json.dumps([{"name": "shop", **broker.warren_settings}])}
    server = make_dashboard(environment=settings)
    context = new_context()
    # Otherwise, every tab would spend seconds warming up Plotly.
    context.add_init_script("Object.defineProperty(navigator, 'connection', { value: { saveData: true } })")
    with ExitStack() as client:
        client.enter_context(run_client(broker))
        with context.new_page() as page:
            sign_in_page(page, server)
            connection = find_link(page, server.url + PUBLISHERS, "#clients a[href*='/connection?']")
            node = find_link(page, f"{server.url}/brokers/1/cluster", "a[href*='/cluster/node?']")
        details = (connection, node, EXCHANGE, "/dashboards/cluster-health", PUBLISHERS, "/brokers/1/cluster")
        paths = dict.fromkeys((*QUEUE_TABS, PEEKED, OPENED_LATE, *details, *list_menu_paths()))
        for batch in batched(paths, TABS_PER_OUTAGE, strict=False):
            tabs = open_tabs(context, server.url, batch)
            client.close()
            own_broker.stop()
            for path, tab in tabs.items():
                check_outage(path, tab)
            own_broker.start()
            client.enter_context(run_client(broker))
            for path, tab in tabs.items():
                check_recovery(path, tab)
                tab.close()
    # The closed connection's page has the status 404.
    complaints.found[:] = [one for one in complaints.found if connection not in one]
