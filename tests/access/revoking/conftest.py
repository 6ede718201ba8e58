"""A vhost on a real broker, with a user whose clients are running."""

import threading
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pika
import pytest
from django.test import Client

from brokers.access.models import Plan
from dashboard.accounts.models import Role
from tests.access.edits.conftest import BrokerSandbox, any_place, place
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import Page, signed_in

__all__ = ["any_place", "place"]


class RunningClient:
    """A pika client that consumes from a queue, which it declares if `declare` has arguments."""

    def __init__(self, parameters: pika.ConnectionParameters, queue: str, **declare: bool) -> None:
        self.received: list[bytes] = []
        self.close_reason = ""
        self._stop = threading.Event()
        self._connection = pika.BlockingConnection(parameters)
        channel = self._connection.channel()
        if declare:
            channel.queue_declare(queue, durable=True, **declare)
        if queue:
            channel.basic_consume(queue, lambda *delivery: self.received.append(delivery[-1]), auto_ack=True)
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def stop(self) -> None:
        self._stop.set()
        self._thread.join(scale_timeout(10))

    def _run(self) -> None:
        try:
            while not self._stop.is_set():
                self._connection.process_data_events(0.1)
            self._connection.close()
        except pika.exceptions.ConnectionClosedByBroker as error:
            self.close_reason = error.reply_text


class Feed:
    """`user` has full permissions in `vhost`, which has the queues `feed` and `other`. `root` is an administrator."""

    def __init__(self, sandbox: BrokerSandbox) -> None:
        self.place, self.real = sandbox, sandbox.real
        self.user, self.vhost = sandbox.user("reader"), sandbox.vhost("news")
        sandbox.permit(self.user, self.vhost, ".*", ".*", ".*")
        for queue in ("feed", "other"):
            self.real.api("PUT", f"queues/{self.vhost}/{queue}", {"durable": True})
        root = make_user("root", Role.ADMINISTRATOR)
        self.browser, self.api = signed_in(root), make_api_client(root)
        self.access = f"/brokers/{sandbox.broker.pk}/access"
        self.revocation = {"operation": "clear_permissions", "user": self.user, "vhost": self.vhost}
        self.clients: list[RunningClient] = []

    def build_parameters(self, user: str = "", vhost: str = "") -> pika.ConnectionParameters:
        url, credentials = urlsplit(self.real.amqp), pika.PlainCredentials(user or self.user, "first")
        return pika.ConnectionParameters(url.hostname, url.port, vhost or self.vhost, credentials)

    def connect(self, queue: str = "feed", *, user: str = "", vhost: str = "", **declare: bool) -> RunningClient:
        self.clients.append(RunningClient(self.build_parameters(user, vhost), queue, **declare))
        return self.clients[-1]

    def wait_for_statistics(self, consumers: int) -> None:
        def count() -> int:
            return sum(bool(one["channel_details"]) for one in self.real.api("GET", f"consumers/{self.vhost}"))

        wait_until(lambda: count() == consumers, 30, "RabbitMQ lists the consumers")

    def publish(self, queue: str = "feed", count: int = 1) -> int:
        """Publish messages, and return the number of consumers that the queue has."""
        with self.real.connect(self.vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for _ in range(count):
                channel.basic_publish("", queue, b"secret")
            return int(channel.queue_declare(queue, passive=True).method.consumer_count)

    def assert_is_reading(self, client: RunningClient, queue: str = "feed") -> None:
        before = len(client.received)
        self.publish(queue)
        wait_until(lambda: len(client.received) > before, 10, "the consumer gets the message")

    def assert_gets_nothing(self, client: RunningClient, queue: str = "feed") -> None:
        before = len(client.received)
        assert self.publish(queue, 20) == 0
        wait_until(lambda: client.close_reason, 10, "the client sees its connection close")
        assert len(client.received) == before

    def open_plan(self, *edits: dict[str, Any], browser: Client | None = None) -> tuple[Plan, Page]:
        plan = self.place.plan(*edits or [self.revocation])
        return plan, Page.open(browser or self.browser, f"{self.access}/plans/{plan.pk}")

    def apply_by_api(self, plan: Plan, **body: Any) -> dict[str, Any]:
        response = self.api.call("POST", f"{self.access}/plans/{plan.pk}/apply", body)
        assert response.status_code == 200, response.content
        return response.json()

    def list_readers(self) -> dict[str, dict[str, Any]]:
        answer = self.api.get(f"{self.access}/who?vhost={self.vhost}&operation=basic.consume&queue=feed")
        return {one["name"]: one for one in answer["allowed"]}

    def list_findings(self) -> list[tuple[str, str, list[str]]]:
        items = self.api.get(f"{self.access}/findings?user={self.user}")["items"]
        return [(one["code"], one["severity"], one["names"]) for one in items]


def _run_feed(sandbox: BrokerSandbox) -> Iterator[Feed]:
    made = Feed(sandbox)
    yield made
    for client in made.clients:
        client.stop()


@pytest.fixture
def feed(place: BrokerSandbox) -> Iterator[Feed]:
    """On each supported RabbitMQ version."""
    yield from _run_feed(place)


@pytest.fixture
def any_feed(any_place: BrokerSandbox) -> Iterator[Feed]:
    """On the newest RabbitMQ version."""
    yield from _run_feed(any_place)
