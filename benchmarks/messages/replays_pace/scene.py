"""A vhost with a full dead-letter queue, and a fast consumer on the queue that the messages came from."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import Final

from brokers.rabbitmq.amqp.address import build_address_from_url
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.endpoint import Endpoint
from tests.support.rabbitmq.brokers import TestBroker

VHOST: Final = "pace"
PREFETCH: Final = 100
_ITEMS: Final = [
    {"sku": f"SKU-{number:06}", "quantity": number, "price": 1.5 * number, "title": f"catalog item number {number}"}
    for number in range(10)
]
_ID_LENGTH: Final = len('{"id": "00000000"')
# Persistent, with the expiration "0" and a message ID of eight characters.
_EXPIRING: Final = b"\x11\x80\x02\x010\x08%08d"
_POLICY: Final = f"policies/{VHOST}/dead-letters"


@dataclass
class Consumer:
    """Acks the first `fails_after` deliveries, and rejects the others."""

    connection: Connection
    channel: Channel
    fails_after: float
    deliveries: int = 0
    seen: set[bytes] = field(default_factory=set)
    first_at: float | None = None

    def consume_until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            wait_for_io((self.connection,), 0.05)
            last_good = None
            while self.channel.deliveries:
                message = self.channel.deliveries.popleft()
                self.first_at = self.first_at or time.monotonic()
                self.seen.add(message.body[:_ID_LENGTH])
                self.deliveries += 1
                if self.deliveries > self.fails_after:
                    self.channel.reject(message.tag, requeue=False)
                else:
                    last_good = message
            if last_good:
                self.channel.ack(last_good.tag, multiple=True)
        wait_for_io((self.connection,), 0)

    def rest(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.consume_until(lambda: time.monotonic() > end)


@contextmanager
def set_scene(
    broker: TestBroker, kind: str, protocol: str, count: int, fails_after: float, *, drops_rejections: bool
) -> Iterator[Consumer]:
    """Let `count` messages of 1 kB expire from `work` into `dead`, then start the consumer of `work`."""
    broker.add_vhost(VHOST)
    endpoint = Endpoint(broker.management, broker.username, broker.password)
    with connect(build_address_from_url(endpoint, broker.amqp, VHOST), "consumer") as connection:
        channel = connection.channel()
        route = {"dead-letter-exchange": "", "dead-letter-routing-key": "dead"}
        broker.api("PUT", _POLICY, {"pattern": "^work$", "definition": route})
        for queue in (b"work", b"dead"):
            channel.declare_queue(queue, ((b"x-queue-type", Field("S", kind.encode())),))
        channel.bind_queue(b"work", b"amq.topic", b"order.*")
        if protocol == "1.0":
            _publish_over_amqp10(broker, count)
        else:
            _publish(channel, count)
        end = time.monotonic() + 300
        while channel.fetch_queue_counts(b"dead")[0] < count:
            assert time.monotonic() < end, "Not all messages were dead-lettered."
            time.sleep(0.1)
        if drops_rejections:
            broker.api("DELETE", _POLICY)
        channel.set_prefetch(PREFETCH)
        channel.consume(b"work")
        yield Consumer(connection, channel, fails_after)
    broker.delete_vhost(VHOST)


def _build_body(number: int) -> str:
    return json.dumps({"id": f"{number:08}", "email": f"user{number}@example.com", "items": _ITEMS})


def _publish(channel: Channel, count: int) -> None:
    for number in range(count):
        channel.publish(b"amq.topic", b"order.created", _EXPIRING % number, _build_body(number).encode())
        if number % 500 == 0:
            channel.fetch_queue_counts(b"work")


def _publish_over_amqp10(broker: TestBroker, count: int) -> None:
    from tests.support.messages.amqp10 import NULL, Amqp10App, build_message, text

    policy = broker.api("GET", _POLICY)
    broker.api("PUT", _POLICY, policy | {"definition": policy["definition"] | {"message-ttl": 0}})
    with closing(Amqp10App(broker, VHOST)) as app:
        fields = ([text(f"{number:08}"), NULL, NULL, text("OrderCreated")] for number in range(count))
        messages = (build_message(_build_body(number), properties=one) for number, one in enumerate(fields))
        app.publish(messages, "amq.topic")
    time.sleep(5)  # the last messages expire
    broker.api("PUT", _POLICY, policy)
