"""Queues with dead letters on a real broker, and replays run in the test's own process."""

import json
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import pika

from brokers.jobs import services as jobs
from brokers.jobs import worker
from brokers.jobs.models import Job
from brokers.messages.ledger.spec import ReplaySpec, Spec, serialize_replay_spec
from brokers.registry import services
from brokers.registry.models import Broker
from brokers.registry.settings import BrokerInput
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until


def register_test_broker(broker: TestBroker, name: str = "") -> Broker:
    """Add a test broker to Warren."""
    given = BrokerInput(name=name or f"b-{secrets.token_hex(4)}", **broker.warren_settings)
    return services.add_broker(given)


class Shop:
    """A work queue `work`, bound to the exchange `orders` by `order.*`, and its dead-letter queue `dead`.

    If `kind` is None, the queues get the broker's default type.
    """

    def __init__(self, broker: TestBroker, vhost: str, kind: str | None = "classic", **arguments: Any) -> None:
        self.broker, self.vhost, self.kind = broker, vhost, kind
        self.connection = broker.connect(vhost)
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self.channel.exchange_declare("orders", "topic", durable=True)
        queue_type = {"x-queue-type": kind} if kind else {}
        dead = queue_type | arguments
        self.channel.queue_declare("dead", durable=True, arguments=dead)
        self.channel.queue_declare(
            "work",
            durable=True,
            arguments={
                **queue_type,
                "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "dead",
            },
        )
        self.channel.queue_bind("work", "orders", "order.*")

    def dead_letter(self, bodies: list[bytes], properties: Callable[[int], pika.BasicProperties] | None = None) -> None:
        """Publish and reject messages, so that they reach `dead` with a death history."""
        made = properties or (lambda _: pika.BasicProperties(delivery_mode=2))
        for number, body in enumerate(bodies):
            self.channel.basic_publish("orders", "order.created", body, made(number))
        for _ in bodies:
            method = self._get("work")[0]
            self.channel.basic_reject(method.delivery_tag, requeue=False)
        self.wait("dead", len(bodies))

    def wait(self, queue: str, count: int, seconds: float = 20) -> None:
        """Wait until a queue has exactly `count` ready messages."""
        wait_until(
            lambda: self.count(queue) == count,
            seconds,
            f"{queue} has {count} messages",
            lambda: f"It has {self.count(queue)}.",
        )

    def count(self, queue: str) -> int:
        """Count the messages that are ready."""
        return int(self.channel.queue_declare(queue, passive=True).method.message_count)

    def take(self, queue: str) -> list[tuple[Any, pika.BasicProperties, bytes]]:
        """Consume and return all messages in a queue."""
        return list(self._iter_messages(queue))

    def bodies(self, queue: str) -> list[bytes]:
        """Consume all messages in a queue, and return their bodies."""
        return [body for _, _, body in self.take(queue)]

    def close(self) -> None:
        self.connection.close()

    def _iter_messages(self, queue: str) -> Iterator[tuple[Any, pika.BasicProperties, bytes]]:
        while True:
            method, properties, body = self.channel.basic_get(queue, auto_ack=True)
            if method is None:
                return
            yield method, properties, body

    def _get(self, queue: str) -> tuple[Any, pika.BasicProperties, bytes]:
        end = time.monotonic() + scale_timeout(20)
        while time.monotonic() < end:
            found = self.channel.basic_get(queue)
            if found[0] is not None:
                return found
            time.sleep(0.01)
        raise AssertionError(f"{queue} is empty.")


def enqueue_replay(
    broker: Broker, vhost: str, queue: str = "dead", kind: type[Spec] = ReplaySpec, **settings: Any
) -> Job:
    spec = kind(vhost=vhost, queue=queue, token=secrets.token_hex(6), **settings)
    source = json.dumps([broker.pk, vhost, queue])
    return jobs.create_job(
        "replay", title=f"Replay of {queue}", broker=broker, source=source, params=serialize_replay_spec(spec)
    )


def run_job_inline(job: Job) -> Job:
    """Run a job in this process until it stops, and return the refreshed job."""
    lease = worker._acquire_job_lease(job.pk)
    assert lease is not None
    worker.run_job(job.pk, lease, threading.Event())
    job.refresh_from_db()
    return job


def replay(broker: Broker, vhost: str, queue: str = "dead", **settings: Any) -> Job:
    """Create a replay job and run it in this process."""
    return run_job_inline(enqueue_replay(broker, vhost, queue, **settings))


class RejectingConsumer:
    """A consumer that rejects messages with the body `bad`, and acks all others."""

    def __init__(self, broker: TestBroker, vhost: str, queue: str, bad: bytes) -> None:
        self._connection = broker.connect(vhost)
        self._over = threading.Event()

        def handle_message(channel: Any, method: Any, _: pika.BasicProperties, body: bytes) -> None:
            if body == bad:
                channel.basic_reject(method.delivery_tag, requeue=False)
            else:
                channel.basic_ack(method.delivery_tag)

        self._connection.channel().basic_consume(queue, handle_message)
        self._thread = threading.Thread(target=self._run)

    def _run(self) -> None:
        while not self._over.is_set():
            self._connection.process_data_events(0.1)
        self._connection.close()

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join(scale_timeout(10))


# Pairs of a source queue and its consumer's error.
KINDS = tuple(
    (queue, error)
    for queue in ("payments", "invoices", "shipping")
    for error in (
        "ProviderTimeout: no answer",
        "CardRefused: not valid",
        "UnsupportedCurrency: XAU",
        "KeyError: customer",
    )
)


def fill_dead_letter_queue(broker: TestBroker, vhost: str, of_each: int) -> Shop:
    """Dead-letter `of_each` messages of each of the KINDS into `dead`. The queue `audit` gets copies."""
    shop = Shop(broker, vhost)
    connection = broker.connect(vhost)
    channel = connection.channel()
    channel.basic_qos(prefetch_count=500)
    channel.queue_declare("audit", durable=True)
    channel.queue_bind("audit", "orders", "#")
    died = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    for queue in dict.fromkeys(queue for queue, _ in KINDS):
        channel.queue_declare(queue, durable=True, arguments=died)
        channel.queue_bind(queue, "orders", queue)
    for number in range(of_each):
        for queue, error in KINDS:
            name, _, message = error.partition(": ")
            headers = {"x-exception-type": name, "x-exception-message": message}
            made = pika.BasicProperties(delivery_mode=2, message_id=f"{queue}-{name}-{number}", headers=headers)
            channel.basic_publish("orders", queue, json.dumps({"order": number}).encode(), made)
    for queue, count in Counter(queue for queue, _ in KINDS).items():
        for taken, (method, _, _) in enumerate(channel.consume(queue), 1):
            if taken % 250 == 0 or taken == count * of_each:
                channel.basic_nack(method.delivery_tag, multiple=True, requeue=False)
            if taken == count * of_each:
                break
        channel.cancel()
    shop.wait("dead", len(KINDS) * of_each, 60)
    connection.close()
    return shop
