"""The process of one producer or consumer. `processes.py` starts it, and talks to it over a socket pair.

It sends an empty tally once it is connected, gets the moment to begin, and then sends a tally each second. Each message
carries the time of its publish by the monotonic clock, which all processes of a machine share.
"""

from __future__ import annotations

import multiprocessing.connection
import sys
import time

from brokers.probe.load.settings import Load
from brokers.probe.load.tally import Tally, buckets
from brokers.rabbitmq.amqp.address import address_at
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.properties import Properties, encode
from brokers.rabbitmq.errors import BrokerError

_STAMP_BYTES = 8
# A producer writes so much at once.
_BURST, _BURST_BYTES = 100, 1 << 16
# A producer that was held up catches up on this much of its rate, and no more.
_CATCH_UP_S = 0.1
_WAIT_S = 0.01


class Producer:
    """Publishes as far as rate, confirm window and socket allow."""

    def __init__(self, channel: Channel, queue: bytes, load: Load) -> None:
        self._channel, self._queue, self._load = channel, queue, load
        self._properties = encode(Properties(delivery_mode=2 if load.is_persistent else 1))
        self._padding = bytes(load.size - _STAMP_BYTES)
        self._burst = max(1, min(_BURST, _BURST_BYTES // load.size))
        # When each was published, by its tag.
        self._unconfirmed: dict[int, int] = {}
        self._due_s = 0.0
        if load.window:
            channel.confirm()

    def turn(self, tally: Tally, elapsed_s: float) -> None:
        """Publish a burst or wait a moment, and count confirms."""
        channel, load, wait_s = self._channel, self._load, _WAIT_S
        count = 0 if channel.connection.pending() else self._burst
        if load.window:
            count = min(count, load.window - len(self._unconfirmed))
        if load.rate and count:
            self._due_s = max(self._due_s, elapsed_s - _CATCH_UP_S)
            count = min(count, max(0, int((elapsed_s - self._due_s) * load.rate + 1)))
            self._due_s += count / load.rate
            # Waiting after each small burst keeps a high rate from taking a whole core.
            wait_s = min(_WAIT_S, self._due_s - elapsed_s)
        elif count:
            wait_s = 0.0
        for _ in range(count):
            now = time.monotonic_ns()
            body = now.to_bytes(_STAMP_BYTES) + self._padding
            tag = channel.publish(b"", self._queue, self._properties, body, mandatory=False)
            if load.window:
                self._unconfirmed[tag] = now
        tally.sent += count
        channel.connection.pump(wait_s)
        self._count_confirms(tally)

    def _count_confirms(self, tally: Tally) -> None:
        now = time.monotonic_ns()
        while self._channel.confirms:
            confirm = self._channel.confirms.popleft()
            latencies = [now - self._unconfirmed.pop(tag) for tag in confirm.covers(self._unconfirmed)]
            if confirm.ok:
                tally.confirms.update(buckets(latencies))
            else:
                tally.nacked += len(latencies)


class Consumer:
    """Times every delivery, and acknowledges those that came together at once."""

    def __init__(self, channel: Channel, queue: bytes, load: Load) -> None:
        self._channel, self._auto_ack = channel, load.auto_ack
        channel.prefetch(load.prefetch)
        channel.consume(queue, auto_ack=load.auto_ack)

    def turn(self, tally: Tally, _elapsed_s: float) -> None:
        """Wait a moment for deliveries, and count them."""
        channel = self._channel
        channel.connection.pump(_WAIT_S)
        if channel.deliveries:
            now = time.monotonic_ns()
            stamps = [int.from_bytes(delivery.body[:_STAMP_BYTES]) for delivery in channel.deliveries]
            tally.deliveries.update(buckets(now - stamp for stamp in stamps))
            if not self._auto_ack:
                channel.ack(channel.deliveries[-1].tag, multiple=True)
            channel.deliveries.clear()
        if channel.cancelled:
            tally.error = "The broker canceled a consumer because the queue was deleted or its node is down."


def _serve(parent: multiprocessing.connection.Connection) -> None:
    role, endpoint, url, queue, load = parent.recv()
    try:
        with connect(address_at(endpoint, url, load.vhost), f"Warren: load test, {role}") as connection:
            channel = connection.channel()
            client = Producer(channel, queue, load) if role == "producer" else Consumer(channel, queue, load)
            parent.send(Tally())
            began = parent.recv()
            for second in range(1, load.seconds + 1):
                tally, cpu_s = Tally(), time.process_time()
                while (elapsed_s := time.monotonic() - began) < second:
                    client.turn(tally, elapsed_s)
                    if channel.error is not None:
                        raise channel.error
                tally.cpu_s, tally.blocked = time.process_time() - cpu_s, connection.blocked
                parent.send(tally)
    except BrokerError as error:
        parent.send(Tally(error=f"{error.sentence} {error.remedy}"))


if __name__ == "__main__":
    try:
        _serve(multiprocessing.connection.Connection(sys.stdin.fileno()))
    except (EOFError, ConnectionError):
        # The parent is gone, so the load ends too.
        sys.exit(1)
