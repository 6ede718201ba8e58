"""Light, healthy traffic with 20,000 temporary queues a day. It reconnects after a broker restart."""

import random
import time
import uuid
from contextlib import suppress
from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from tests.soak.unattended.journal import Journal
from tests.support.rabbitmq.brokers import TestBroker

VHOST = "shop"
_PODS_PER_S = 20_000 / 86_400
_MESSAGES_PER_STEP = 2
_CONNECTION_ERRORS = (AMQPError, AMQPConnectorException, OSError)


class Application:
    """Publishes to each queue in `consumers`, and keeps that many consumers on it. Other threads may edit the dict."""

    def __init__(self, broker: TestBroker, journal: Journal) -> None:
        self.consumers: dict[str, int] = {}
        self._broker = broker
        self._journal = journal
        self._channel: BlockingChannel | None = None
        self._consumer_tags: dict[str, list[str]] = {}
        # When each pod exits, on the monotonic clock.
        self._pods: dict[pika.BlockingConnection, float] = {}
        self._next_pod_at = 0.0

    def add_queue(self, name: str, arguments: dict[str, Any] | None = None) -> None:
        self._broker.api("PUT", f"queues/{VHOST}/{name}", {"durable": True, "arguments": arguments or {}})
        self.consumers[name] = 1

    def step(self) -> None:
        """Do one second's work."""
        try:
            self._publish_and_consume()
            self._replace_pods()
        except _CONNECTION_ERRORS as error:
            if self._channel is not None:
                self._journal.write("events", event="application disconnected", error=repr(error))
            self.close()

    def close(self) -> None:
        for connection in [*self._pods, *([self._channel.connection] if self._channel else [])]:
            with suppress(*_CONNECTION_ERRORS):
                connection.close()
        self._pods.clear()
        self._consumer_tags.clear()
        self._channel = None

    def _publish_and_consume(self) -> None:
        if self._channel is None:
            self._channel = self._broker.connect(VHOST, "shop").channel()
            self._channel.basic_qos(prefetch_count=100)
            self._channel.exchange_declare("events", "fanout", durable=True)
            self._channel.queue_bind("orders", "events")
            self._next_pod_at = time.monotonic()
        consumers = self.consumers.copy()
        for queue in {*consumers, *self._consumer_tags}:
            tags = self._consumer_tags.setdefault(queue, [])
            while len(tags) > consumers.get(queue, 0):
                self._channel.basic_cancel(tags.pop())
            while len(tags) < consumers.get(queue, 0):
                tags.append(self._channel.basic_consume(queue, _acknowledge))
        for queue in [*consumers] * _MESSAGES_PER_STEP:
            self._channel.basic_publish("", queue, b"{}")
        self._channel.basic_publish("events", "", b"{}")
        self._channel.connection.sleep(0.2)

    def _replace_pods(self) -> None:
        if time.monotonic() >= self._next_pod_at:
            self._next_pod_at += random.expovariate(_PODS_PER_S)
            self._start_pod()
        for connection, exits_at in list(self._pods.items()):
            connection.process_data_events(0)
            if time.monotonic() >= exits_at:
                del self._pods[connection]
                connection.close()

    def _start_pod(self) -> None:
        pod = "web-7d9f8c6b5d-" + "".join(random.choices("bcdfghjklmnpqrstvwxz2456789", k=5))
        kinds = (
            {"queue": "", "exclusive": True},
            {"queue": f"celeryev.{uuid.uuid4()}", "exclusive": True, "auto_delete": True},
            {"queue": f"cache.{pod}", "durable": True, "arguments": {"x-expires": 10_000}},
        )
        connection = self._broker.connect(VHOST, pod)
        self._pods[connection] = time.monotonic() + random.uniform(5, 120)
        channel = connection.channel()
        channel.basic_qos(prefetch_count=100)
        queue = channel.queue_declare(**random.choice(kinds)).method.queue
        channel.queue_bind(queue, "events")
        channel.basic_consume(queue, _acknowledge)
        self._journal.write("queues", name=queue)


def _acknowledge(channel: BlockingChannel, method: Any, *_: object) -> None:
    channel.basic_ack(method.delivery_tag)
