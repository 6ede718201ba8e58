"""Runs a pika consumer with any handler, optionally as a user with a narrow write permission."""

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import ChannelClosedByBroker, NackError
from pika.spec import Basic

from tests.support.rabbitmq.brokers import TestBroker

Handler = Callable[[BlockingChannel, Basic.Deliver, pika.BasicProperties, bytes], None]


@contextmanager
def create_user(broker: TestBroker, vhost: str, *, write: str = ".*", tags: str = "") -> Iterator[TestBroker]:
    """Yield the broker with a new user's credentials."""
    name, password = broker.make_monitoring_user()
    broker.api("PUT", f"users/{name}", {"password": password, "tags": tags})
    broker.api("PUT", f"permissions/{vhost}/{name}", {"configure": ".*", "write": write, "read": ".*"})
    amqp = re.sub("//.*@", f"//{name}:{password}@", broker.amqp)
    try:
        yield replace(broker, amqp=amqp, username=name, password=password)
    finally:
        broker.delete_user(name)


@contextmanager
def run_consumer(
    broker: TestBroker, vhost: str, queue: str, handle: Handler, *, prefetch: int = 1, auto_ack: bool = False
) -> Iterator[None]:
    """Consume in another thread while the `with` block runs. A handler's exception is raised at its end."""
    stopping = threading.Event()

    def consume() -> None:
        while not stopping.is_set():
            try:
                connection.process_data_events(0.2)
            except ChannelClosedByBroker:
                # pika repeats a refusal that `try_publish` has handled on its own channel.
                if not channel.is_open:
                    raise

    with broker.connect(vhost) as connection, ThreadPoolExecutor(1) as pool:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=prefetch)
        channel.basic_consume(queue, handle, auto_ack=auto_ack)
        future = pool.submit(consume)
        try:
            yield
        finally:
            stopping.set()
        future.result()


def is_consumer_listed(broker: TestBroker, vhost: str, queue: str) -> bool:
    """Return whether the management API shows the user of a queue's consumer, which takes a statistics interval."""
    consumers = broker.api("GET", f"queues/{vhost}/{queue}").get("consumer_details", [])
    return any(consumer["channel_details"] for consumer in consumers)


def try_publish(
    connection: pika.BlockingConnection, exchange: str, key: str, body: bytes, properties: pika.BasicProperties
) -> str:
    """Publish on a separate channel, so that a refusal leaves the consumer running. Return the error, or ""."""
    channel = connection.channel()
    channel.confirm_delivery()
    try:
        channel.basic_publish(exchange, key, body, properties)
    except ChannelClosedByBroker:
        return f"refused by {exchange or 'amq.default'}"
    except NackError:
        return "rejected by a full queue"
    finally:
        if channel.is_open:
            channel.close()
    return ""
