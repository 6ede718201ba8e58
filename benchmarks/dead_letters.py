"""Fills queues with dead letters for benchmarks, and counts the remaining messages afterward."""

from __future__ import annotations

import secrets
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from brokers.messages.identity import compute_digest
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.amqp.wire import wait_for_io
from brokers.rabbitmq.deaths import parse_deaths
from brokers.rabbitmq.errors import BrokerError
from tests.support.brokers import TestBroker
from tests.support.looking import build_amqp_address

PERSISTENT = b"\x10\x00\x02"
WORK, DEAD = b"work", b"dead"


def connect_with_retry(broker: TestBroker, vhost: str, seconds: float = 60) -> Connection:
    """Connect to a broker, retrying while the broker or its vhost is starting."""
    end = time.monotonic() + seconds
    while True:
        try:
            return connect(build_amqp_address(broker, vhost), "benchmark")
        except BrokerError:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)


def declare_queues(connection: Connection, kind: str, **dead_arguments: int) -> None:
    """Declare `work` and its dead-letter queue `dead`, both of the given type."""
    own: Table = ((b"x-queue-type", Field("S", kind.encode())),)
    limits = tuple((name.replace("_", "-").encode(), Field("l", value)) for name, value in dead_arguments.items())
    channel = connection.channel()
    channel.declare_queue(DEAD, (*own, *limits))
    expiring: Table = (
        (b"x-dead-letter-exchange", Field("S", b"")),
        (b"x-dead-letter-routing-key", Field("S", DEAD)),
    )
    channel.declare_queue(WORK, (*own, *expiring))


def publish_confirmed(
    connection: Connection, queue: bytes, bodies: Iterable[bytes], properties: bytes = PERSISTENT
) -> int:
    """Publish messages, wait for their confirms, and return the number confirmed."""
    channel = connection.channel()
    channel.enable_confirms()
    confirmed = 0
    for body in bodies:
        channel.publish(b"", queue, properties, body)
        if channel.published - confirmed > 2000:
            wait_for_io((connection,), 1)
            confirmed = _read_confirms(channel, confirmed)
    while confirmed < channel.published:
        wait_for_io((connection,), 1)
        confirmed = _read_confirms(channel, confirmed)
    channel.close()
    return confirmed


def expire_into_dead_letter_queue(broker: TestBroker, vhost: str, bodies: list[bytes]) -> None:
    """Publish messages that expire in `work`, and wait until they are dead-lettered to `dead`."""
    expiring = b"\x11\x00\x02" + b"\x010"  # delivery mode 2, expiration "0"
    with connect_with_retry(broker, vhost) as connection:
        publish_confirmed(connection, WORK, bodies, expiring)
        channel = connection.channel()
        end = time.monotonic() + 60
        while channel.fetch_queue_counts(DEAD)[0] < len(bodies):
            if time.monotonic() > end:
                raise AssertionError(f"{channel.fetch_queue_counts(DEAD)} of {len(bodies)} letters arrived.")
            time.sleep(0.1)


def requeue_repeatedly(broker: TestBroker, vhost: str, count: int, times: int) -> None:
    """Requeue the first `count` messages of `dead` several times, as a failing consumer would."""
    for _ in range(times):
        with connect_with_retry(broker, vhost) as connection:
            ready = connection.channel().fetch_queue_counts(DEAD)[0]
            channel = connection.channel()
            channel.set_prefetch(count)
            channel.consume(DEAD)
            while len(channel.deliveries) < count:
                wait_for_io((connection,), 1)
            channel.close()
            asking = connection.channel()
            while asking.fetch_queue_counts(DEAD)[0] < ready:
                time.sleep(0.05)


@dataclass
class DrainedMessages:
    """A queue's messages, counted by body and digest. `died_again` counts the excluded messages."""

    bodies: Counter[bytes] = field(default_factory=Counter)
    digests: Counter[bytes] = field(default_factory=Counter)
    died_again: int = 0


def drain_messages(broker: TestBroker, vhost: str, queue: bytes, died_until_s: float = float("inf")) -> DrainedMessages:
    """Consume and count all messages in a queue, except those dead-lettered after `died_until_s`.

    If a broker is killed a few seconds after messages expire in a quorum queue, they expire again on restart. RabbitMQ
    causes those duplicates, not Warren.
    """
    found = DrainedMessages()
    with connect_with_retry(broker, vhost) as connection:
        channel = connection.channel()
        channel.set_prefetch(1000)
        consumer = channel.consume(queue)
        silent_since = time.monotonic()
        while time.monotonic() - silent_since < 1.0:
            wait_for_io((connection,), 0.1)
            while channel.deliveries:
                one = channel.deliveries.popleft()
                if any((death.time or 0) > died_until_s for death in parse_deaths(decode_headers(one.properties))):
                    found.died_again += 1
                else:
                    found.bodies[one.body] += 1
                    found.digests[compute_digest(one.exchange, one.routing_key, one.properties, one.body)] += 1
                channel.ack(one.tag)
                silent_since = time.monotonic()
        channel.cancel_consumer(consumer)
    return found


def generate_bodies(count: int, size: int = 200, copies: float = 0.02) -> list[bytes]:
    """Return numbered message bodies. A fraction `copies` of them duplicate the previous body."""
    found: list[bytes] = []
    while len(found) < count:
        body = f"{len(found)}-{secrets.token_hex(4)}-".encode().ljust(size, b"x")
        found.append(body)
        if secrets.randbelow(1000) < copies * 1000 and len(found) < count:
            found.append(body)
    return found


def _read_confirms(channel: Any, confirmed: int) -> int:
    while channel.confirms:
        confirmed = max(confirmed, channel.confirms.popleft().tag)
    return confirmed
