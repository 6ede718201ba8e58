"""An application whose billing consumer republishes its failures, with the exception and without a timestamp."""

import json
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import count

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.support.rabbitmq.brokers import TestBroker

VHOST = "store"
QUEUE = "billing.charge"
USER = "mailer"
EXCEPTION = "TimeoutError"


@dataclass
class Shop:
    is_broken: bool = False
    failed: set[int] = field(default_factory=set)
    # How often the handler has completed each order.
    charged: Counter[int] = field(default_factory=Counter)

    def handle(self, channel: BlockingChannel, method, properties: pika.BasicProperties, body: bytes) -> None:
        order = json.loads(body)["order_id"]
        if self.is_broken and order % 3:
            error = f"gateway timed out after 3000 ms for ORD-{order}"
            properties.headers = {
                "x-exception-message": error,
                "x-exception-stacktrace": f"Traceback (most recent call last):\n{EXCEPTION}: {error}",
                "x-original-exchange": method.exchange,
                "x-original-routingKey": method.routing_key,
            }
            channel.basic_publish("dlx", QUEUE, body, properties)
            self.failed.add(order)
        else:
            self.charged[order] += 1
        channel.basic_ack(method.delivery_tag)


@contextmanager
def run_shop(broker: TestBroker) -> Iterator[Shop]:
    broker.add_vhost(VHOST)
    broker.api("PUT", f"users/{USER}", {"password": broker.password, "tags": ""})
    for user in (broker.username, USER):
        broker.api("PUT", f"permissions/{VHOST}/{user}", {"configure": ".*", "write": ".*", "read": ".*"})
    shop = Shop()
    stop = threading.Event()
    with broker.connect(VHOST, "billing") as connection:
        channel = connection.channel()
        _declare(channel)
        channel.basic_qos(prefetch_count=10)
        channel.basic_consume(QUEUE, shop.handle)
        thread = threading.Thread(target=_publish, args=(channel, stop))
        thread.start()
        try:
            yield shop
        finally:
            stop.set()
            thread.join()


def _declare(channel: BlockingChannel) -> None:
    channel.exchange_declare("events", "topic", durable=True)
    channel.exchange_declare("dlx", "direct", durable=True)
    route = {"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": QUEUE}
    channel.queue_declare(QUEUE, durable=True, arguments=route)
    channel.queue_bind(QUEUE, "events", "order.*")
    channel.queue_declare(f"{QUEUE}.dlq", durable=True)
    channel.queue_bind(f"{QUEUE}.dlq", "dlx", QUEUE)


def _publish(channel: BlockingChannel, stop: threading.Event) -> None:
    orders = count(10_000)
    while not stop.is_set():
        order = next(orders)
        properties = pika.BasicProperties("application/json", delivery_mode=2, message_id=str(order))
        channel.basic_publish("events", "order.created", json.dumps({"order_id": order}).encode(), properties)
        channel.connection.sleep(0.7)
