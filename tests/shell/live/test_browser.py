"""End-to-end tests that changes on a real broker appear on an open page."""

import re
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from urllib.parse import urlencode

import pika
import pytest
import requests
from playwright.sync_api import BrowserContext, Page, expect

from brokers.metrics.series.codec import decode_snapshot
from brokers.metrics.series.metrics import Kind
from tests.shell.live.pages import HIDE
from tests.shell.live.switch import Switch
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import BrowserErrors, reload_until_count, sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]

CADENCE_MS = 5000
_POINT_TO = "from brokers.registry.models import Broker; Broker.objects.update"
QUEUE = "orders <b>"

# Records when the page first shows the expected value.
WATCH = """([key, wanted]) => {
  const element = document.querySelector(`[data-live="${key}"]`);
  window.seen = null;
  const look = () => { if (element.textContent === wanted) window.seen ??= Date.now(); };
  new MutationObserver(look).observe(element, { childList: true, characterData: true, subtree: true });
}"""


@dataclass
class ProxiedDashboard:
    """A dashboard that monitors one broker through proxies that can be turned off."""

    server: DashboardServer
    broker: TestBroker
    switches: tuple[Switch, Switch]

    def rows_since(self, snapshot_id: int) -> list[tuple[int, int, bytes]]:
        """Return id, stored_ms and payload of the snapshots after one, oldest first."""
        with sqlite3.connect(
            f"file:{self.server.data_dir}/warren.sqlite3?mode=ro", uri=True, timeout=scale_timeout(20)
        ) as database:
            return database.execute(
                "SELECT id, stored_ms, payload FROM series_snapshot WHERE id > ? ORDER BY id", [snapshot_id]
            ).fetchall()

    def get_queue_slot(self, vhost: str) -> int:
        """Return the slot of the vhost's queue."""
        with sqlite3.connect(
            f"file:{self.server.data_dir}/warren.sqlite3?mode=ro", uri=True, timeout=scale_timeout(20)
        ) as database:
            [(slot,)] = database.execute(
                "SELECT slot FROM registry_brokerobject WHERE kind = 'queue' AND vhost = ? AND name = ?", [vhost, QUEUE]
            ).fetchall()
        return int(slot)

    def newest_id(self) -> int:
        """Return the id of the newest snapshot, 0 before the first."""
        return max((row[0] for row in self.rows_since(0)), default=0)

    def wait_for_snapshots(self, number: int) -> None:
        """Return when so many more snapshots are written."""
        begin = self.newest_id()
        wait_until(lambda: len(self.rows_since(begin)) >= number, 60, f"{number} snapshots", lambda: self.server.log)

    def find_stored_ms(self, slot: int, ready: float, after: int) -> int:
        """Return when the first snapshot with this ready count for the queue was stored."""
        for _, stored_ms, payload in self.rows_since(after):
            if decode_snapshot(payload).table(Kind.QUEUE).value(slot, "ready") == ready:
                return stored_ms
        raise AssertionError("No snapshot has that figure.")


