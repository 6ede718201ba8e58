"""Tests that peeking at a real queue has only the effects that its plan predicts, and loses nothing."""

import os
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec
import pika
import pytest
from django.db import connections

from brokers.messages.jobs.archive import archiving
from brokers.messages.models import ArchivedMessage, QueueHold
from brokers.messages.reading import queue_lock
from brokers.messages.reading.peek import peeking, queue_read
from brokers.messages.reading.queues.planning import ArchiveReason, Refusal
from brokers.messages.reading.read_decision import PeekRefusedError, plan_peek
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.amqp.transport import FRAME_MAX
from brokers.rabbitmq.dead_letters.deaths import find_message_origin
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker, BrokerObject
from tests.brokers.messages.test_peek_planning_real import dead_letter_by_delivery_limit
from tests.support.messages.archive import put_back
from tests.support.messages.dead_letters import Shop, register_test_broker
from tests.support.messages.peeks import build_amqp_address, declare_and_fill, receive_unacked, string_field
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = pytest.mark.django_db(transaction=True)

# Kept low for speed. Set `WARREN_TEST_PEEKS=200` to peek more often.
PEEKS = int(os.environ.get("WARREN_TEST_PEEKS", "30"))
QUEUES = {
    "classic": ("classic", None),
    "quorum by default": ("quorum", None),
    "quorum with a limit of 3": ("quorum", 3),
    "quorum without a limit": ("quorum", -1),
}
BODIES = [b"%d" % number for number in range(15)]


def register_queue(broker: Broker, vhost: str, name: str, detail: QueueDetail | None = None) -> None:
    """Record a queue as the collector would. By default, the queue receives no dead letters."""
    BrokerObject.objects.create(
        broker=broker,
        kind=Kind.QUEUE.value,
        slot=secrets.randbelow(1 << 30),
        vhost=vhost,
        name=name,
        detail=msgspec.json.encode(detail or QueueDetail(type="quorum")),
        revision=1,
        first_seen_ms=0,
    )


@pytest.mark.slow
@pytest.mark.parametrize(("queue_type", "limit"), QUEUES.values(), ids=QUEUES)
def test_repeated_peeks_have_the_predicted_effects(
    broker: TestBroker, vhost: str, queue_type: str, limit: int | None
) -> None:
    arguments: Table = ((b"x-queue-type", string_field(queue_type)),)
    if limit is not None and (limit > 0 or broker.release >= (4, 0)):
        arguments += ((b"x-delivery-limit", Field("I", limit)),)
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES, arguments)
    here = register_test_broker(broker)
    register_queue(here, vhost, "dlq")
    # Before 4.3, each peek counts toward the delivery limit.
    counted = queue_type == "quorum" and (broker.release >= (4, 0) if limit is None else limit > 0)
    returns = (limit or 20) if counted and broker.release < (4, 3) else None
    counts = 0
    for number in range(PEEKS if returns is None else min(returns, PEEKS)):
        plan = plan_peek(here, vhost, "dlq", 12, allow_policy=False)[1]
        assert plan.returns_left == (None if returns is None else returns - number)
        found = peeking.peek_queue(here, vhost, "dlq", 12, allow_policy=False)
        assert [one.raw.body for one in found.messages] == BODIES[:12]
        assert [one.position for one in found.messages] == list(range(1, 13))
        assert {one.redelivered for one in found.messages} == {number > 0}
        assert {one.delivery_count or 0 for one in found.messages} == {counts}
        assert not found.archived
        counts += found.side_effects.delivery_count
    if returns is not None and returns < PEEKS:
        with pytest.raises(PeekRefusedError) as refused:
            peeking.peek_queue(here, vhost, "dlq", 12, allow_policy=False)
        assert refused.value.plan.archive_reason is ArchiveReason.NO_RETURNS_LEFT
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        _, there = receive_unacked(connection, "dlq", len(BODIES))
    assert [one.body for one in there] == BODIES


