"""A job's memory doesn't grow with the size of its backlog."""

import random
import time
import tracemalloc

import pika
import pytest

from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.peek.streams import read_stream
from brokers.messages.reading.queues import facts
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.registry.connections import get_amqp_address
from tests.support.messages.dead_letters import Shop, register_test_broker, replay

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]

BACKLOG_BYTES = 120_000_000
WORK = Target("queue", queue="work")


@pytest.fixture
def shop(any_broker, vhost):
    made = Shop(any_broker, vhost)
    yield made
    made.close()


def publish(shop, bodies):
    for body in bodies:
        shop.channel.basic_publish("", "dead", body, pika.BasicProperties(delivery_mode=2))


def iter_backlog(size):
    filler = random.Random(0).randbytes(size)
    return (b"%d " % number + filler for number in range(BACKLOG_BYTES // size))


def replay_within_limit(broker, vhost, max_bytes=80_000_000, **settings):
    tracemalloc.start()
    try:
        job = replay(broker, vhost, keeps_undo=True, **settings)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert job.state == "done", job.detail
    assert peak < max_bytes
    return job


@pytest.mark.parametrize("size", [800_000, 4_000_000])
def test_stored_messages_are_loaded_a_few_at_a_time(any_broker, vhost, shop, size):
    broker = register_test_broker(any_broker)
    count = BACKLOG_BYTES // size
    publish(shop, iter_backlog(size))
    archiving.archive_messages(broker, vhost, "dead", count, "")
    job = replay_within_limit(broker, vhost, target=WORK, from_archive=True)
    assert shop.channel.queue_purge("work").method.message_count == count
    replay_within_limit(broker, vhost, target=WORK, from_archive=True, undo_of=job.pk)
    assert shop.count("work") == count


def test_large_messages_can_arrive_with_a_prefetch_for_small_ones(any_broker, vhost, shop, monkeypatch):
    publish(shop, [b"%d " % number for number in range(20)])
    publish(shop, iter_backlog(4_000_000))
    # As if the queue had many more small messages.
    monkeypatch.setattr(facts, "_compute_mean_size", lambda _: 100)
    replay_within_limit(register_test_broker(any_broker), vhost, max_bytes=110_000_000, target=WORK)
    numbers = [int(body.partition(b" ")[0]) for body in shop.bodies("work")]
    assert numbers == [*range(20), *range(30)]
    assert shop.count("dead") == 0


def test_stream_is_read_a_few_messages_at_a_time(any_broker, vhost, shop):
    shop.channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    for body in iter_backlog(4_000_000):
        shop.channel.basic_publish("", "log", body)
    with connect(get_amqp_address(register_test_broker(any_broker), vhost), "Warren: peek") as connection:
        tracemalloc.start()
        try:
            offsets = []
            for offset, _ in read_stream(connection, Protocol.AMQP091, b"log", 30, None, None, None):
                if not offsets:
                    # A slow reader lets the whole prefetch arrive.
                    deadline = time.monotonic() + 3
                    while time.monotonic() < deadline:
                        connection.process_events(0.05)
                offsets.append(offset)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert offsets == list(range(30))
    assert peak < 100_000_000
