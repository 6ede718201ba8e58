"""A work queue and its dead-letter queue in their own vhost, as an application sees them."""

from collections import Counter
from collections.abc import Collection
from random import Random

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.soak.conservation.census import MARKER, publish_marker
from tests.soak.kills.messages import count_ready
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until

WORK = "work"
DEAD = "work.dlq"
# A body's size minus this is its number, which identifies the message in a ledger.
BASE_SIZE = 100
_DELIVERY_LIMIT = 20


def build_body(number: int) -> bytes:
    """Random bytes don't compress, so they fill disks and size limits."""
    return b"payload " + Random(number).randbytes(BASE_SIZE - 8 + number)


def identify(properties: pika.BasicProperties, body: bytes) -> int:
    number = len(body) - BASE_SIZE
    assert body == build_body(number), f"The body of message {number} has changed."
    assert (properties.message_id, properties.headers["number"]) == (_get_id(number), number)
    return number


def _get_id(number: int) -> str | None:
    return f"id-{number}" if number % 7 else None


class Queues:
    def __init__(self, broker: TestBroker, vhost: str, queue_type: str) -> None:
        self.over_limit = 0
        self._broker = broker
        self._vhost = vhost
        route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD}
        arguments = route | {"x-queue-type": "quorum", "x-delivery-limit": _DELIVERY_LIMIT}
        with broker.connect(vhost) as connection:
            channel = connection.channel()
            channel.queue_declare(DEAD, durable=True, arguments={"x-queue-type": queue_type})
            channel.queue_declare(WORK, durable=True, arguments=arguments)

    def dead_letter(self, numbers: range) -> None:
        """Fail all messages. In each hundred, two first use up their delivery limit."""
        with self._broker.connect(self._vhost) as connection:
            channel = connection.channel()
            for start in range(numbers.start, numbers.stop, 500):
                chunk = range(start, min(start + 500, numbers.stop))
                self._fail(channel, [number for number in chunk if number % 100 < 2], requeue=True)
                self._fail(channel, [number for number in chunk if number % 100 >= 2], requeue=False)

    def _fail(self, channel: BlockingChannel, numbers: list[int], *, requeue: bool) -> None:
        depth = count_ready(channel, DEAD) + len(numbers)
        for number in numbers:
            headers = {"number": number, "parity": "odd" if number % 2 else "even"}
            properties = pika.BasicProperties(delivery_mode=2, message_id=_get_id(number), headers=headers)
            channel.basic_publish("", WORK, build_body(number), properties)
        tag = channel.basic_consume(WORK, lambda _, method, *__: channel.basic_reject(method.delivery_tag, requeue))

        def has_failed() -> bool:
            channel.connection.sleep(0.2)
            return count_ready(channel, DEAD) == depth

        wait_until(has_failed, 120, "the messages are dead-lettered")
        channel.basic_cancel(tag)
        if requeue:
            self.over_limit += len(numbers)

    def is_idle(self) -> bool:
        """Return whether a classic dead-letter queue has written its messages and acks to disk."""
        queue = self._broker.api("GET", f"queues/{self._vhost}/{DEAD}")
        return queue["type"] == "quorum" or "idle_since" in queue

    def count_dead_letters(self) -> tuple[int, int]:
        """Return the numbers of ready messages and consumers."""
        with self._broker.connect(self._vhost) as connection:
            method = connection.channel().queue_declare(DEAD, passive=True).method
        return method.message_count, method.consumer_count

    def consume(self, queue: str, rejects: Collection[int] = ()) -> Counter[int]:
        """Empty a queue, and return its messages. A requeue would destroy those over the delivery limit."""
        found: Counter[int] = Counter()
        with self._broker.connect(self._vhost) as connection:
            channel = connection.channel()
            publish_marker(channel, queue)
            for method, properties, body in channel.consume(queue, inactivity_timeout=scale_timeout(60)):
                assert method, f"{queue} has stopped delivering."
                if body == MARKER:
                    channel.basic_ack(method.delivery_tag)
                    break
                number = identify(properties, body)
                found[number] += 1
                if number in rejects:
                    channel.basic_reject(method.delivery_tag, requeue=False)
                else:
                    channel.basic_ack(method.delivery_tag)
        return found
