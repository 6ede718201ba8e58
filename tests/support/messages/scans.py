"""Runs scans, and builds failed messages as client libraries publish them."""

import json
import time
from collections.abc import Container, Iterable, Iterator

import pika

from brokers.core import clock
from brokers.core.due_queries import has_rows
from brokers.jobs.models import LIVE, Job
from brokers.messages.identity import hash_message
from brokers.messages.index import store
from brokers.messages.index.draft import Draft, DraftBuilder, Read, apply_draft
from brokers.messages.index.due_check import CHANGED_SCANS
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.index.store import SCAN
from brokers.messages.index.upkeep import index_changed_scans
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.models import Scan, ScanChunk
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from tests.support.messages.dead_letters import Shop, run_job_inline

JAVA_TRACE = """\
org.springframework.amqp.rabbit.support.ListenerExecutionFailedException: Listener method threw exception
\tat org.springframework.amqp.rabbit.listener.adapter.MessagingMessageListenerAdapter.invokeHandler(Adapter.java:272)
\tat java.base/java.lang.Thread.run(Thread.java:1583)
Caused by: {exception}: {message}
\tat java.base/sun.nio.ch.NioSocketImpl.timedRead(NioSocketImpl.java:278)
\tat java.base/java.net.Socket$SocketInputStream.read(Socket.java:1099)
\tat okhttp3.internal.connection.RealCall.execute(RealCall.kt:154)
\tat com.shop.payments.gateway.AcquirerClient.post(AcquirerClient.java:142)
\tat com.shop.payments.gateway.AcquirerClient.capture(AcquirerClient.java:88)
\tat com.shop.payments.capture.CaptureListener.onMessage(CaptureListener.java:34)
\tat org.springframework.messaging.handler.invocation.InvocableHandlerMethod.invoke(InvocableHandlerMethod.java:119)
\t... 12 more
"""
# Each kind's exception, its message, and its count in 20,000 messages.
KINDS = (
    ("java.net.SocketTimeoutException", "Read timed out after 2000 ms calling POST /v2/captures/{}", 9000),
    ("java.lang.NullPointerException", 'Cannot invoke "Customer.getId()" because "customer" is null', 4000),
    ("com.shop.CardDeclinedException", "Card declined for order ORD-{}", 2500),
    ("org.postgresql.util.PSQLException", "ERROR: deadlock detected in process {}", 2000),
    ("com.shop.UnsupportedCurrencyException", "Currency 'XAU' is not supported", 1497),
    ("jakarta.mail.SendFailedException", "550 mailbox user{}@example.com unavailable", 700),
    ("com.fasterxml.jackson.core.JsonParseException", "Unexpected character at column {}", 300),
    ("java.lang.IllegalStateException", "Order ORD-{} was already captured", 3),
)


def run_scan_jobs() -> list[Job]:
    """Run the scan jobs that are queued."""
    return [run_job_inline(job) for job in Job.objects.filter(kind=SCAN, state__in=LIVE)]


def update_indexes() -> None:
    """Run the periodic task that updates the scans until it is no longer due."""
    for _ in range(20):
        index_changed_scans()
        if not has_rows(CHANGED_SCANS, 0):
            return
    raise AssertionError("A scan can't be indexed. See the log.")


def run_replay_job() -> Job:
    """Run the replay that a page has just started."""
    return run_job_inline(Job.objects.get(kind="replay", state__in=LIVE))


def scan_queue(broker: Broker, vhost: str, queue: str = "dead", limit: int = store.MAX_MESSAGES) -> Scan:
    """Scan a queue, and return the result."""
    job = run_job_inline(start_scan(broker, vhost, queue, limit, "maya"))
    scan = store.find_latest_scan(broker.pk, vhost, queue)
    assert job.state == "done", job.detail
    assert scan is not None
    return scan


def store_peek(scan: Scan, *messages: RawMessage) -> None:
    """Update a scan as if a peek had read these messages."""
    builder = DraftBuilder(scan)
    for message in messages:
        builder.add(message, hash_message(message), None)
    builder.save(Read(clock.now_ms(), scan.by_whom, builder.count, builder.count))
    apply_draft(scan, store.read_chunk(scan, ScanChunk.Kind.DRAFT, Draft), lambda *_: None)


def read_messages(scan: Scan, positions: Container[int]) -> list[store.StoredMessage]:
    return [message for message in iter_scanned_messages(scan) if message.position in positions]


def publish_failures(shop: Shop, failures: Iterable[tuple[str, object]], queue: str = "dead") -> None:
    """Publish (error, body) pairs, as a consumer that republishes its failures does."""
    for error, body in failures:
        headers = {"x-exception-message": error, "x-original-exchange": "orders", "x-original-routingKey": "order.eu"}
        properties = pika.BasicProperties("application/json", headers=headers, timestamp=int(time.time()))
        shop.channel.basic_publish("", queue, json.dumps(body).encode(), properties)


def generate_spring_failures(total: int) -> Iterator[tuple[bytes, pika.BasicProperties]]:
    """Yield the 8 KINDS from the last 40 minutes, as Spring's RepublishMessageRecoverer publishes them.

    Each kind follows the one before it, so most kinds are far from the head of the queue.
    """
    number, now = 0, int(time.time())
    for kind, (exception, text, share) in enumerate(KINDS):
        count = max(1, share * total // 20_000)
        for step in range(count):
            number += 1
            message, region = text.format(number), ("eu", "eu", "us", "eu", "uk")[number % 5]
            body = {
                "order_id": f"ORD-{number}",
                "amount": number % 500 + 0.9,
                "currency": "XAU" if "XAU" in text else "EUR",
                "acquirer": "northpay" if (number % 50 if kind == 0 else number % 3 == 0) else "cardline",
                "customer": {"id": number, "email": f"user{number}@example.com"},
            }
            headers = {
                "x-exception-message": message,
                "x-exception-stacktrace": JAVA_TRACE.format(exception=exception, message=message),
                "x-original-exchange": "orders",
                "x-original-routingKey": f"order.{region}",
                "x-app-version": "2.15.0" if kind == 0 else "2.14.1",
            }
            sent = now - 2400 + int(1800 * (step / count) ** 0.8)
            properties = pika.BasicProperties(
                "application/json", headers=headers, timestamp=sent, message_id=str(number)
            )
            yield json.dumps(body).encode(), properties


def fill_with_failures(shop: Shop, total: int) -> int:
    """Publish about `total` failed messages to the queue `dead`, and return how many."""
    before, channel, count = shop.count("dead"), shop.connection.channel(), 0
    for body, properties in generate_spring_failures(total):
        channel.basic_publish("", "dead", body, properties)
        count += 1
    channel.close()
    shop.wait("dead", before + count, 120)
    return count