def test_peeking_at_a_stream_changes_nothing(broker: TestBroker, vhost: str) -> None:
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "log", BODIES, ((b"x-queue-type", string_field("stream")),))
    here = register_test_broker(broker)
    for _ in range(PEEKS // 10):
        found = peeking.peek_queue(here, vhost, "log", 12, 2, allow_policy=False)
        assert [(one.offset, one.raw.body) for one in found.messages] == list(enumerate(BODIES))[2:14]
        assert not found.side_effects.redelivered


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_large_peek_requeues_messages_in_order(broker: TestBroker, vhost: str, queue_type: str) -> None:
    bodies = [b"%d" % number for number in range(2500)]
    with connect(build_amqp_address(broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", bodies, ((b"x-queue-type", string_field(queue_type)),))
    here = register_test_broker(broker)
    register_queue(here, vhost, "dlq")
    for wanted in (2400, 700, 2500):
        found = peeking.peek_queue(here, vhost, "dlq", wanted)
        assert [one.raw.body for one in found.messages] == bodies[:wanted]
    assert not broker.api("GET", f"policies/{vhost}")


def test_peeking_keeps_messages_that_exceed_the_delivery_limit(broker: TestBroker, vhost: str) -> None:
    if broker.release < (4, 3):
        pytest.skip("Messages can arrive over the delivery limit only on 4.3 and later.")
    dead_letter_by_delivery_limit(build_amqp_address(broker, vhost), "quorum")
    here = register_test_broker(broker)
    for _ in range(5):
        found = peeking.peek_queue(here, vhost, "dlq", 10)
        assert [(one.raw.body, one.delivery_count) for one in found.messages] == [(b"0", 21), (b"1", 21), (b"2", 21)]
        assert not broker.api("GET", f"policies/{vhost}")


def test_reads_message_with_oversized_headers(broker: TestBroker, vhost: str) -> None:
    shop = Shop(broker, vhost)
    # RabbitMQ adds death headers to it.
    trace = pika.BasicProperties(headers={"trace": "x" * 130_950})
    shop.dead_letter([b"0", b"1", b"2"], lambda number: trace if number == 1 else pika.BasicProperties())
    shop.close()
    here = register_test_broker(broker)
    found = peeking.peek_queue(here, vhost, "dead", 3)
    assert [one.raw.body for one in found.messages] == [b"0", b"1", b"2"]
    assert len(found.messages[1].raw.properties) > FRAME_MAX
    assert len(archiving.archive_messages(here, vhost, "dead", 3, "").ids) == 3
    # The full death history doesn't fit in Warren's own header, but the origin does.
    assert put_back(here, vhost, "dead", ArchivedMessage.objects.all()) == 3
    origin = find_message_origin(decode_headers(peeking.peek_queue(here, vhost, "dead", 3).messages[1].raw.properties))
    assert origin is not None
    assert (origin.exchange, origin.routing_key) == (b"orders", b"order.created")


def test_detects_newly_connected_single_active_consumer(
    any_broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    """The management API doesn't report the consumer yet, and Warren would wait for messages forever."""
    channel = amqp.channel()
    channel.queue_declare("dlq", durable=True, arguments={"x-single-active-consumer": True})
    here = register_test_broker(any_broker)
    channel.basic_qos(prefetch_count=1)
    channel.basic_consume("dlq", lambda *_: None)
    for body in ("0", "1"):
        channel.basic_publish("", "dlq", body)
    for read in (peeking.peek_queue, lambda *asked: archiving.archive_messages(*asked, "ada")):
        with pytest.raises(PeekRefusedError) as refused:
            read(here, vhost, "dlq", 2)
        assert refused.value.plan.refusal is Refusal.SINGLE_ACTIVE_CONSUMER


def test_peek_stops_at_its_time_limit(any_broker: TestBroker, vhost: str, monkeypatch: Any) -> None:
    with connect(build_amqp_address(any_broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", [b"%d" % number for number in range(3000)])
    monkeypatch.setattr(queue_read, "READ_AT_MOST_S", 0.0)
    found = peeking.peek_queue(register_test_broker(any_broker), vhost, "dlq", 3000)
    assert 0 < found.count < 3000
    assert found.fewer.startswith("The peek reached its time limit of 60 s")


def test_concurrent_peeks_run_one_at_a_time(any_broker: TestBroker, vhost: str, monkeypatch: Any) -> None:
    monkeypatch.setattr(queue_lock, "_PATIENCE_S", 60.0)
    with connect(build_amqp_address(any_broker, vhost), "Warren tests") as connection:
        declare_and_fill(connection, "dlq", BODIES)
    here = register_test_broker(any_broker)
    with queue_lock.lock_queue(here, vhost, "dlq"), ThreadPoolExecutor(1) as pool:
        second = pool.submit(_peek_in_thread, here, vhost)
        time.sleep(0.5)
        assert not second.done()
        QueueHold.objects.all().delete()
        assert second.result() == len(BODIES)


def _peek_in_thread(here: Broker, vhost: str) -> int:
    try:
        return peeking.peek_queue(here, vhost, "dlq", 100).count
    finally:
        connections.close_all()
