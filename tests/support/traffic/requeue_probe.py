"""Measures what requeuing does to a queue's messages. It uses pika, and none of Warren's code."""

import socket
from contextlib import suppress
from dataclasses import dataclass
from itertools import count, islice
from typing import Any

from pika.exceptions import StreamLostError

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until

METHODS = ("nack", "reject", "close", "lost connection")
# A message that survives this many requeues counts as unlimited.
MAX_REQUEUES = 25


@dataclass(frozen=True)
class Received:
    number: int
    delivery_count: int
    redelivered: bool


class RequeueProbe:
    """Declares queues in a vhost, and reads and requeues their messages.

    Every queue dead-letters into another one, so the probe sees a destroyed message instead of waiting for a timeout.
    """

    def __init__(self, broker: TestBroker, vhost: str) -> None:
        self._broker, self._vhost = broker, vhost
        self.connection = broker.connect(vhost)
        self._channel = self.connection.channel()
        self._names = (f"probe-{number}" for number in count())
        self._dead_letter_queues: dict[str, str] = {}

    def declare(self, queue_type: str = "quorum", limit: int | None = None, *, messages: int = 0, dlq: str = "") -> str:
        """Declare a queue with numbered messages, and return its name."""
        queue = next(self._names)
        dlq = dlq or self._channel.queue_declare(next(self._names), durable=True).method.queue
        self._dead_letter_queues[queue] = dlq
        arguments = {"x-queue-type": queue_type, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": dlq}
        limited = {} if limit is None else {"x-delivery-limit": limit}
        self._channel.queue_declare(queue, durable=True, arguments=arguments | limited)
        for number in range(messages):
            self._channel.basic_publish("", queue, b"%d" % number)
        wait_until(lambda: self.count_ready(queue) == messages, 30, f"{queue} is filled")
        return queue

    def count_ready(self, queue: str) -> int:
        return self._channel.queue_declare(queue, passive=True).method.message_count

    def read(self, queue: str, method: str, messages: int = 1) -> list[Received]:
        """Consume the first messages, and release them with one of the METHODS or with "dead-letter"."""
        queues = queue, self._dead_letter_queues[queue]
        before = sum(map(self.count_ready, queues))
        connection = self._broker.connect(self._vhost) if method == "lost connection" else self.connection
        channel = connection.channel()
        channel.basic_qos(prefetch_count=messages)
        deliveries = list(islice(channel.consume(queue, inactivity_timeout=scale_timeout(30)), messages))
        _release(channel, method, [frame.delivery_tag for frame, _, _ in deliveries])
        wait_until(lambda: sum(map(self.count_ready, queues)) == before, 30, f"{queue} has released its messages")
        return [
            Received(int(body), (properties.headers or {}).get("x-delivery-count", 0), frame.redelivered)
            for frame, properties, body in deliveries
        ]

    def requeue_until_destroyed(self, queue: str, method: str) -> list[tuple[int, bool]]:
        """Requeue a queue's only message repeatedly. Return each delivery's count, and whether the message survived."""
        history: list[tuple[int, bool]] = []
        while len(history) < MAX_REQUEUES and self.count_ready(queue):
            [message] = self.read(queue, method)
            history.append((message.delivery_count, bool(self.count_ready(queue))))
        return history


def _release(channel: Any, method: str, tags: list[int]) -> None:
    if method == "lost connection":
        # Pika has no public way to drop a connection without the closing handshake.
        channel.connection._impl._transport._sock.shutdown(socket.SHUT_RDWR)
        with suppress(StreamLostError):
            channel.connection.process_data_events(1)
        return
    # A subscribed consumer would receive the messages again.
    channel.cancel()
    if method == "nack":
        channel.basic_nack(tags[-1], multiple=True)
    elif method != "close":
        for tag in tags:
            channel.basic_reject(tag, requeue=method == "reject")
    channel.close()
