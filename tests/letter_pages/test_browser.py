"""The letters of a queue in a browser: look, open one letter, choose a group for a replay."""

from __future__ import annotations

import json
from urllib.parse import urlencode

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.letter_pages.conftest import failed
from tests.support.brokers import TestBroker
from tests.support.browser import Complaints, sign_in_page, wait_for_dead_letter_queue
from tests.support.dashboard_server import DashboardServer
from tests.support.letters import Shop

pytestmark = pytest.mark.browser


def added(server: DashboardServer, broker: TestBroker, name: str) -> int:
    """Let Warren watch a broker, and return its number."""
    given = {"name": name, "management_url": broker.management, "username": broker.username}
    session = server.api(server.token())
    made = session.post(f"{server.url}/api/v1/brokers", json=given | {"password": broker.password}, timeout=60).json()
    return int(made["id"])


def test_a_person_looks_and_chooses_a_group(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    shop.die([json.dumps({"order": number, "note": "<script>"}).encode() for number in range(9)], failed)
    number = added(dashboard_server, any_broker, "shop")
    address = f"{dashboard_server.url}/brokers/{number}/dead-letters/queue?"
    address += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, address)
    page.goto(address)
    expect(page.locator(".letter")).to_have_count(0)
    page.get_by_role("button", name="Look at 9").click()
    expect(page.get_by_text("of the 9 letters read at")).to_be_visible()
    expect(page.locator(".letter:visible")).to_contain_text('"order": 0')
    expect(page.locator(".letter:visible")).to_contain_text('"<script>"')
    page.get_by_role("link", name="Next letter").click()
    expect(page.locator(".letter:visible")).to_contain_text('"order": 1')
    page.locator("tr", has_text="CardRefused").first.get_by_role("link", name="Replay…").click()
    expect(page.locator("#replay-form").get_by_text("CardRefused")).to_be_visible()
    expect(page.get_by_role("button", name="Replay 3 letters")).to_be_visible()
    assert shop.count("dead") == 9
    shop.close()


def test_a_person_turns_pages_and_ticks_before_a_replay(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    for number in range(102):
        shop.channel.basic_publish("", "dead", b"letter %d" % number)
    address = f"{dashboard_server.url}/brokers/{added(dashboard_server, any_broker, 'turning')}/dead-letters/queue?"
    address += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, address)
    page.goto(address)
    page.get_by_role("button", name="Look at 102").click()
    page.get_by_role("button", name="Next 100").click()
    expect(page.get_by_text("101 to 102 of 102, in the order of the queue")).to_be_visible()
    expect(page.locator(".letter:visible")).to_contain_text("letter 100")
    page.get_by_role("button", name="Replay selected letters…").click()
    expect(page.get_by_text("Select at least one letter first.")).to_be_visible()
    page.get_by_role("checkbox", name="Select letter 102").check()
    page.get_by_role("button", name="Replay selected letters…").click()
    expect(page.get_by_text("1 selected letter.")).to_be_visible()
    expect(page.get_by_role("button", name="Dry run again")).to_be_visible()
    shop.close()


def test_the_form_that_publishes_keeps_what_was_typed(
    page: Page, complaints: Complaints, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    number = added(dashboard_server, any_broker, "publishing")
    sign_in_page(page, dashboard_server)
    page.goto(f"{dashboard_server.url}/brokers/{number}/publish?{urlencode({'vhost': vhost, 'queue': 'work'})}")
    button = page.get_by_role("button", name="Publish", exact=True)
    page.get_by_label("Queue", exact=True).fill("dead")
    expect(page.get_by_text(f"Publishes 1 message to dead in {vhost} on publishing.")).to_be_visible()
    page.get_by_label("Body").fill("x" * 3_000_000)
    button.click()
    expect(page.get_by_text("This page takes 2.5 MiB at most.")).to_be_visible()
    complaints.clear()  # Chromium logs each 422
    assert len(page.get_by_label("Body").input_value()) == 3_000_000
    page.get_by_label("Body").fill("one\ntwo")
    for count in (1, 2):
        button.click()
        expect(page.get_by_text("Confirmed, and in at least one queue.")).to_be_visible()
        shop.wait("dead", count)
    assert shop.bodies("dead") == [b"one\ntwo"] * 2
    shop.close()


def test_edit_and_publish_without_a_change_keeps_the_bytes(
    page: Page, dashboard_server: DashboardServer, any_broker: TestBroker, vhost: str
) -> None:
    shop = Shop(any_broker, vhost)
    body = b"\r\nMSH|^~\\&|<LAB>\rPID|1  \r\n\n1;20\r"
    sent = pika.BasicProperties(
        content_encoding="utf-8", timestamp=1_790_000_000, correlation_id=" a\nb ", priority=0, headers={"k": "a\r\nb"}
    )
    shop.channel.basic_publish("", "dead", body, sent)
    address = f"{dashboard_server.url}/brokers/{added(dashboard_server, any_broker, 'editing')}/dead-letters/queue?"
    address += urlencode({"vhost": vhost, "name": "dead"})
    sign_in_page(page, dashboard_server)
    wait_for_dead_letter_queue(page, address)
    page.goto(address)
    page.get_by_role("button", name="Look at 1").click()
    page.get_by_role("button", name="Edit…").first.click()
    page.get_by_label("Queue", exact=True).fill("work")
    page.get_by_role("button", name="Publish", exact=True).click()
    expect(page.get_by_text("Confirmed, and in at least one queue.")).to_be_visible()
    [(_, properties, published)] = shop.take("work")
    assert (published, vars(properties)) == (body, vars(sent))
    shop.close()
