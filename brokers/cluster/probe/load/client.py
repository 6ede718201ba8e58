"""Runs a load test's producer or consumer in a child process, controlled over a socket pair.

The client reports when it is connected, waits for the start time and then sends its counters every second. Each message
carries its publish time on the monotonic clock, which all processes on a machine share.
"""

import multiprocessing.connection
import sys
import time

from brokers.cluster.probe.load.settings import LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters, compute_histogram_buckets
from brokers.core import clock
from brokers.rabbitmq.amqp.address import build_address_from_url
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.errors import BrokerError

_STAMP_BYTES = 8
# The maximum size of a burst, in messages and in bytes.
_BURST, _BURST_BYTES = 100, 1 << 16
# A delayed producer catches up on at most this many seconds of messages.
_CATCH_UP_S = 0.1
_WAIT_S = 0.01


class Producer:
    """Publishes as fast as the rate limit, the confirm window and the socket allow."""

    def __init__(self, channel: Channel, queue: bytes, load: LoadTestSettings) -> None:
        self._channel, self._queue, self._load = channel, queue, load
        self._properties = encode_properties(Properties(delivery_mode=2 if load.is_persistent else 1))
        self._padding = bytes(load.size - _STAMP_BYTES)
        self._burst = max(1, min(_BURST, _BURST_BYTES // load.size))
        # Publish times by delivery tag.
        self._unconfirmed: dict[int, int] = {}
        self._due_s = 0.0
        if load.window:
            channel.enable_confirms()

    def process_next_batch(self, tally: ClientCounters, elapsed_s: float) -> None:
        """Publish the next burst of messages, if the limits allow it, and count the confirms received."""
        channel, load, wait_s = self._channel, self._load, _WAIT_S
        count = 0 if channel.connection.has_pending_writes() else self._burst
        if load.window:
            count = min(count, load.window - len(self._unconfirmed))
        if load.rate and count:
            self._due_s = max(self._due_s, elapsed_s - _CATCH_UP_S)
            count = min(count, max(0, int((elapsed_s - self._due_s) * load.rate + 1)))
            self._due_s += count / load.rate
            # Waiting after each small burst keeps a high rate from using a whole core.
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
        channel.connection.process_events(wait_s)
        self._count_confirms(tally)

    def _count_confirms(self, tally: ClientCounters) -> None:
        now = time.monotonic_ns()
        while self._channel.confirms:
            confirm = self._channel.confirms.popleft()
            latencies = [now - self._unconfirmed.pop(tag) for tag in confirm.get_settled_tags(self._unconfirmed)]
            if confirm.ok:
                tally.confirms.update(compute_histogram_buckets(latencies))
            else:
                tally.nacked += len(latencies)


class Consumer:
    """Measures the latency of every delivery and acknowledges deliveries in batches."""

    def __init__(self, channel: Channel, queue: bytes, load: LoadTestSettings) -> None:
        self._channel, self._auto_ack = channel, load.auto_ack
        channel.set_prefetch(load.prefetch)
        channel.consume(queue, auto_ack=load.auto_ack)

    def process_next_batch(self, tally: ClientCounters, _elapsed_s: float) -> None:
        """Wait briefly for deliveries and count them."""
        channel = self._channel
        channel.connection.process_events(_WAIT_S)
        if channel.deliveries:
            now = time.monotonic_ns()
            stamps = [int.from_bytes(delivery.body[:_STAMP_BYTES]) for delivery in channel.deliveries]
            tally.deliveries.update(compute_histogram_buckets(now - stamp for stamp in stamps))
            if not self._auto_ack:
                channel.ack(channel.deliveries[-1].tag, multiple=True)
            channel.deliveries.clear()
        if channel.cancelled:
            tally.error = "The broker canceled a consumer because the queue was deleted or its node is down."


def _run_client(parent: multiprocessing.connection.Connection) -> None:
    role, endpoint, url, queue, load = parent.recv()
    try:
        with connect(build_address_from_url(endpoint, url, load.vhost), f"Warren: load test, {role}") as connection:
            channel = connection.channel()
            client = Producer(channel, queue, load) if role == "producer" else Consumer(channel, queue, load)
            parent.send(ClientCounters())
            began = parent.recv()
            for second in range(1, load.seconds + 1):
                tally, cpu_s = ClientCounters(), time.process_time()
                while (elapsed_s := clock.monotonic() - began) < second:
                    client.process_next_batch(tally, elapsed_s)
                    if channel.error is not None:
                        raise channel.error
                tally.cpu_s, tally.blocked = time.process_time() - cpu_s, connection.blocked
                parent.send(tally)
    except BrokerError as error:
        parent.send(ClientCounters(error=f"{error.detail} {error.remedy}"))


if __name__ == "__main__":
    try:
        _run_client(multiprocessing.connection.Connection(sys.stdin.fileno()))
    except EOFError, ConnectionError:
        # The parent process has exited, so stop the load.
        sys.exit(1)
