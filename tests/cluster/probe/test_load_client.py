"""Tests for load test clients, run in threads against a real broker."""

import multiprocessing
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Any

import pika
import pytest

from brokers.cluster.probe.load import client
from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters
from brokers.registry.connections import get_amqp_address, get_http_clients
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until

pytestmark = pytest.mark.django_db(transaction=True)
Start = Callable[..., Connection]


@pytest.fixture
def start(any_broker: TestBroker, vhost: str) -> Iterator[Start]:
    """Start a producer or consumer of the queue `load`; it runs until the test ends."""
    broker = register_test_broker(any_broker)
    endpoint, url = get_http_clients(broker).endpoint, get_amqp_address(broker, vhost).url
    started: list[tuple[Connection, threading.Thread]] = []

    def serve(pipe: Connection) -> None:
        with pipe, suppress(EOFError, ConnectionError):
            client._run_client(pipe)

    def start_client(role: str, **settings: Any) -> Connection:
        ours, theirs = multiprocessing.Pipe()
        thread = threading.Thread(target=serve, args=(theirs,), daemon=True)
        thread.start()
        started.append((ours, thread))
        ours.send((role, endpoint, url, b"load", LoadTestSettings(vhost, seconds=120, **settings)))
        return ours

    yield start_client
    for pipe, thread in started:
        pipe.close()
        thread.join(scale_timeout(60))


def count_until(pipe: Connection, enough: Callable[[ClientCounters], object]) -> tuple[ClientCounters, int]:
    """Start a client, and return its total and the elapsed seconds once `enough` accepts the total."""
    assert pipe.recv() == ClientCounters()
    pipe.send(time.monotonic())
    total, seconds = ClientCounters(), 0
    while not enough(total):
        tally = pipe.recv()
        total.add(tally)
        total.error, seconds = tally.error, seconds + 1
    return total, seconds


def test_producer_counts_acks_and_nacks(start: Start, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    channel.queue_declare("load", durable=True, arguments={"x-max-length": 5, "x-overflow": "reject-publish"})
    producer = start("producer", rate=50, window=10, size=300, persistent=True)
    total, seconds = count_until(producer, lambda total: total.nacked and total.confirms.total() >= 5)
    assert total.confirms.total() == 5
    assert 5 + total.nacked <= total.sent <= 50 * seconds + 1
    _, properties, body = channel.basic_get("load")
    assert (len(body), properties.delivery_mode) == (300, 2)


def test_consumer_measures_latency_and_acknowledges_each_message(start: Start, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    channel.queue_declare("load", durable=True)
    for _ in range(20):
        channel.basic_publish("", "load", (time.monotonic_ns() - 2 * 10**9).to_bytes(8))
    consumer = start("consumer", prefetch=3)
    total, _ = count_until(consumer, lambda total: total.deliveries.total() >= 20)
    figures = total.compute_metrics(1, with_confirms=False)
    assert figures.received == 20
    assert 1_990 < (figures.p50_ms or 0) < 150_000
    consumer.close()
    wait_until(lambda: not channel.queue_declare("load", passive=True).method.consumer_count, 60, "the client ends")
    assert channel.queue_declare("load", passive=True).method.message_count == 0


def test_consumer_reports_queue_deletion(start: Start, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    channel.queue_declare("load", durable=True)
    consumer = start("consumer")
    assert consumer.poll(60)
    channel.queue_delete("load")
    total, _ = count_until(consumer, lambda total: total.error)
    assert total.error.startswith("The broker canceled a consumer")


def test_client_reports_startup_error(start: Start) -> None:
    assert "no queue 'load'" in start("consumer").recv().error
