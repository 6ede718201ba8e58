"""Finds out which protocol can carry each message, if both have failed for some message in the queue."""

from contextlib import suppress
from typing import Final

from brokers.core import clock
from brokers.messages.reading.queues.counts import wait_for_requeue
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import ClosedError
from brokers.rabbitmq.amqp10.connection import get_companion
from brokers.rabbitmq.amqp10.conversion import is_conversion_error
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.amqp10.switching import Protocol
from brokers.rabbitmq.errors import BrokerError

MAX_MESSAGES: Final = 1000
# What isolating can cost each message in a quorum queue.
DELIVERIES: Final = 2
_MAX_SECONDS: Final = 30.0


def isolate_messages(connection: Connection, queue: str, ready: int, count: int, *, is_quorum: bool) -> list[Protocol]:
    """Try the first `count` messages one by one over AMQP 1.0, on other connections. Raises BrokerError.

    A classic queue puts a requeued message in its old place, so the earlier ones stay unacked. A quorum queue puts it
    behind the other requeued ones, so all are requeued first, and then each goes round once.
    """
    if is_quorum:
        with suppress(ClosedError), connect(connection.address, connection.name) as other:
            channel = other.channel()
            channel.set_prefetch(count)
            channel.consume(queue.encode(), tag=b"warren-isolate")
            channel.fetch_queue_counts(queue.encode())
    found: list[Protocol] = []
    end = clock.monotonic() + _MAX_SECONDS
    while len(found) < count and (is_quorum or clock.monotonic() < end):
        wait_for_requeue(connection, queue, ready)
        try:
            with connect(connection.address, connection.name) as other:
                _try_messages(other, queue.encode(), found, count, is_quorum=is_quorum)
        except BrokerError as error:
            if not is_conversion_error(error):
                raise
            found.append(Protocol.AMQP091)
        else:
            break
    wait_for_requeue(connection, queue, ready)
    return found


def _try_messages(connection: Connection, queue: bytes, found: list[Protocol], count: int, *, is_quorum: bool) -> None:
    receiver = Receiver(get_companion(connection))
    channel = connection.channel()
    for protocol in () if is_quorum else found:
        if protocol is Protocol.AMQP10:
            receiver.fetch(queue, 1)
        else:
            channel.get(queue)
    while len(found) < count and (messages := receiver.fetch(queue, 1)):
        found.append(Protocol.AMQP10)
        if is_quorum:
            receiver.requeue(messages[0].tag)
    receiver.close()
