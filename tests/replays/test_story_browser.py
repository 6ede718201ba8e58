"""The on-call story in a real browser: dead letters pile up, somebody finds out why, and puts them back to work."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Callable, Iterator
from urllib.parse import urlencode

import pika
import pytest
from playwright.sync_api import Locator, Page, expect

from tests.support.brokers import TestBroker
from tests.support.browser import sign_in_page
from tests.support.collected import wait_until
from tests.support.dashboard_server import DashboardServer
from tests.support.letters import Shop

pytestmark = [pytest.mark.browser, pytest.mark.timeout(900)]

AWAY = "The payment provider answered 503 to order {}"
NO_RATE = "No exchange rate for XAU"
# A poll is due every 5 s, on a busy machine more seldom, and new queues are looked for less often.
POLLED_MS = 150_000
JOB_MS = 90_000


def failed(number: int) -> pika.BasicProperties:
    """Return the properties of an order that failed: one for its currency, one without a cause, the others since the
    provider was away.
    """
    headers = {"x-exception-type": "ProviderUnavailable", "x-exception-message": AWAY.format(number)}
    if number == 3:
        headers = {"x-exception-type": "UnsupportedCurrency", "x-exception-message": NO_RATE}
    elif number == 5:
        headers = {}
    return pika.BasicProperties(delivery_mode=2, content_type="application/json", headers=headers)


def order(number: int) -> bytes:
    return json.dumps({"order": number, "currency": "XAU" if number == 3 else "EUR"}).encode()


class Payer(threading.Thread):
    """The consumer of `work`, now that the provider is back. It rejects the order in XAU once `gives_up` is set."""

    def __init__(self, broker: TestBroker, vhost: str) -> None:
        super().__init__(daemon=True)
        self.connection = broker.connect(vhost)
        self.gives_up, self.over = threading.Event(), threading.Event()
        self.paid: list[int] = []

    def run(self) -> None:
        channel = self.connection.channel()
        waiting: list[int] = []
        for method, _, body in channel.consume("work", inactivity_timeout=0.1):
            if self.over.is_set():
                break
            if method is not None and json.loads(body)["currency"] == "XAU":
                waiting.append(method.delivery_tag)
            elif method is not None:
                self.paid.append(json.loads(body)["order"])
                channel.basic_ack(method.delivery_tag)
            while waiting and self.gives_up.is_set():
                channel.basic_reject(waiting.pop(), requeue=False)
        self.connection.close()

    def end(self) -> None:
        self.over.set()
        self.join(10)


@pytest.fixture(scope="module")
def server(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[DashboardServer]:
    started = make_dashboard(brokers=(f"{any_broker.management_url}#shop",))
    yield started
    started.stop()


@pytest.fixture
def shop(any_broker: TestBroker, vhost: str) -> Iterator[Shop]:
    made = Shop(any_broker, vhost)
    yield made
    made.close()


@pytest.fixture
def payer(any_broker: TestBroker, shop: Shop, vhost: str) -> Iterator[Payer]:
    made = Payer(any_broker, vhost)
    yield made
    if made.is_alive():
        made.end()


def reloaded_until(page: Page, wanted: Locator) -> None:
    """Load the page again until something is on it: rows of new queues are drawn with the page."""
    for _ in range(POLLED_MS // 1000):
        if wanted.count():
            return
        page.wait_for_timeout(1000)
        page.reload()
    expect(wanted).to_have_count(1)


def tile(page: Page, word: str) -> Locator:
    """Return the figure of one of a replay's counts."""
    return page.locator(".tally > div", has=page.get_by_text(word, exact=True)).locator("b")


