"""Long reads on a node whose applications use 250 of its 300 channels."""

import re
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pika
import pytest
import requests

from brokers.messages.ledger.spec import MessageSelection, Target
from tests.support.messages.dead_letters import register_test_broker, replay
from tests.support.messages.scans import scan_queue
from tests.support.rabbitmq.broker_memory import consume_positions, fill_queue
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import scale_timeout, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(900)]

COUNT = 60_000
IN_USE = 250


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    config = {"total_memory_available_override_value": "8GB"}
    with run_production_broker(tmp_path_factory.mktemp("node") / "rabbitmq", config=config) as broker:
        yield broker


def fetch_usage(broker):
    """Return the node's numbers of connections and channels."""
    text = requests.get(broker.prometheus, timeout=scale_timeout(30)).text
    return [int(re.search(rf"(?m)^rabbitmq_{kind} (\d+)", text)[1]) for kind in ("connections", "channels")]


@contextmanager
def expect_usage(broker, vhost, *, connections, channels):
    """Run an application that opens a channel for each publish, and check that Warren leaves it alone."""
    stop = threading.Event()
    application = broker.connect(vhost)
    before = fetch_usage(broker)

    def run_application():
        samples = []
        while not stop.is_set():
            for _ in range(10):
                application.channel().close()
                stop.wait(0.05)
            samples.append(fetch_usage(broker))
        application.close()
        return [max(values) - base for *values, base in zip(*samples, before, strict=True)]

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run_application)
        try:
            yield
        finally:
            stop.set()
            try:
                used = running.result()
            except pika.exceptions.ConnectionClosedByBroker as error:
                pytest.fail(f"The application was disconnected: {error}")
    print(f"Warren used {used[0]} connections and {used[1]} channels.")
    assert 0 < used[0] <= connections
    assert 0 < used[1] <= channels


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_scan_and_filtered_replay_disconnect_nobody_and_keep_the_order(node, kind):
    vhost = node.make_vhost()
    row = register_test_broker(node)
    fill_queue(node, vhost, "dead", kind, [100] * COUNT)
    node.api("PUT", f"queues/{vhost}/work", {"durable": True})
    wait_until(lambda: node.api("GET", f"queues/{vhost}/dead").get("messages") == COUNT, 60, "the queue is counted")

    with node.connect(vhost) as applications:
        held = [applications.channel() for _ in range(IN_USE)]
        # These are the numbers in docs/reference/limits.md.
        with expect_usage(node, vhost, connections=2, channels=10):
            assert scan_queue(row, vhost, limit=COUNT).count == COUNT
        with expect_usage(node, vhost, connections=4, channels=13):
            job = replay(row, vhost, select=MessageSelection(text="7 "), target=Target("queue", queue="work"))
            assert job.state == "done", job.detail
        left = [held[-1].queue_declare(name, passive=True).method.message_count for name in ("work", "dead")]

    assert consume_positions(node, vhost, "work", left[0]) == list(range(7, COUNT, 10))
    assert consume_positions(node, vhost, "dead", left[1]) == [number for number in range(COUNT) if number % 10 != 7]
