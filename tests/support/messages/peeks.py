"""Runs a peek plan with only the AMQP client, to test the plan against real brokers."""

import time
from dataclasses import dataclass, field, replace

from brokers.messages.reading.queues.counts import fetch_queue_counts
from brokers.messages.reading.queues.planning import (
    CrashProtection,
    PeekMethod,
    PeekPlan,
    QueueProperties,
    RequeueMethod,
    build_peek_plan,
    can_requeue_safely,
)
from brokers.rabbitmq.amqp.address import Address, build_address_from_url
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.rabbitmq.dead_letters.deaths import get_delivery_count
from brokers.rabbitmq.endpoint import Endpoint
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout


@dataclass
class PeekResult:
    """The messages that a peek requeued (`seen`) and those that it removed (`taken`)."""

    plan: PeekPlan
    seen: list[Delivery] = field(default_factory=list)
    archived: list[Delivery] = field(default_factory=list)


def build_amqp_address(broker: TestBroker, vhost: str) -> Address:
    """Return the broker's AMQP address with the administrator's credentials."""
    return build_address_from_url(Endpoint(broker.management, broker.username, broker.password), broker.amqp, vhost)


def string_field(value: str) -> Field:
    return Field("S", value.encode())


def declare_and_fill(
    connection: Connection, queue: str, bodies: list[bytes], arguments: Table = (), properties: bytes = b"\0\0"
) -> None:
    """Declare a queue, publish messages to it, and wait for their confirms."""
    channel = connection.channel()
    channel.declare_queue(queue.encode(), arguments)
    channel.enable_confirms()
    for body in bodies:
        last = channel.publish(b"", queue.encode(), properties, body)
    while not channel.confirms or channel.confirms[-1].tag < last:
        connection.process_events(1)
    assert all(one.ok for one in channel.confirms)
    channel.close()


def receive_unacked(connection: Connection, queue: str, count: int) -> tuple[Channel, list[Delivery]]:
    """Receive a queue's next messages on a new channel, and leave them unacked."""
    channel = connection.channel()
    channel.set_prefetch(count)
    consumer = channel.consume(queue.encode())
    end = time.monotonic() + scale_timeout(30)
    while len(channel.deliveries) < count and time.monotonic() < end:
        connection.process_events(0.2)
    channel.cancel_consumer(consumer)
    return channel, list(channel.deliveries)


def peek_with_plan(address: Address, queue: str, facts: QueueProperties) -> PeekResult:
    """Peek at a queue once. Messages that can't be requeued are acked and returned as `taken`."""
    found = PeekResult(build_peek_plan(facts))
    with connect(address, "Warren tests: peek") as connection:
        lanes = []
        for size in _get_batch_sizes(found.plan):
            channel, messages = receive_unacked(connection, queue, size)
            lanes.append((channel, messages))
            highest = max(get_delivery_count(decode_headers(one.properties)) or 0 for one in messages)
            if found.plan.guard is CrashProtection.HEAD_FIRST and len(lanes) == 1:
                again = build_peek_plan(replace(facts, highest_count=highest))
                if again.method is not PeekMethod.RETURN:
                    found.plan = again
                    break
        for channel, messages in lanes:
            ready, returned = fetch_queue_counts(connection, queue)[0] or 0, len(found.seen)
            _ack_or_requeue(channel, messages, facts, found)
            if channel is not lanes[-1][0] and found.plan.give_back is RequeueMethod.CLOSE:
                _await_ready(connection, queue, ready + len(found.seen) - returned)
    return found


def _await_ready(connection: Connection, queue: str, expected: int) -> None:
    """Wait for a requeue to finish.

    A quorum queue requeues a closed channel's messages after the close-ok, so the next channel could overtake them.
    """
    end = time.monotonic() + scale_timeout(5)
    while (fetch_queue_counts(connection, queue)[0] or 0) < expected and time.monotonic() < end:
        connection.process_events(0.005)


def _get_batch_sizes(chosen: PeekPlan) -> list[int]:
    if chosen.guard is CrashProtection.ONE_AT_A_TIME:
        return [1] * chosen.messages
    if chosen.guard is CrashProtection.HEAD_FIRST:
        return [1, chosen.messages - 1]
    return [chosen.messages]


def _ack_or_requeue(channel: Channel, messages: list[Delivery], facts: QueueProperties, found: PeekResult) -> None:
    limit = None if found.plan.guard is CrashProtection.RAISED_LIMIT else facts.delivery_limit
    back = []
    for one in messages:
        returns = get_delivery_count(decode_headers(one.properties))
        if found.plan.method is PeekMethod.ARCHIVE or not can_requeue_safely(
            facts.version, facts.queue_type, limit, returns
        ):
            channel.ack(one.tag)
            found.archived.append(one)
        else:
            back.append(one)
    found.seen += back
    if back and found.plan.give_back is RequeueMethod.NACK:
        channel.requeue(back[-1].tag, multiple=True)
    channel.close()
