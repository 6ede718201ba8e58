"""Queues full of dead letters for the benchmarks, and what is left of them afterwards."""

from __future__ import annotations

import secrets
import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from brokers.messages.identity import digest
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.amqp.wire import wait
from brokers.rabbitmq.deaths import deaths
from brokers.rabbitmq.errors import BrokerError
from tests.support.brokers import TestBroker
from tests.support.looking import address_of

PERSISTENT = b"\x10\x00\x02"
WORK, DEAD = b"work", b"dead"


def patient(broker: TestBroker, vhost: str, seconds: float = 60) -> Connection:
    """Connect to a broker that may be starting, whose vhost may not be open yet."""
    end = time.monotonic() + seconds
    while True:
        try:
            return connect(address_of(broker, vhost), "benchmark")
        except BrokerError:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)


def declare(connection: Connection, kind: str, **dead_arguments: int) -> None:
    """Declare `work` and its dead-letter queue `dead`, of one kind."""
    own: Table = ((b"x-queue-type", Field("S", kind.encode())),)
    limits = tuple((name.replace("_", "-").encode(), Field("l", value)) for name, value in dead_arguments.items())
    channel = connection.channel()
    channel.declare(DEAD, (*own, *limits))
    expiring: Table = (
        (b"x-dead-letter-exchange", Field("S", b"")),
        (b"x-dead-letter-routing-key", Field("S", DEAD)),
    )
    channel.declare(WORK, (*own, *expiring))


def publish(connection: Connection, queue: bytes, bodies: Iterable[bytes], properties: bytes = PERSISTENT) -> int:
    """Publish with confirms; return how many."""
    channel = connection.channel()
    channel.confirm()
    confirmed = 0
    for body in bodies:
        channel.publish(b"", queue, properties, body)
        if channel.published - confirmed > 2000:
            wait((connection,), 1)
            confirmed = _heard(channel, confirmed)
    while confirmed < channel.published:
        wait((connection,), 1)
        confirmed = _heard(channel, confirmed)
    channel.close()
    return confirmed


def die(broker: TestBroker, vhost: str, bodies: list[bytes]) -> None:
    """Let messages expire in `work`, so that they come to `dead` as letters of `work`."""
    expiring = b"\x11\x00\x02" + b"\x010"  # delivery mode 2, expiration "0"
    with patient(broker, vhost) as connection:
        publish(connection, WORK, bodies, expiring)
        channel = connection.channel()
        end = time.monotonic() + 60
        while channel.count(DEAD)[0] < len(bodies):
            if time.monotonic() > end:
                raise AssertionError(f"{channel.count(DEAD)} of {len(bodies)} letters arrived.")
            time.sleep(0.1)


def come_back(broker: TestBroker, vhost: str, count: int, times: int) -> None:
    """Return the first letters of `dead` so often, as consumers do that fail."""
    for _ in range(times):
        with patient(broker, vhost) as connection:
            ready = connection.channel().count(DEAD)[0]
            channel = connection.channel()
            channel.prefetch(count)
            channel.consume(DEAD)
            while len(channel.deliveries) < count:
                wait((connection,), 1)
            channel.close()
            asking = connection.channel()
            while asking.count(DEAD)[0] < ready:
                time.sleep(0.05)


@dataclass
class Rest:
    """What lay in a queue: bodies and digests, counted. `died_again` counts the letters that are left out of both."""

    bodies: Counter[bytes] = field(default_factory=Counter)
    digests: Counter[bytes] = field(default_factory=Counter)
    died_again: int = 0


def rest(broker: TestBroker, vhost: str, queue: bytes, died_until_s: float = float("inf")) -> Rest:
    """Take all messages of a queue.

    `died_until_s`: when the last letter died. A quorum queue whose broker is killed a few seconds after its messages
    expired lets them expire once more when it starts again. Such letters died later, and are RabbitMQ's, not Warren's.
    """
    found = Rest()
    with patient(broker, vhost) as connection:
        channel = connection.channel()
        channel.prefetch(1000)
        consumer = channel.consume(queue)
        silent_since = time.monotonic()
        while time.monotonic() - silent_since < 1.0:
            wait((connection,), 0.1)
            while channel.deliveries:
                one = channel.deliveries.popleft()
                if any((death.time or 0) > died_until_s for death in deaths(headers_of(one.properties))):
                    found.died_again += 1
                else:
                    found.bodies[one.body] += 1
                    found.digests[digest(one.exchange, one.routing_key, one.properties, one.body)] += 1
                channel.ack(one.tag)
                silent_since = time.monotonic()
        channel.cancel(consumer)
    return found


def made(count: int, size: int = 200, copies: float = 0.02) -> list[bytes]:
    """Return bodies, each with its number; some are exact copies of the one before."""
    found: list[bytes] = []
    while len(found) < count:
        body = f"{len(found)}-{secrets.token_hex(4)}-".encode().ljust(size, b"x")
        found.append(body)
        if secrets.randbelow(1000) < copies * 1000 and len(found) < count:
            found.append(body)
    return found


def _heard(channel: Any, confirmed: int) -> int:
    while channel.confirms:
        confirmed = max(confirmed, channel.confirms.popleft().tag)
    return confirmed
