"""With nothing configured, a new user finds an order near the tail of a long queue and replays its group.

WARREN_TEST_DEAD_LETTERS sets the queue's length. A shorter queue gets larger messages, so that it fits no scan either.
"""

import json
import os
import random
import re
import time
from collections import Counter
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.support.messages.dead_letters import Shop
from tests.support.messages.outcomes import Application
from tests.support.messages.scans import generate_spring_failures
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(1200)]

DLQ = "work.dlq"
FULL_SIZE = 40_000
TOTAL = int(os.environ.get("WARREN_TEST_DEAD_LETTERS", FULL_SIZE))
PATIENCE_S = 420
COUNT_CLICKS = "addEventListener('mousedown', () => sessionStorage.clicks = +(sessionStorage.clicks ?? 0) + 1, true)"


class OrderHandler(Application):
    def _handle(self, channel, method, _properties, body):
        self.processed[json.loads(body)["order_id"]] += 1
        channel.basic_ack(method.delivery_tag)


def fill_queue(shop: Shop) -> list[str]:
    """Publish failures of all kinds in mixed order, and return the orders of the largest group in queue order."""
    failures = list(generate_spring_failures(TOTAL))
    random.Random(1).shuffle(failures)
    padding = b" " * (2200 * (FULL_SIZE - min(TOTAL, FULL_SIZE)) // TOTAL)
    with shop.connection.channel() as channel:
        for body, properties in failures:
            channel.basic_publish("", DLQ, body + padding, properties)
    shop.wait(DLQ, len(failures), PATIENCE_S)
    timeouts = (body for body, properties in failures if "timed out" in properties.headers["x-exception-message"])
    return [json.loads(body)["order_id"] for body in timeouts]


@pytest.fixture
def shop(production_broker, production_vhost):
    with closing(Shop(production_broker, production_vhost, None)) as shop:
        # Spring Cloud Stream's layout: its consumers republish failures to the queue that also gets their rejects.
        for name in ("work", "dead"):
            shop.channel.queue_delete(name)
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DLQ}
        shop.channel.queue_declare("work", durable=True, arguments=arguments)
        shop.channel.queue_bind("work", "orders", "order.*")
        shop.channel.queue_declare(DLQ, durable=True)
        yield shop


def test_find_an_order_and_replay_its_group(page, make_dashboard, shop) -> None:
    orders = fill_queue(shop)
    total = shop.count(DLQ)
    config = json.dumps([{"name": "shop", **shop.broker.warren_settings}])
    server = make_dashboard(environment={"WARREN_BROKER_CONFIG": config})
    api = server.api(server.token())

    def read_queue() -> dict:
        items = api.get(f"{server.url}/api/v1/brokers/1/dead-letters", params={"vhost": shop.vhost}).json().get("items")
        return items[0] | items[0]["figures"] if items else {}

    wait_until(lambda: read_queue().get("total") == total, PATIENCE_S, "Warren polls the queue")
    assert read_queue()["type"] == "quorum"
    sign_in_page(page, server)
    # This profile forbids changes to operator policies, so an administrator sets a policy once.
    page.goto(f"{server.url}/brokers/1/dead-letters/limit-policy?vhost={shop.vhost}&name={DLQ}")
    page.get_by_role("link", name="Open it in the policy form…").click()
    page.get_by_role("button", name="Save", exact=True).click()
    expect(page.get_by_text(f"unlimited-{DLQ} was saved")).to_be_visible()
    page.add_init_script(COUNT_CLICKS)
    page.goto(server.url)
    dialog = page.locator("#dialog")
    with OrderHandler(shop, prefetch=250) as handler:
        started = time.monotonic()
        page.locator(".side").get_by_role("link", name="Dead letters").click()
        page.get_by_label("Text, ID or field:value").click()
        page.keyboard.type(f"order_id:{orders[-3]}\n")
        expect(page.get_by_text(f"{total:,} messages were not searched")).to_be_visible()
        page.get_by_role("link", name="Follow…").click()
        dialog.get_by_role("button", name="Start moving messages").click()
        expect(page.get_by_text("This page updates by itself")).to_be_visible()
        hit = page.locator(".result", has_text=orders[-3])
        hit.get_by_role("link", name="Replay group…").click(timeout=scale_timeout(PATIENCE_S * 1000))
        found_s = time.monotonic() - started
        expect(page.get_by_text("This page updates by itself")).to_have_count(0)
        dialog.get_by_role("button", name=f"Replay {len(orders):,}").click()
        page.wait_for_url(re.compile(r"/replays/\d+"))
        confirmed_s = time.monotonic() - started
        wait_until(lambda: len(handler.processed) >= len(orders), PATIENCE_S, "the handler gets the group")
        handled_s = time.monotonic() - started
        clicks = int(page.evaluate("sessionStorage.clicks"))
        print(  # noqa: T201
            f"\n{total:,} dead letters, {clicks} clicks. Found after {found_s:.0f} s, replay confirmed after "
            f"{confirmed_s:.0f} s, {len(orders):,} messages handled after {handled_s:.0f} s."
        )
        wait_until(lambda: read_queue().get("collected") == total - len(orders), 60, "the poll counts the rest")
    expect(page.locator("#main")).to_contain_text(f"{len(orders):,} sent, none failed again")
    assert clicks <= 6
    assert handler.processed == Counter(orders)
    assert shop.count(DLQ) == shop.count("work") == 0