@pytest.fixture(scope="module")
def watched(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[ProxiedDashboard]:
    management, prometheus = Switch(any_broker.management), Switch(any_broker.prometheus)
    server = make_dashboard(brokers=(f"{replace(any_broker, management=management.url).management_url}#watched",))
    # Otherwise Warren would discover the node's own URL and bypass the proxy.
    server.manage("shell", "--command", f"{_POINT_TO}(prometheus_urls='{prometheus.url}/metrics', revision=9)")
    yield ProxiedDashboard(server, any_broker, (management, prometheus))
    server.stop()
    for switch in (management, prometheus):
        switch.close()


@pytest.fixture
def opened(
    watched: ProxiedDashboard, new_context: Callable[..., BrowserContext], vhost: str, amqp: pika.BlockingConnection
) -> Iterator[tuple[Page, str]]:
    """The queue list of the test's vhost, and the cell key of its only queue's ready count."""
    channel = amqp.channel()
    channel.queue_declare(QUEUE, durable=True)
    page = new_context().new_page()
    sign_in_page(page, watched.server)
    page.goto(f"{watched.server.url}/brokers/1/queues?{urlencode({'vhost': vhost})}")
    reload_until_count(page.locator("tr[data-row]"), 1)
    key = f"{page.locator('tr[data-row]').get_attribute('data-row')}.ready"
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("0")
    expect(page.locator("#live-state")).to_have_text("Live")
    page.evaluate("window.loaded = 'once'")
    yield page, key
    assert page.evaluate("window.loaded") == "once", "the page was loaded again"


def publish(connection: pika.BlockingConnection, number: int) -> None:
    channel = connection.channel()
    channel.confirm_delivery()
    for _ in range(number):
        channel.basic_publish("", QUEUE, b"x")


class DepthProbe(threading.Thread):
    """Polls the broker ten times a second to record when it first reports `wanted` ready messages.

    Per-queue metrics update only every 5 s (collect_statistics_interval), so no page can show them sooner.
    """

    def __init__(self, broker: TestBroker, vhost: str, wanted: int) -> None:
        super().__init__(daemon=True)
        self.url = f"{broker.prometheus.removesuffix('/metrics')}/metrics/detailed"
        self.query = {"family": "queue_coarse_metrics", "vhost": vhost}
        self.wanted = re.compile(rf"^rabbitmq_detailed_queue_messages_ready\{{.*\}} {wanted}$", re.MULTILINE)
        self.at_ms = 0.0
        self.start()

    def run(self) -> None:
        end = time.monotonic() + scale_timeout(30)
        while not self.at_ms and time.monotonic() < end:
            asked_ms = time.time() * 1000
            if self.wanted.search(requests.get(self.url, self.query, timeout=scale_timeout(10)).text):
                self.at_ms = asked_ms
            time.sleep(0.1)


def test_burst_of_messages_appears_promptly(
    watched: ProxiedDashboard,
    opened: tuple[Page, str],
    vhost: str,
    amqp: pika.BlockingConnection,
    record_property: Callable[[str, object], None],
) -> None:
    page, key = opened
    slot = watched.get_queue_slot(vhost)
    total, after_row, after_told = 0, [], []
    # Take the best of several runs: machine load delays some, but a bug delays all.
    for _ in range(10):
        total += 40
        before = watched.newest_id()
        page.evaluate(WATCH, [key, str(total)])
        publish(amqp, 40)
        told = DepthProbe(watched.broker, vhost, total)
        expect(page.locator(f'[data-live="{key}"]')).to_have_text(str(total))
        seen_ms = page.evaluate("window.seen")
        told.join()
        after_row.append(seen_ms - watched.find_stored_ms(slot, total, before))
        after_told.append(seen_ms - told.at_ms)
        if after_row[-1] <= 500 and after_told[-1] <= CADENCE_MS + 500:
            break
    record_property("shown_after_row_ms", after_row)
    record_property("shown_after_told_ms", after_told)
    assert min(after_row) <= 500, (after_row, after_told)
    assert min(after_told) <= CADENCE_MS + 500, (after_row, after_told)


def test_page_catches_up_after_being_offline(
    watched: ProxiedDashboard, opened: tuple[Page, str], amqp: pika.BlockingConnection, complaints: BrowserErrors
) -> None:
    page, key = opened
    page.context.set_offline(True)
    expect(page.locator("#live-state")).to_have_text("Offline")
    publish(amqp, 7)
    watched.wait_for_snapshots(2)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("0")
    page.context.set_offline(False)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("7")
    expect(page.locator("#live-state")).to_have_text("Live")
    # Chromium logs every connection attempt while offline.
    complaints.found[:] = [one for one in complaints.found if "ERR_INTERNET_DISCONNECTED" not in one]


def test_hidden_window_receives_no_updates(
    watched: ProxiedDashboard, new_context: Callable[..., BrowserContext], vhost: str, amqp: pika.BlockingConnection
) -> None:
    amqp.channel().queue_declare(QUEUE, durable=True)
    page = new_context().new_page()
    frames: list[str] = []
    page.on("websocket", lambda socket: socket.on("framereceived", lambda text: frames.append(str(text))))
    sign_in_page(page, watched.server)
    page.goto(f"{watched.server.url}/brokers/1")
    expect(page.locator("#live-state")).to_have_text("Live")
    page.evaluate(HIDE, True)
    # By then the server has received the hide message.
    watched.wait_for_snapshots(1)
    page.wait_for_timeout(1000)
    count = len(frames)
    publish(amqp, 3)
    watched.wait_for_snapshots(2)
    page.wait_for_timeout(1000)
    assert len(frames) == count
    page.evaluate(HIDE, False)
    expect(page.locator("#live-state")).to_have_text("Live")
    assert '"op":"state"' in frames[count]


def test_page_reconnects_after_web_process_is_killed(
    watched: ProxiedDashboard, opened: tuple[Page, str], amqp: pika.BlockingConnection, complaints: BrowserErrors
) -> None:
    page, key = opened
    publish(amqp, 5)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("5")
    watched.server.children()["web"].kill()
    expect(page.locator("#live-state")).to_have_text("Reconnecting…")
    publish(amqp, 5)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("10")
    expect(page.locator("#live-state")).to_have_text("Live")
    # Chromium logs every failed request, including those in flight.
    complaints.found[:] = [one for one in complaints.found if "net::ERR_" not in one]


@pytest.mark.parametrize(("process", "status"), [("web", "Reconnecting…"), ("worker", "Data is stale")])
def test_page_is_not_live_until_a_frozen_process_is_replaced(
    watched: ProxiedDashboard,
    opened: tuple[Page, str],
    amqp: pika.BlockingConnection,
    complaints: BrowserErrors,
    process: str,
    status: str,
) -> None:
    page, key = opened
    watched.server.children()[process].suspend()
    publish(amqp, 5)
    expect(page.locator("#live-state")).to_have_text(status)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("5")
    expect(page.locator("#live-state")).to_have_text("Live")
    assert f"Restarting {process}, which has not responded" in watched.server.log
    complaints.found[:] = [one for one in complaints.found if "net::ERR_" not in one and "WebSocket" not in one]


def test_open_page_shows_broker_outage_and_recovery(
    watched: ProxiedDashboard, new_context: Callable[..., BrowserContext]
) -> None:
    fleet, broker = new_context().new_page(), new_context().new_page()
    for page, path in ((fleet, "/"), (broker, "/brokers/1")):
        sign_in_page(page, watched.server)
        page.goto(watched.server.url + path)
        expect(page.locator("#live-state")).to_have_text("Live")
        page.evaluate("window.loaded = 'once'")
    for switch in watched.switches:
        switch.off()
    # The row and the warning are not cells, so they are re-rendered.
    expect(fleet.locator("tr.is-stale")).to_have_count(1)
    expect(fleet.locator('[data-live="b.1.state"]')).to_have_text("Unreachable")
    expect(broker.locator("#late-causes")).to_contain_text("is not responding")
    expect(broker.locator("#live-state")).to_have_text("Data is stale")
    # On this page, only the warning is live.
    static = broker.context.new_page()
    static.goto(watched.server.url + "/brokers/1/policies")
    expect(static.locator("[data-topic]")).to_have_id("late")
    expect(static.locator("[data-late]")).to_be_visible()
    for switch in watched.switches:
        switch.on()
    expect(static.locator("[data-late]")).to_have_count(0)
    expect(fleet.locator("tr.is-stale")).to_have_count(0)
    expect(broker.locator("[data-late]")).to_have_count(0)
    expect(broker.locator("#live-state")).to_have_text("Live")
    assert {page.evaluate("window.loaded") for page in (fleet, broker)} == {"once"}


def test_signing_out_in_another_tab_shows_a_sign_in_prompt(
    watched: ProxiedDashboard, new_context: Callable[..., BrowserContext], complaints: BrowserErrors
) -> None:
    context = new_context()
    page, other = context.new_page(), context.new_page()
    sign_in_page(page, watched.server)
    expect(page.locator("#live-state")).to_have_text("Live")
    other.goto(watched.server.url + "/settings/brokers")
    other.locator("form[action*='sign-out']").first.evaluate("(form) => form.submit()")
    expect(page.locator('[data-live-notice="signed-out"]')).to_contain_text("Your session has ended")
    page.locator('[data-live-notice="signed-out"] a').click()
    expect(page.locator("input[name=password]")).to_be_visible()
