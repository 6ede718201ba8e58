"""A rule fires and notifies when a queue on a real broker fills. test_alert_lifecycle_browser.py covers resolving."""

from collections.abc import Iterator

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.alerts.receivers import Receiver, http_receiver
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.browser import sign_in_page
from tests.support.warren.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.promise, pytest.mark.timeout(400)]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with http_receiver() as started:
        yield started


def test_backlog_alert_appears_on_the_open_page_and_notifies(
    page: Page, shop_dashboard: DashboardServer, vhost: str, amqp: pika.BlockingConnection, receiver: Receiver
) -> None:
    server = shop_dashboard
    channel = amqp.channel()
    channel.queue_declare("orders", durable=True)
    webhook = {"name": vhost, "kind": "webhook", "settings": {"url": receiver.url}}
    rule = {"name": f"Backlog in {vhost}", "measure": "ready", "vhost": vhost, "above": 5, "notify": [vhost]}
    api = server.api(server.token())
    for path, body in (("channels", webhook), ("rules", rule)):
        created = api.post(f"{server.url}/api/v1/alerts/{path}", json=body, timeout=scale_timeout(60))
        assert created.status_code == 201, created.text

    sign_in_page(page, server)
    # The problems of other tests can fill the first page.
    page.goto(f"{server.url}/problems?q={vhost}")
    row = page.get_by_role("row").filter(has_text=rule["name"])
    expect(row).to_have_count(0)
    for _ in range(9):
        channel.basic_publish("", "orders", b"x")
    expect(row).to_contain_text("orders")
    wait_until(lambda: receiver.requests, 60, "the webhook is notified", lambda: server.log)
    sent = receiver.requests[0].json
    assert (sent["rule"], sent["status"]) == (rule["name"], "firing")
    assert "orders" in sent["text"]
