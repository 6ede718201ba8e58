"""The consumers that process payments in the demo shop.

They restart whenever `incident.py` simulates the deployment of another version. One version is deliberately faulty.
"""

import json
import random
import threading
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final

import pika
from pika.adapters.blocking_connection import BlockingChannel

from brokers.core import clock
from dashboard.demo.topology import SHOP
from dashboard.demo.traffic import ShopClient, iter_deliveries, recent_payments

APP: Final = "capture-worker"
QUEUE: Final = "payments.capture"
GOOD_VERSION: Final = "2.14.1"
BAD_VERSION: Final = "2.15.0"
VERSION_FILE: Final = "capture-worker-version"
_MAX_ATTEMPTS: Final = 2
WORKERS: Final = 3
# The share of incoming payments that the faulty version gets through.
_FAULTY_SHARE: Final = 0.25
_TRACE: Final = """\
org.springframework.amqp.rabbit.support.ListenerExecutionFailedException: Listener method threw exception
\tat org.springframework.amqp.rabbit.listener.adapter.MessagingMessageListenerAdapter.invokeHandler(Adapter.java:272)
\tat java.base/java.lang.Thread.run(Thread.java:1583)
Caused by: {exception}: {message}
\tat com.shop.payments.{frame}
\tat com.shop.payments.capture.CaptureListener.onMessage(CaptureListener.java:34)
\t... 12 more
"""
# The exception, its message and the frame that throws it, with each failure's weight.
_FAILURES: Final = {
    (
        "java.net.SocketTimeoutException",
        "Read timed out after 1500 ms calling POST /v2/captures/{order}",
        "gateway.AcquirerClient.capture(AcquirerClient.java:88)",
    ): 16,
    (
        "java.lang.NullPointerException",
        'Cannot invoke "Card.getExpiry()" because "card" is null',
        "capture.CaptureMapper.toRequest(CaptureMapper.java:51)",
    ): 3,
    (
        "com.shop.payments.CardDeclinedException",
        "Card declined for {email}",
        "capture.CaptureService.capture(CaptureService.java:73)",
    ): 1,
}


def read_deployed_version(folder: Path) -> str:
    try:
        return (folder / VERSION_FILE).read_text() or GOOD_VERSION
    except FileNotFoundError:
        return GOOD_VERSION


def deploy_version(folder: Path, version: str) -> None:
    """Simulate a deployment by writing `version` to a file, which makes the demo's payment consumers restart."""
    draft = folder / f"{VERSION_FILE}.new"
    draft.write_text(version)
    draft.replace(folder / VERSION_FILE)


def build_payment_consumers(folder: Path) -> list[ShopClient]:
    def get_client_properties() -> dict[str, str]:
        return {"app": APP, "app_version": read_deployed_version(folder)}

    return [
        ShopClient(f"{APP}-{number}", APP, SHOP, partial(_consume_payments, folder), get_client_properties)
        for number in range(1, WORKERS + 1)
    ]


def compute_faulty_delay(published: Sequence[float]) -> float:
    """Return the seconds that the faulty version spends on a payment, given the latest publish times.

    A fixed delay would build no backlog on a slow machine, or during the simulated night.
    """
    interval = (published[-1] - published[0]) / (len(published) - 1) if len(published) > 1 else 1.0
    return min(30.0, interval * WORKERS / _FAULTY_SHARE)


def _consume_payments(
    folder: Path, connection: pika.BlockingConnection, chance: random.Random, over: threading.Event
) -> None:
    """Consume payment messages until a different version of this consumer is deployed.

    A payment that times out is retried after 5 s, and again after 30 s.
    """
    version, channel = read_deployed_version(folder), connection.channel()
    # A larger prefetch would hide the start of a slowly growing backlog.
    channel.basic_qos(prefetch_count=2 if version == BAD_VERSION else 10)
    for tag, properties, body in iter_deliveries(channel, QUEUE, over):
        if read_deployed_version(folder) != version:
            return
        delay = compute_faulty_delay(recent_payments.copy()) if version == BAD_VERSION else 0.15
        connection.sleep(chance.uniform(0.5, 1.5) * delay)
        attempt = int((properties.headers or {}).get("attempt", 0))
        if version == BAD_VERSION and chance.random() < 0.6:
            _republish_failed_message(channel, chance, body)
        elif chance.random() < 0.12:
            if attempt >= _MAX_ATTEMPTS:
                channel.basic_reject(tag, requeue=False)
                continue
            properties.headers = {"attempt": attempt + 1, "failure": "timeout"}
            channel.basic_publish("payments.retry", ("5s", "30s")[attempt], body, properties)
        channel.basic_ack(tag)


def _republish_failed_message(channel: BlockingChannel, chance: random.Random, body: bytes) -> None:
    """Publish a failed message to the dead-letter exchange, imitating Spring AMQP's RepublishMessageRecoverer."""
    [(exception, text, snapshot)] = chance.choices(list(_FAILURES), list(_FAILURES.values()))
    try:
        order = json.loads(body)
        message, region = text.format_map(order), order["region"]
    except ValueError, KeyError, TypeError:
        # Visitors can publish anything to the queue.
        exception, message, region = "com.fasterxml.jackson.core.JsonParseException", "Unexpected input", "eu"
    headers = {
        "x-exception-message": message,
        "x-exception-stacktrace": _TRACE.format(exception=exception, message=message, frame=snapshot),
        "x-original-exchange": "payments",
        "x-original-routingKey": f"capture.{region}.card",
    }
    properties = pika.BasicProperties(
        delivery_mode=2, content_type="application/json", headers=headers, timestamp=int(clock.now_s())
    )
    channel.basic_publish("dead-letters", "capture", body, properties)
