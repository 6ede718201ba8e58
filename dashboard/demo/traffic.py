"""The demo shop's publishers and consumers. Each has its own connection."""

import json
import math
import random
import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel

from brokers.core import clock
from dashboard.demo import refunds

# The length of a simulated day. It is short, so that charts rise and fall within an hour.
DAY_S = 1200
# For this part of each interval, a supplier's file arrives faster than it is consumed.
_IMPORT_EVERY_S, _IMPORT_FOR_S = 150, 45
_REGIONS = ("eu", "eu", "eu", "us", "us", "apac")
# When the latest payments were published, in monotonic seconds.
recent_payments: deque[float] = deque(maxlen=20)


def compute_message_rate_multiplier(now_s: float) -> float:
    """Return a multiplier for message rates that simulates daily highs and lows. It ranges from about 0.4 to 1.6."""
    day = now_s % DAY_S / DAY_S * 2 * math.pi
    return 1.0 - 0.45 * math.cos(day) + 0.15 * math.sin(2 * day)


def is_supplier_import_running(now_s: float) -> bool:
    return now_s % _IMPORT_EVERY_S < _IMPORT_FOR_S


@dataclass(frozen=True, slots=True)
class ShopClient:
    """A publisher or consumer in the demo shop. `play` is the function that it runs."""

    name: str
    user: str
    vhost: str
    play: Callable[[pika.BlockingConnection, random.Random, threading.Event], None]
    # Client properties for each new connection.
    properties: Callable[[], dict[str, str]] = dict


def publish_orders(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
    """Publish orders and payments with confirms. Some orders are canceled and refunded."""
    channel = connection.channel()
    channel.confirm_delivery()
    for number in iter_sequence_numbers_at_rate(
        connection, over, lambda: 7 * compute_message_rate_multiplier(clock.now_s())
    ):
        region = chance.choice(_REGIONS)
        total, email = chance.randint(5, 900), f"customer{chance.randint(1, 9999)}@example.com"
        order = json.dumps({"order": number, "region": region, "total": total, "email": email}).encode()
        _publish(channel, "orders", f"order.{region}.created", order)
        if chance.random() < 0.9:
            _publish(channel, "payments", f"capture.{region}.card", order)
            recent_payments.append(clock.monotonic())
            _publish(channel, "orders", f"order.{region}.paid", order)
            _publish(channel, "payments", f"webhook.{region}", order)
        else:
            _publish(channel, "orders", f"order.{region}.cancelled", order)
            refund = pika.BasicProperties(delivery_mode=2, content_type=refunds.CONTENT_TYPE, type=refunds.TYPE)
            channel.basic_publish(
                "payments", f"refund.{region}", refunds.encode_refund(number, total * 100, region, email), refund
            )


def publish_clickstream(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
    """Publish page views and bursts of supplier imports, without confirms."""
    channel = connection.channel()
    for number in iter_sequence_numbers_at_rate(
        connection,
        over,
        lambda: (
            16.0 if is_supplier_import_running(clock.now_s()) else 2 * compute_message_rate_multiplier(clock.now_s())
        ),
    ):
        key = f"import.row.{chance.randint(1, 9)}" if is_supplier_import_running(clock.now_s()) else "order.eu.viewed"
        _publish(channel, "orders", key, b'{"row": %d}' % number)


def publish_tenant_events(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
    channel = connection.channel()
    channel.confirm_delivery()
    for number in iter_sequence_numbers_at_rate(
        connection, over, lambda: 2 * compute_message_rate_multiplier(clock.now_s() + 200)
    ):
        key = chance.choice(("user.signed-up", "user.changed", "user.changed", "item.viewed", "export.wanted"))
        _publish(channel, "events", key, b'{"event": %d}' % number)


def build_consumer(
    queue: str, *, seconds: float = 0.0, prefetch: int = 20, rejects: float = 0.0, stream: bool = False
) -> Callable[[pika.BlockingConnection, random.Random, threading.Event], None]:
    """Return a consumer that spends about `seconds` on each message, and rejects the fraction `rejects`."""

    def consume_queue(connection: pika.BlockingConnection, chance: random.Random, over: threading.Event) -> None:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=prefetch)
        arguments = {"x-stream-offset": "next"} if stream else None
        for tag, _properties, _body in iter_deliveries(channel, queue, over, arguments):
            if seconds:
                connection.sleep(seconds * chance.uniform(0.5, 1.5))
            if chance.random() < rejects:
                channel.basic_reject(tag, requeue=False)
            else:
                channel.basic_ack(tag)

    return consume_queue


def _publish(channel: BlockingChannel, exchange: str, key: str, body: bytes) -> None:
    channel.basic_publish(exchange, key, body, pika.BasicProperties(delivery_mode=2, content_type="application/json"))


def iter_sequence_numbers_at_rate(
    connection: pika.BlockingConnection, over: threading.Event, rate: Callable[[], float]
) -> Iterator[int]:
    """Yield 1, 2, 3 and so on, `rate()` times per second. The connection processes AMQP events during the pauses."""
    number, due = 0, clock.monotonic()
    while not over.is_set():
        now = clock.monotonic()
        # Don't catch up on messages that were missed while the broker was slow.
        due = max(due + 1.0 / max(0.1, rate()), now - 0.5)
        connection.sleep(max(0.0, due - now))
        number += 1
        yield number


def iter_deliveries(
    channel: BlockingChannel, queue: str, over: threading.Event, arguments: dict[str, Any] | None = None
) -> Iterator[tuple[int, pika.BasicProperties, bytes]]:
    """Consume a queue and yield each message's delivery tag, properties and body. Stop when `over` is set."""
    for method, properties, body in channel.consume(queue, inactivity_timeout=1, arguments=arguments):
        if over.is_set():
            return
        if method and method.delivery_tag and properties and body is not None:
            yield method.delivery_tag, properties, body
