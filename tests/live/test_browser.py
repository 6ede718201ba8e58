"""A real browser on a real dashboard on a real broker: what happens on the broker appears on the open page."""

from __future__ import annotations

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

from brokers.series.codec import decode
from brokers.series.metrics import Kind
from tests.live.switch import Switch
from tests.live.test_page import HIDE
from tests.support.brokers import TestBroker
from tests.support.browser import Complaints, sign_in_page
from tests.support.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(600)]

CADENCE_MS = 5000
# Polls become rare on a machine that has much else to do.
SLOW_MS = 150_000
_POINT_TO = "from brokers.registry.models import Broker; Broker.objects.update"
QUEUE = "orders <b>"

# Notes when the figure on the page is first the wanted one.
WATCH = """([key, wanted]) => {
  const element = document.querySelector(`[data-live="${key}"]`);
  window.seen = null;
  const look = () => { if (element.textContent === wanted) window.seen ??= Date.now(); };
  new MutationObserver(look).observe(element, { childList: true, characterData: true, subtree: true });
}"""


@dataclass
class Watched:
    """A dashboard that watches one broker through switches."""

    server: DashboardServer
    broker: TestBroker
    switches: tuple[Switch, Switch]

    def rows_since(self, snapshot_id: int) -> list[tuple[int, int, bytes]]:
        """Return id, stored_ms and payload of the snapshots after one, oldest first."""
        with sqlite3.connect(f"file:{self.server.data_dir}/warren.sqlite3?mode=ro", uri=True, timeout=20) as database:
            return database.execute(
                "SELECT id, stored_ms, payload FROM series_snapshot WHERE id > ? ORDER BY id", [snapshot_id]
            ).fetchall()

    def slot_of(self, vhost: str) -> int:
        """Return the slot of the vhost's queue."""
        with sqlite3.connect(f"file:{self.server.data_dir}/warren.sqlite3?mode=ro", uri=True, timeout=20) as database:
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
        for _ in range(SLOW_MS // 100):
            if len(self.rows_since(begin)) >= number:
                return
            time.sleep(0.1)
        raise AssertionError(f"No {number} snapshots in time:\n{self.server.log}")

    def stored_with(self, slot: int, ready: float, after: int) -> int:
        """Return when the first snapshot was stored in which the queue has so many messages ready."""
        for _, stored_ms, payload in self.rows_since(after):
            if decode(payload).table(Kind.QUEUE).value(slot, "ready") == ready:
                return stored_ms
        raise AssertionError("No snapshot has that figure.")


@pytest.fixture(scope="module")
def watched(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[Watched]:
    management, prometheus = Switch(any_broker.management), Switch(any_broker.prometheus)
    server = make_dashboard(brokers=(f"{replace(any_broker, management=management.url).management_url}#watched",))
    # Else Warren would find the node's own address, past the switch.
    server.manage("shell", "--command", f"{_POINT_TO}(prometheus_urls='{prometheus.url}/metrics', revision=9)")
    yield Watched(server, any_broker, (management, prometheus))
    server.stop()
    for switch in (management, prometheus):
        switch.close()


@pytest.fixture
def opened(
    watched: Watched, new_context: Callable[..., BrowserContext], vhost: str, amqp: pika.BlockingConnection
) -> Iterator[tuple[Page, str]]:
    """The queues of the test's vhost, of which there is one, and the key of its figure."""
    channel = amqp.channel()
    channel.queue_declare(QUEUE, durable=True)
    page = new_context().new_page()
    sign_in_page(page, watched.server)
    page.goto(f"{watched.server.url}/brokers/1/queues?{urlencode({'vhost': vhost})}")
    for _ in range(SLOW_MS // 500):
        if page.locator("tr[data-row]").count() == 1:
            break
        page.wait_for_timeout(500)
        page.reload()
    key = f"{page.locator('tr[data-row]').get_attribute('data-row')}.ready"
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("0", timeout=SLOW_MS)
    expect(page.locator("#live-state")).to_have_text("Live")
    page.evaluate("window.loaded = 'once'")
    yield page, key
    assert page.evaluate("window.loaded") == "once", "the page was loaded again"


def publish(connection: pika.BlockingConnection, number: int) -> None:
    channel = connection.channel()
    channel.confirm_delivery()
    for _ in range(number):
        channel.basic_publish("", QUEUE, b"x")


class Told(threading.Thread):
    """Asks the broker's own endpoint ten times a second when it first tells of so many messages: per-queue figures
    move every 5 s there (collect_statistics_interval), and nobody can show them before."""

    def __init__(self, broker: TestBroker, vhost: str, wanted: int) -> None:
        super().__init__(daemon=True)
        self.url = f"{broker.prometheus.removesuffix('/metrics')}/metrics/detailed"
        self.query = {"family": "queue_coarse_metrics", "vhost": vhost}
        self.wanted = re.compile(rf"^rabbitmq_detailed_queue_messages_ready\{{.*\}} {wanted}$", re.MULTILINE)
        self.at_ms = 0.0
        self.start()

    def run(self) -> None:
        end = time.monotonic() + 30
        while not self.at_ms and time.monotonic() < end:
            asked_ms = time.time() * 1000
            if self.wanted.search(requests.get(self.url, self.query, timeout=10).text):
                self.at_ms = asked_ms
            time.sleep(0.1)


def test_a_burst_appears_within_a_tick_and_half_a_second(
    watched: Watched,
    opened: tuple[Page, str],
    vhost: str,
    amqp: pika.BlockingConnection,
    record_property: Callable[[str, object], None],
) -> None:
    page, key = opened
    slot = watched.slot_of(vhost)
    total, after_row, after_told = 0, [], []
    # The best of a few: what else runs on this machine can make one late, a fault of ours makes all late.
    for _ in range(10):
        total += 40
        before = watched.newest_id()
        page.evaluate(WATCH, [key, str(total)])
        publish(amqp, 40)
        told = Told(watched.broker, vhost, total)
        expect(page.locator(f'[data-live="{key}"]')).to_have_text(str(total), timeout=SLOW_MS)
        seen_ms = page.evaluate("window.seen")
        told.join()
        after_row.append(seen_ms - watched.stored_with(slot, total, before))
        after_told.append(seen_ms - told.at_ms)
        if after_row[-1] <= 500 and after_told[-1] <= CADENCE_MS + 500:
            break
    record_property("shown_after_row_ms", after_row)
    record_property("shown_after_told_ms", after_told)
    assert min(after_row) <= 500, (after_row, after_told)
    assert min(after_told) <= CADENCE_MS + 500, (after_row, after_told)


def test_a_browser_that_was_offline_shows_right_figures_without_a_reload(
    watched: Watched, opened: tuple[Page, str], amqp: pika.BlockingConnection, complaints: Complaints
) -> None:
    page, key = opened
    page.context.set_offline(True)
    expect(page.locator("#live-state")).to_have_text("Offline", timeout=SLOW_MS)
    publish(amqp, 7)
    watched.wait_for_snapshots(2)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("0")
    page.context.set_offline(False)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("7", timeout=SLOW_MS)
    expect(page.locator("#live-state")).to_have_text("Live")
    # Chromium logs every try without a network.
    complaints.found[:] = [one for one in complaints.found if "ERR_INTERNET_DISCONNECTED" not in one]


def test_a_hidden_window_is_sent_nothing(
    watched: Watched, new_context: Callable[..., BrowserContext], vhost: str, amqp: pika.BlockingConnection
) -> None:
    amqp.channel().queue_declare(QUEUE, durable=True)
    page = new_context().new_page()
    frames: list[str] = []
    page.on("websocket", lambda socket: socket.on("framereceived", lambda text: frames.append(str(text))))
    sign_in_page(page, watched.server)
    page.goto(f"{watched.server.url}/brokers/1")
    expect(page.locator("#live-state")).to_have_text("Live", timeout=SLOW_MS)
    page.evaluate(HIDE, True)
    # By then the server has surely heard it.
    watched.wait_for_snapshots(1)
    page.wait_for_timeout(1000)
    count = len(frames)
    publish(amqp, 3)
    watched.wait_for_snapshots(2)
    page.wait_for_timeout(1000)
    assert len(frames) == count
    page.evaluate(HIDE, False)
    expect(page.locator("#live-state")).to_have_text("Live", timeout=SLOW_MS)
    assert '"op":"state"' in frames[count]


def test_a_page_comes_back_when_the_web_process_was_killed(
    watched: Watched, opened: tuple[Page, str], amqp: pika.BlockingConnection, complaints: Complaints
) -> None:
    page, key = opened
    publish(amqp, 5)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("5", timeout=SLOW_MS)
    watched.server.children()["web"].kill()
    expect(page.locator("#live-state")).to_have_text("Reconnecting…", timeout=SLOW_MS)
    publish(amqp, 5)
    expect(page.locator(f'[data-live="{key}"]')).to_have_text("10", timeout=SLOW_MS)
    expect(page.locator("#live-state")).to_have_text("Live")
    # Chromium logs every request that nobody answers, also one that was under way.
    complaints.found[:] = [one for one in complaints.found if "net::ERR_" not in one]


def test_a_broker_that_falls_silent_turns_so_on_the_open_page_and_comes_back(
    watched: Watched, new_context: Callable[..., BrowserContext]
) -> None:
    fleet, broker = new_context().new_page(), new_context().new_page()
    for page, path in ((fleet, "/"), (broker, "/brokers/1")):
        sign_in_page(page, watched.server)
        page.goto(watched.server.url + path)
        expect(page.locator("#live-state")).to_have_text("Live", timeout=SLOW_MS)
        page.evaluate("window.loaded = 'once'")
    for switch in watched.switches:
        switch.off()
    # The row and the warning are no cells: they are drawn anew.
    expect(fleet.locator("tr.is-stale")).to_have_count(1, timeout=SLOW_MS)
    expect(fleet.locator('[data-live="b.1.state"]')).to_have_text("Unreachable")
    expect(broker.locator("#late-causes")).to_contain_text("is not responding", timeout=SLOW_MS)
    expect(broker.locator("#live-state")).to_have_text("Data is stale", timeout=SLOW_MS)
    for switch in watched.switches:
        switch.on()
    expect(fleet.locator("tr.is-stale")).to_have_count(0, timeout=SLOW_MS)
    expect(broker.locator("[data-late]")).to_have_count(0, timeout=SLOW_MS)
    expect(broker.locator("#live-state")).to_have_text("Live", timeout=SLOW_MS)
    assert {page.evaluate("window.loaded") for page in (fleet, broker)} == {"once"}


def test_a_person_who_signs_out_elsewhere_is_led_to_the_sign_in(
    watched: Watched, new_context: Callable[..., BrowserContext], complaints: Complaints
) -> None:
    context = new_context()
    page, other = context.new_page(), context.new_page()
    sign_in_page(page, watched.server)
    expect(page.locator("#live-state")).to_have_text("Live", timeout=SLOW_MS)
    other.goto(watched.server.url + "/settings/brokers")
    other.locator("form[action*='sign-out']").first.evaluate("(form) => form.submit()")
    expect(page.locator('[data-live-notice="signed-out"]')).to_contain_text("Your session has ended", timeout=SLOW_MS)
    page.locator('[data-live-notice="signed-out"] a').click()
    expect(page.locator("input[name=password]")).to_be_visible()
