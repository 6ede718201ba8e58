"""A real memory alarm blocks three publishers. Open pages show that, and its end, by themselves."""

import json
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from playwright.sync_api import expect

from tests.overview.test_publishers_real import node
from tests.support.warren.browser import sign_in_page

__all__ = ["node"]
pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(600)]


def open_publisher(broker, name):
    connection = broker.connect(name=name)
    # The test ends the alarm.
    connection._impl.params.blocked_connection_timeout = 600
    channel = connection.channel()
    channel.queue_declare(name, durable=True)
    channel.confirm_delivery()
    return channel


def publish_with_confirms(channel, queue, stopped):
    with channel.connection as connection:
        while not stopped.is_set():
            channel.basic_publish("", queue, b"x")
            connection.sleep(0.2)


def test_open_pages_name_the_blocked_publishers(node, make_dashboard, new_context):
    broker = node.start(1)
    server = make_dashboard(
        environment={"WARREN_BROKER_CONFIG": json.dumps([{"name": "shop", **broker.warren_settings}])}
    )
    context = new_context()
    overview, publishers = context.new_page(), context.new_page()
    sign_in_page(overview, server)
    publishers.goto(f"{server.url}/publishers")
    tile, rows = overview.locator('[data-live="page.confirms"]'), publishers.locator("#clients tbody tr")
    channels = {name: open_publisher(broker, name) for name in ("billing", "checkout", "late", "idle")}
    stopped = Event()
    with ThreadPoolExecutor(3) as pool:
        try:
            running = [
                pool.submit(publish_with_confirms, channels[one], one, stopped) for one in ("billing", "checkout")
            ]
            expect(rows).to_have_count(2)
            expect(tile).to_have_text("No failures")

            node.ctl("set_vm_memory_high_watermark", "0")
            expect(tile).to_have_text("Blocked")
            # This client's first message blocks it, so RabbitMQ has no statistics for its channel.
            running.append(pool.submit(publish_with_confirms, channels["late"], "late", stopped))
            expect(rows.filter(has_text="Blocked")).to_have_count(3)
            assert sorted(publishers.locator("#blocked a").all_inner_texts()) == ["billing", "checkout", "late"]
            expect(publishers.locator("#blocked")).to_contain_text("alarm is blocking publishers on shop")
            expect(publishers.locator("#live-state")).to_have_text("Live")
        finally:
            stopped.set()
            node.ctl("set_vm_memory_high_watermark", "0.6")
    for publisher in running:
        publisher.result()
    expect(publishers.locator("#blocked")).to_have_count(0)
    expect(tile).not_to_have_text("Blocked")
