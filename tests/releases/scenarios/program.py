"""What a user's program has: Warren's URL, a token, the `warren` command and a vhost on the broker."""

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pika
import requests

from tests.support.installs.checkouts import get_python
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer

Steps = Iterator[tuple[str, Any]]
ENVIRONMENT = {"WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}
TIMEOUT_S = 120


@dataclass(frozen=True)
class Program:
    """Warren knows the broker as `shop`, with the ID 1."""

    server: DashboardServer
    broker: TestBroker
    token: str
    vhost: str = ""

    def request(self, method: str, path: str, body: Any = None) -> dict[str, Any]:
        """Return the status, media type and body of an API response."""
        headers = {"Authorization": f"Bearer {self.token}"}
        url = f"{self.server.url}/api/v1{path}"
        response = requests.request(method, url, json=body, headers=headers, timeout=scale_timeout(TIMEOUT_S))
        if not response.content:
            return {"status": response.status_code}
        media_type = response.headers["Content-Type"].partition(";")[0]
        return {"status": response.status_code, "type": media_type, "body": _parse_output(response.text)}

    def require(self, method: str, path: str, body: Any = None) -> dict[str, Any]:
        """Send a request that later steps depend on."""
        result = self.request(method, path, body)
        assert result["status"] < 300, f"{method} {path}: {result}"
        return result

    def poll(self, path: str, is_ready: Callable[[Any], object]) -> dict[str, Any]:
        """Return the first successful response whose body is ready."""
        end = time.monotonic() + scale_timeout(TIMEOUT_S)
        while (result := self.request("GET", path))["status"] != 200 or not is_ready(result["body"]):
            assert result["status"] != 500, f"GET {path}: {result}"
            assert time.monotonic() < end, f"GET {path} still returns {result}"
            time.sleep(0.5)
        return result

    def run(self, *arguments: str, stdin: str = "", remote: bool = False) -> dict[str, Any]:
        """Return a command's exit status and output. With `remote`, the command uses the API."""
        remote_settings = {"WARREN_URL": self.server.url, "WARREN_TOKEN": self.token} if remote else {}
        done = subprocess.run(
            [get_python(self.server.root), "manage.py", *arguments],
            cwd=self.server.root,
            env=self.server.environment | remote_settings,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=scale_timeout(TIMEOUT_S),
            check=False,
        )
        # A crash also exits with 1.
        assert "Traceback" not in done.stderr, done.stderr
        return {"exit": done.returncode, "output": _parse_output(done.stdout)}

    @contextmanager
    def open_channel(self) -> Iterator[Any]:
        with self.broker.connect(self.vhost) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            yield channel

    def publish(self, count: int) -> None:
        with self.open_channel() as channel:
            for number in range(count):
                properties = pika.BasicProperties(delivery_mode=2, message_id=f"order-{number}", headers={"shop": "eu"})
                channel.basic_publish("orders", "created", json.dumps({"order": number}).encode(), properties)

    def dead_letter(self, count: int) -> None:
        """Publish messages and reject them, and wait until Warren knows the dead-letter queue."""
        self.publish(count)
        with self.open_channel() as channel:
            for _ in range(count):
                channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=False)
            wait_until(
                lambda: channel.queue_declare("orders.dlq", passive=True).method.message_count == count,
                TIMEOUT_S,
                "dead-lettering",
            )
        self.wait_for_backlog("orders.dlq", count)

    def wait_for_backlog(self, queue: str, count: int) -> dict[str, Any]:
        # A queue's settings and its metrics come from different polls.
        path = f"/brokers/1/queues/{self.vhost}/{queue}"
        return self.poll(path, lambda body: body["type"] and body["figures"]["ready"] == count)

    def consume(self, queue: str) -> list[dict[str, Any]]:
        """Empty a queue, and return what a consumer gets."""
        with self.open_channel() as channel:
            deliveries = iter(lambda: channel.basic_get(queue, auto_ack=True), (None, None, None))
            return [
                {
                    "exchange": method.exchange,
                    "routing_key": method.routing_key,
                    "message_id": properties.message_id,
                    "header_names": dict.fromkeys(sorted(properties.headers or ()), True),
                    "body": body.decode(),
                }
                for method, properties, body in deliveries
            ]


def connect_program(server: DashboardServer, broker: TestBroker) -> Program:
    """Create a token, and add the broker to an empty Warren."""
    program = Program(server, broker, server.token(seconds=TIMEOUT_S))
    settings = {"management_url": broker.management, "username": broker.username, "password": broker.password}
    program.require(
        "POST", "/brokers", {"name": "shop", "cadence_s": 2, "prometheus_urls": [broker.prometheus], **settings}
    )
    return program


@contextmanager
def create_vhost(broker: TestBroker) -> Iterator[str]:
    """Create a vhost in which the queue `orders` dead-letters to `orders.dlq`."""
    vhost = broker.make_vhost("scenario")
    try:
        with broker.connect(vhost) as connection:
            channel = connection.channel()
            channel.exchange_declare("orders", "topic", durable=True)
            channel.queue_declare("orders.dlq", durable=True)
            arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders.dlq"}
            channel.queue_declare("orders", durable=True, arguments=arguments)
            channel.queue_bind("orders", "orders", "created")
        yield vhost
    finally:
        broker.delete_vhost(vhost)


def _parse_output(text: str) -> Any:
    """Parse JSON or JSON Lines. Other output is for people."""
    if not text.startswith(("{", "[")):
        return {"text": text} if text else None
    try:
        return json.loads(text)
    except json.JSONDecodeError:
        return [json.loads(line) for line in text.splitlines()]
