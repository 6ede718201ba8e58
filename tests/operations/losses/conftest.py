"""A vhost whose queues hold messages, and the interfaces through which a script can change it."""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pika
import pytest
from django.test import Client

from brokers.registry.models import Broker
from dashboard.accounts import tokens
from dashboard.accounts.models import Role, User
from tests.shell.api.conftest import Api, make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until


@dataclass
class Site:
    """The helpers that read and prepare the vhost talk to RabbitMQ directly, never to Warren."""

    rabbit: TestBroker
    broker: Broker
    vhost: str
    user: User
    api: Api
    connection: pika.BlockingConnection

    def put(self, kind: str, name: str, body: Any) -> None:
        self.rabbit.api("PUT", f"{kind}/{self.vhost}/{name}", body)

    def get(self, kind: str, name: str) -> Any:
        return self.rabbit.api("GET", f"{kind}/{self.vhost}/{name}", expect=(404,))

    def declare(self, name: str, messages: int = 0, **arguments: Any) -> None:
        """Declare a queue with numbered messages. `max_length=1` is the argument `x-max-length`."""
        named = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
        self.put("queues", name, {"durable": True, "arguments": named})
        self.fill(name, messages)

    def fill(self, name: str, count: int, size: int = 8) -> None:
        with self.connection.channel() as channel:
            channel.confirm_delivery()
            for number in range(count):
                channel.basic_publish("", name, f"old {number}".ljust(size).encode())

    def bind(self, exchange: str, kind: str, queue: str, key: str = "", **arguments: Any) -> None:
        if self.get("exchanges", exchange) is None:
            self.put("exchanges", exchange, {"type": kind, "durable": True})
        self.rabbit.api(
            "POST", f"bindings/{self.vhost}/e/{exchange}/q/{queue}", {"routing_key": key, "arguments": arguments}
        )

    def set_policy(self, name: str, pattern: str, definition: dict, priority: int = 0, kind: str = "policies") -> None:
        self.put(kind, name, {"pattern": pattern, "definition": definition, "priority": priority, "apply-to": "queues"})

    def add_dead_letter_route(self, messages: int = 20) -> None:
        """Declare `orders`, which the policy `dlx` dead-letters to `dead`."""
        self.declare("dead")
        self.bind("dlx", "fanout", "dead")
        self.set_policy("dlx", "^orders$", {"dead-letter-exchange": "dlx"})
        self.declare("orders", messages)

    def count(self, name: str) -> int:
        with self.connection.channel() as channel:
            # A queue applies a new policy just after the API call, so only the second count is sure to reflect it.
            channel.queue_declare(name, passive=True)
            return channel.queue_declare(name, passive=True).method.message_count

    def read(self, name: str) -> list[str]:
        with self.connection.channel() as channel:
            return [channel.basic_get(name, auto_ack=True)[2].decode().strip() for _ in range(self.count(name))]

    def assert_rejected_message_arrives(self, source: str = "orders", target: str = "dead") -> None:
        before = self.count(target)
        self.fill(source, 1)
        with self.connection.channel() as channel:
            channel.basic_reject(channel.basic_get(source)[0].delivery_tag, requeue=False)
        wait_until(lambda: self.count(target) == before + 1, 5, "the rejected message is dead-lettered")

    def post(self, path: str, body: Any) -> Any:
        return self.api.call("POST", f"/brokers/{self.broker.pk}/{path}", body)

    def run(self, operation: str, **values: Any) -> Any:
        return self.post(f"operations/{operation}", {"vhost": self.vhost, **values})

    def call_gateway(self, method: str, path: str, body: Any = None, **token_options: bool) -> Any:
        token, _ = tokens.create_token(self.user, "tool", **token_options)
        return Client().generic(
            method,
            f"/rabbitmq/shop/api/{path}",
            "" if body is None else json.dumps(body),
            "application/json",
            headers={"Authorization": f"Bearer {token}"},
        )


@pytest.fixture
def site(broker: TestBroker, vhost: str) -> Iterator[Site]:
    user = make_user("root", Role.ADMINISTRATOR)
    connection = broker.connect(vhost)
    yield Site(broker, register_test_broker(broker, "shop"), vhost, user, make_api_client(user), connection)
    close_connection(connection)


def close_connection(connection: pika.BlockingConnection) -> None:
    # RabbitMQ has already closed it if the test deleted its vhost or user.
    with suppress(pika.exceptions.AMQPError):
        connection.close()
