"""Shared classes for the cases of the confirmation race test."""

from collections.abc import Callable
from dataclasses import dataclass, field

import pika
from django.test import Client

from brokers.registry.models import Broker
from dashboard.common.confirmations.preview import DestructiveAction
from tests.shell.api.conftest import Api
from tests.support.rabbitmq.brokers import TestBroker

QUEUE = "orders"


@dataclass
class Scene:
    """A vhost with the queue `orders`, and an administrator who uses the pages (`client`) or the API."""

    rabbit: TestBroker
    broker: Broker
    vhost: str
    client: Client
    api: Api
    # Looks up another fixture by name, such as `worker`.
    fixture: Callable[[str], object]

    def publish(self, count: int, queue: str = QUEUE) -> None:
        with self.rabbit.connect(self.vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for _ in range(count):
                channel.basic_publish("", queue, b"0123456789", pika.BasicProperties(delivery_mode=2))

    def count(self, queue: str = QUEUE) -> int:
        """Return the ready messages as RabbitMQ counts them now: 0 if the queue or its vhost is gone."""
        if self.rabbit.api("GET", f"queues/{self.vhost}/{queue}?disable_stats=true", expect=(404,)) is None:
            return 0
        with self.rabbit.connect(self.vhost) as connection:
            return connection.channel().queue_declare(queue, passive=True).method.message_count


@dataclass(frozen=True)
class Case:
    """One way to destroy messages.

    `prepare` runs once. `add` adds messages, and `count` returns how many are left. `preview` asks for a preview as a
    user would, and returns the number that it showed and a function that confirms it and waits for the result.
    `operations` names the entries of the operations table that the case covers.
    """

    name: str
    kind: DestructiveAction
    preview: Callable[[Scene], tuple[int, Callable[[], object]]]
    prepare: Callable[[Scene], object] = lambda _scene: None
    add: Callable[[Scene, int], object] = Scene.publish
    count: Callable[[Scene], int] = Scene.count
    operations: tuple[str, ...] = field(default=())
    # True if the case waits for RabbitMQ's statistics.
    slow: bool = False
