"""Looking at a queue as a look plan says, with nothing but the AMQP client, to hold the plan against real brokers."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace

from brokers.messages.look import count
from brokers.messages.look_plan import GiveBack, Guard, Method, QueueFacts, WayToLook, may_return, plan
from brokers.rabbitmq.amqp.address import Address, address_at
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.properties import headers_of
from brokers.rabbitmq.deaths import delivery_count
from brokers.rabbitmq.endpoint import Endpoint
from tests.support.brokers import TestBroker


@dataclass
class Looked:
    """What a look found: letters that went back, and letters that were taken."""

    plan: WayToLook
    seen: list[Delivery] = field(default_factory=list)
    taken: list[Delivery] = field(default_factory=list)


def address_of(broker: TestBroker, vhost: str) -> Address:
    """Return the broker's AMQP address with its administrator."""
    return address_at(Endpoint(broker.management, broker.username, broker.password), broker.amqp, vhost)


def text(value: str) -> Field:
    """Return a string field."""
    return Field("S", value.encode())


def fill(
    connection: Connection, queue: str, bodies: list[bytes], arguments: Table = (), properties: bytes = b"\0\0"
) -> None:
    """Declare a queue and publish to it, each message confirmed."""
    channel = connection.channel()
    channel.declare(queue.encode(), arguments)
    channel.confirm()
    for body in bodies:
        last = channel.publish(b"", queue.encode(), properties, body)
    while not channel.confirms or channel.confirms[-1].tag < last:
        connection.pump(1)
    assert all(one.ok for one in channel.confirms)
    channel.close()


def held(connection: Connection, queue: str, count: int) -> tuple[Channel, list[Delivery]]:
    """Read the next letters of a queue on a channel of its own, and hold them."""
    channel = connection.channel()
    channel.prefetch(count)
    consumer = channel.consume(queue.encode())
    end = time.monotonic() + 30
    while len(channel.deliveries) < count and time.monotonic() < end:
        connection.pump(0.2)
    channel.cancel(consumer)
    return channel, list(channel.deliveries)


def look(address: Address, queue: str, facts: QueueFacts) -> Looked:
    """Look once at a queue; letters that can't go back are acknowledged and returned as taken."""
    found = Looked(plan(facts))
    with connect(address, "Warren tests: look") as connection:
        lanes = []
        for size in _lanes(found.plan):
            channel, letters = held(connection, queue, size)
            lanes.append((channel, letters))
            highest = max(delivery_count(headers_of(one.properties)) or 0 for one in letters)
            if found.plan.guard is Guard.HEAD_FIRST and len(lanes) == 1:
                again = plan(replace(facts, highest_count=highest))
                if again.method is not Method.RETURN:
                    found.plan = again
                    break
        for channel, letters in lanes:
            ready, returned = count(connection, queue)[0] or 0, len(found.seen)
            _settle(channel, letters, facts, found)
            if channel is not lanes[-1][0] and found.plan.give_back is GiveBack.CLOSE:
                _await_ready(connection, queue, ready + len(found.seen) - returned)
    return found


def _await_ready(connection: Connection, queue: str, expected: int) -> None:
    """A quorum queue requeues a closed channel's messages after the close-ok, so the next channel could overtake it."""
    end = time.monotonic() + 5
    while (count(connection, queue)[0] or 0) < expected and time.monotonic() < end:
        connection.pump(0.005)


def _lanes(chosen: WayToLook) -> list[int]:
    if chosen.guard is Guard.ONE_AT_A_TIME:
        return [1] * chosen.letters
    if chosen.guard is Guard.HEAD_FIRST:
        return [1, chosen.letters - 1]
    return [chosen.letters]


def _settle(channel: Channel, letters: list[Delivery], facts: QueueFacts, found: Looked) -> None:
    limit = None if found.plan.guard is Guard.RAISED_LIMIT else facts.delivery_limit
    back = []
    for one in letters:
        returns = delivery_count(headers_of(one.properties))
        if found.plan.method is Method.TAKE or not may_return(facts.version, facts.queue_type, limit, returns):
            channel.ack(one.tag)
            found.taken.append(one)
        else:
            back.append(one)
    found.seen += back
    if back and found.plan.give_back is GiveBack.NACK:
        channel.give_back(back[-1].tag, multiple=True)
    channel.close()
