"""A night's work in a browser: the client that holds all messages is closed, its queue deleted, and brought back."""

from __future__ import annotations

from collections.abc import Iterator
from urllib.parse import quote, urlencode, urlsplit

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.support.brokers import TestBroker
from tests.support.browser import sign_in_page
from tests.support.dashboard_server import DashboardServer


@pytest.fixture
def holder(any_broker: TestBroker, vhost: str) -> Iterator[pika.BlockingConnection]:
    """A client that holds 500 messages."""
    place = urlsplit(any_broker.amqp)
    signed_in = pika.PlainCredentials(any_broker.username, any_broker.password)
    told = {"connection_name": f"worker-of-{vhost}"}
    connection = pika.BlockingConnection(
        pika.ConnectionParameters(place.hostname, place.port, vhost, signed_in, heartbeat=0, client_properties=told)
    )
    channel = connection.channel()
    channel.exchange_declare("orders", "topic", durable=True)
    channel.queue_declare("leftover", durable=True)
    channel.queue_bind("leftover", "orders", "paid.#")
    for _ in range(500):
        channel.basic_publish("", "leftover", b"x")
    channel.basic_qos(prefetch_count=500)
    channel.basic_consume("leftover", lambda *_: None)
    connection.process_data_events(1)
    yield connection
    if connection.is_open:
        connection.close()


def test_it_closes_who_holds_all_and_deletes_the_queue_and_undoes_that(
    page: Page, shop_dashboard: DashboardServer, any_broker: TestBroker, vhost: str, holder: pika.BlockingConnection
) -> None:
    sign_in_page(page, shop_dashboard)
    page.goto(f"{shop_dashboard.url}/brokers/1/connections?{urlencode({'vhost': vhost, 'sort': '-unacked'})}")
    row = page.locator("tbody tr").filter(has_text=f"worker-of-{vhost}")
    expect(row).to_contain_text("500 of 500")
    row.locator("input[type=checkbox]").check()
    page.get_by_role("button", name="Close…").click()
    page.get_by_label("Reason").fill("holds all messages")
    page.get_by_role("button", name="Close 1 connection").click()
    expect(page.get_by_role("status").filter(has_text="all done")).to_be_visible()
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker, match="holds all messages"):
        holder.process_data_events(30)
    place = f"queues/{quote(vhost, safe='')}/leftover"
    before = any_broker.api("GET", f"{place}/bindings")
    page.goto(
        f"{shop_dashboard.url}/brokers/1/operations/queue.delete?{urlencode({'vhost': vhost, 'name': 'leftover'})}"
    )
    expect(page.get_by_text("1 binding: orders (paid.#)")).to_be_visible()
    page.get_by_label("to confirm").fill("leftover")
    page.get_by_role("button", name="Delete leftover").click()
    expect(page.get_by_text("Queue leftover was deleted.")).to_be_visible()
    assert any_broker.api("GET", place, expect=(404,)) is None
    page.get_by_role("button", name="Undo").click()
    expect(page.get_by_text("Restored queue leftover")).to_be_visible()
    assert any_broker.api("GET", f"{place}/bindings") == before
