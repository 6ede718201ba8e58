"""A rule fires on the open page when a queue on a real broker fills. test_story_browser.py covers resolving."""

from __future__ import annotations

import pika
import pytest
from playwright.sync_api import Page, expect

from tests.support.browser import sign_in_page
from tests.support.dashboard_server import DashboardServer

pytestmark = [pytest.mark.browser, pytest.mark.promise, pytest.mark.timeout(400)]
# Polls slow down on a busy machine.
SLOW_MS = 150_000


def test_backlog_alert_appears_on_the_open_page(
    page: Page, shop_dashboard: DashboardServer, vhost: str, amqp: pika.BlockingConnection
) -> None:
    server = shop_dashboard
    channel = amqp.channel()
    channel.queue_declare("orders", durable=True)
    rule = {"name": f"Backlog in {vhost}", "measure": "ready", "vhost": vhost, "above": 5}
    made = server.api(server.token()).post(f"{server.url}/api/v1/alerts/rules", json=rule, timeout=60)
    assert made.status_code == 201, made.text

    sign_in_page(page, server)
    page.goto(f"{server.url}/problems")
    row = page.get_by_role("row").filter(has_text=rule["name"])
    expect(row).to_have_count(0)
    for _ in range(9):
        channel.basic_publish("", "orders", b"x")
    expect(row).to_contain_text("orders", timeout=SLOW_MS)