def test_somebody_on_call_puts_dead_letters_back_to_work(
    server: DashboardServer, page: Page, shop: Shop, payer: Payer, vhost: str
) -> None:
    sign_in_page(page, server)

    # The fleet's page of dead letters shows a queue that grows.
    shop.die([order(number) for number in range(4)], failed)
    page.get_by_role("link", name=re.compile("Dead letters")).first.click()
    row = page.locator("tr[data-row]", has_text=vhost)
    reloaded_until(page, row)
    key = row.get_attribute("data-row")
    expect(page.locator(f'[data-live="{key}.letters"]')).to_have_text("4", timeout=POLLED_MS)
    for number in range(4, 12):
        shop.channel.basic_publish("orders", "order.created", order(number), failed(number))
        shop.channel.basic_reject(shop._get("work")[0].delivery_tag, requeue=False)
    expect(page.locator(f'[data-live="{key}.letters"]')).to_have_text("12", timeout=POLLED_MS)
    expect(page.locator(f'[data-live="{key}.growth"]')).to_have_text(re.compile(r"^\+[1-9]"), timeout=POLLED_MS)

    # Its letters are looked at, and fall into groups of one cause each.
    row.get_by_role("link").first.click()
    page.get_by_role("button", name=re.compile("^Peek at")).click()
    groups = page.locator(".tbl--groups tbody tr")
    expect(groups).to_have_count(3)
    away = groups.filter(has_text="ProviderUnavailable")
    expect(away).to_contain_text("10")
    expect(groups.filter(has_text="UnsupportedCurrency")).to_contain_text(NO_RATE)
    expect(groups.filter(has_text=re.compile("Rejected by a consumer"))).to_have_count(1)

    # The provider is back. A dry run says where the letters would go, and sends nothing.
    payer.start()
    page.get_by_role("link", name="Replay…").first.click()
    page.get_by_label("Test batch (optional)").fill("2")
    page.get_by_role("button", name="Repeat dry run").click()
    tried = page.locator("section", has=page.get_by_role("heading", name="Dry run"))
    expect(tried).to_contain_text("12 will be sent to queue work")
    assert shop.count("dead") == 12
    assert payer.paid == []

    # Two letters go first. They are paid, so the others follow.
    page.get_by_role("button", name="Send test batch of 2").click()
    others = page.get_by_role("button", name="Replay the rest")
    expect(others).to_be_visible(timeout=JOB_MS)
    expect(tile(page, "Confirmed")).to_have_text("2")
    wait_until(lambda: len(payer.paid) >= 2, 30, "two orders are paid")
    assert payer.paid == [0, 1]
    others.click()
    expect(page.locator("h1 .badge")).to_have_text("Done", timeout=JOB_MS)
    expect(tile(page, "Confirmed")).to_have_text("12")
    expect(tile(page, "Failed again")).to_have_text("0")

    # The queue is empty.
    letters_url = f"{server.url}/brokers/1/dead-letters/queue?{urlencode({'vhost': vhost, 'name': 'dead'})}"
    page.goto(letters_url)
    expect(page.locator("h1")).to_contain_text("0 messages")
    wait_until(lambda: len(payer.paid) >= 11, 30, "the other orders are paid")
    assert payer.paid == [number for number in range(12) if number != 3]

    # One letter comes back: the order in a currency without a rate failed again.
    payer.gives_up.set()
    shop.wait("dead", 1)
    page.goto(letters_url)
    page.get_by_role("button", name=re.compile("^Peek at")).click()
    expect(groups).to_have_count(1)
    expect(groups).to_contain_text(NO_RATE)

    # Another try doesn't help, and its page says so.
    groups.get_by_role("link", name="Replay…").click()
    page.get_by_role("button", name="Replay 1 message").click()
    expect(page.locator("h1 .badge")).to_have_text("Done", timeout=JOB_MS)
    expect(tile(page, "Failed again")).to_have_text("1")
    shop.wait("dead", 1)

    # The audit trail tells the story afterwards, the latest first.
    page.goto(f"{server.url}/settings/audit")
    acts = page.locator("tbody tr")
    told = [text.split()[0] for text in acts.locator("pre").all_text_contents() if text.startswith("letters.")]
    first_try = ["letters.resume_replay", "letters.replay", "letters.dry_run", "letters.dry_run", "letters.look"]
    assert told == ["letters.replay", "letters.dry_run", "letters.look", *first_try]
    replayed = acts.filter(has=page.get_by_text("Replay messages", exact=True)).last
    expect(replayed).to_contain_text("dead")
    expect(replayed).to_contain_text("Done")
    expect(replayed).to_contain_text("12")
