"""Fills queues with dead letters for benchmarks."""

import secrets
import time
from collections.abc import Iterable
from typing import Any

from brokers.rabbitmq.amqp.address import build_address_from_url
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from tests.support.rabbitmq.brokers import TestBroker

PERSISTENT = b"\x10\x00\x02"
WORK, DEAD = b"work", b"dead"


def connect_with_retry(broker: TestBroker, vhost: str, seconds: float = 60) -> Connection:
    """Connect to a broker, retrying while the broker or its vhost is starting."""
    endpoint = Endpoint(broker.management, broker.username, broker.password)
    end = time.monotonic() + seconds
    while True:
        try:
            return connect(build_address_from_url(endpoint, broker.amqp, vhost), "benchmark")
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
    connection: Connection, key: bytes, bodies: Iterable[bytes], properties: bytes = PERSISTENT, exchange: bytes = b""
) -> int:
    """Publish messages, wait for their confirms, and return the number confirmed."""
    channel = connection.channel()
    channel.enable_confirms()
    confirmed = 0
    for body in bodies:
        channel.publish(exchange, key, properties, body)
        if channel.published - confirmed > 2000:
            wait_for_io((connection,), 1)
            confirmed = _read_confirms(channel, confirmed)
    while confirmed < channel.published:
        wait_for_io((connection,), 1)
        confirmed = _read_confirms(channel, confirmed)
    channel.close()
    return confirmed


def expire_into_dead_letter_queue(
    broker: TestBroker, vhost: str, bodies: list[bytes], *, has_ids: bool = False
) -> None:
    """Publish messages that expire in `work`, and wait until they are dead-lettered to `dead`."""
    expiring = b"\x11\x00\x02" + b"\x010"  # delivery mode 2, expiration "0"
    if has_ids:
        expiring = b"\x11\x80" + expiring[2:] + b"\x05order"
    with connect_with_retry(broker, vhost) as connection:
        channel = connection.channel()
        channel.bind_queue(WORK, b"amq.topic", b"order.*")
        publish_confirmed(connection, b"order.created", bodies, expiring, b"amq.topic")
        end = time.monotonic() + 60
        while channel.fetch_queue_counts(DEAD)[0] < len(bodies):
            if time.monotonic() > end:
                raise AssertionError(f"{channel.fetch_queue_counts(DEAD)} of {len(bodies)} messages arrived.")
            time.sleep(0.1)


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
