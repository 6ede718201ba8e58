"""Triage of 20,000 dead letters of 8 kinds in a real browser, from one scan."""

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Locator, Page, expect

from tests.shell.test_accessibility_browser import find_axe_violations
from tests.support.messages.dead_letters import Shop
from tests.support.messages.scans import KINDS, fill_with_failures
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.browser import sign_in_page, wait_for_dead_letter_queue
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.timeout(900)]

JOB_MS = 240_000


@contextmanager
def unreadable(shop: Shop) -> Iterator[None]:
    """Make RabbitMQ refuse every other reader of the queue `dead`."""
    channel, depth = shop.connection.channel(), shop.count("dead")
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("dead", lambda *_: None, exclusive=True)
    yield
    channel.close()
    shop.wait("dead", depth)


def confirm(page: Page, button: Locator) -> None:
    button.click()
    expect(page.locator(".replay__result h2")).to_have_text(
        re.compile("still waiting in the queue|deleted"), timeout=scale_timeout(JOB_MS)
    )


def test_user_can_replay_delete_and_edit_scanned_messages(
    shop_dashboard: DashboardServer, any_broker: TestBroker, page: Page, vhost: str
) -> None:
    shop, dialog = Shop(any_broker, vhost), page.get_by_role("dialog")
    assert fill_with_failures(shop, 20_000) == 20_000
    sign_in_page(page, shop_dashboard)
    queue_url = f"{shop_dashboard.url}/brokers/1/dead-letters/queue?vhost={vhost}&name=dead"
    wait_for_dead_letter_queue(page, queue_url)
    page.goto(queue_url)
    page.get_by_role("button", name="Peek at 20,000 messages").click()
    expect(page.locator(".groups tbody tr")).to_have_count(8, timeout=scale_timeout(JOB_MS))

    with unreadable(shop):
        for exception, message, count in reversed(KINDS):
            page.goto(queue_url)
            page.get_by_role("link", name=exception.rpartition(".")[2]).click()
            expect(page.locator(".group__error")).to_contain_text(re.sub(r"[\w-]*{}\S*", "…", message))
            expect(page.get_by_role("link", name=f"Replay {count:,}…")).to_be_visible()
        library_snapshot = page.get_by_text("NioSocketImpl.java").filter(visible=True)
        expect(library_snapshot).to_have_count(0)
        page.get_by_role("button", name="Show 3 library frames").click()
        expect(library_snapshot).to_have_count(1)
        page.get_by_role("link", name=re.compile("^ORD-1 ")).click()
        expect(page.locator(".message__body")).to_contain_text('"ORD-1"')
        assert find_axe_violations(page) == []
        page.get_by_role("link", name="Replay 9,000…").click()
        replay = dialog.get_by_role("button", name="Replay 9,000 messages")
        expect(replay).to_be_visible()
    with shop.connection.channel() as stuck:
        stuck.basic_qos(prefetch_count=1)
        stuck.basic_consume("work", lambda *_: None)
        replay.click()
        expect(page.get_by_text("hasn’t yet reported acks")).to_be_visible(timeout=scale_timeout(JOB_MS))
        assert shop.count("work") == 499
    confirm(page, page.get_by_role("button", name="Disable protection"))
    assert (shop.count("work"), shop.count("dead")) == (9000, 11_000)
    shop.channel.queue_purge("work")

    with unreadable(shop):
        page.goto(queue_url)
        expect(page.locator("h1 .badge")).to_have_text("11,000 messages")
        page.get_by_role("checkbox", name="Select UnsupportedCurrencyException").check()
        page.get_by_role("button", name="Delete 1,497…").click()
        dialog.get_by_label(re.compile("^Type dead")).fill("dead")
    confirm(page, dialog.get_by_role("button", name="Delete 1,497 messages"))
    assert shop.count("dead") == 9503

    with unreadable(shop):
        page.goto(queue_url)
        page.get_by_role("searchbox", name="Search messages").fill("ord-19999")
        page.keyboard.press("Enter")
        expect(page.locator("h1")).to_have_text("1 message")
        page.get_by_role("link", name="Edit and replay…").click()
        body = dialog.get_by_label("Body", exact=True)
        body.fill(body.input_value().replace("EUR", "CHF"))
    confirm(page, dialog.get_by_role("button", name="Replay 1 message"))
    [edited] = map(json.loads, shop.bodies("work"))
    assert (edited["order_id"], edited["currency"], shop.count("dead")) == ("ORD-19999", "CHF", 9502)
    page.goto(queue_url)
    expect(page.get_by_role("link", name="Replay 9,502…")).to_be_visible()

    api = shop_dashboard.api(shop_dashboard.token())
    entries = api.get(f"{shop_dashboard.url}/api/v1/audit", params={"vhost": vhost}, timeout=scale_timeout(60)).json()[
        "items"
    ]
    actions = [entry["action"] for entry in reversed(entries) if entry["vhost"] == vhost]
    unprotect = ["letters.pause_replay", "letters.disable_replay_protection", "letters.resume_replay"]
    assert actions == ["letters.scan", "letters.replay", *unprotect, "letters.delete", "letters.edit"]
    shop.close()
