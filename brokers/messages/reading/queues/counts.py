"""Counts a queue's messages and consumers over AMQP, because the management API's counts are seconds old."""

import logging
from dataclasses import replace

from brokers.core import clock
from brokers.messages.reading.queues import facts
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)
# The time limit includes the time needed to requeue the messages.
_COUNT_WITHIN_S = 3.0
# How long to wait for the next requeued message. A quorum queue counts them after a short delay.
_BACK_WITHIN_S = 2.0
# The same wait, when counting the messages that a replay left in the queue.
_COUNTING_S = 3.0


def fetch_queue_counts(connection: Connection, queue: str) -> tuple[int | None, int]:
    """Return a queue's number of ready messages and number of consumers, or (None, 0) if access is denied."""
    try:
        return connection.get_request_channel().fetch_queue_counts(queue.encode())
    except ForbiddenError:
        return None, 0  # RabbitMQ 4.2.6 and 4.3.0 require the configure permission for a passive declare


def fetch_live_counts(broker: Broker, vhost: str, queue: str, info: facts.QueueInfo) -> facts.QueueInfo:
    """Return `info` with the queue's current message and consumer counts, fetched over a new AMQP connection.

    If that fails, return `info` unchanged, with its slightly older counts from the management API.
    """
    try:
        address = facts.get_queue_amqp_address(broker, vhost, info)
        with connect(address, "Warren: count messages", timeout=_COUNT_WITHIN_S) as connection:
            ready, consumers = fetch_queue_counts(connection, queue)
    except BrokerError as error:
        logger.info("Could not count the messages in %s: %s", queue, error.detail)
        return info
    return info if ready is None else replace(info, facts=replace(info.facts, ready=ready, consumers=consumers))


def wait_for_requeue(connection: Connection, queue: str, expected: int) -> None:
    """Wait until the queue has `expected` ready messages again, or their number stops rising."""
    back, since = -1, clock.monotonic()
    try:
        channel = connection.get_request_channel()
        while (ready := channel.fetch_queue_counts(queue.encode())[0]) < expected:
            if ready > back:
                back, since = ready, clock.monotonic()
            elif clock.monotonic() - since > _BACK_WITHIN_S:
                return
            clock.sleep(0.01)
    except BrokerError as error:
        logger.info("Could not verify that the messages were requeued to %s: %s", queue, error.detail)


def count_remaining_messages(connection: Connection, queue: bytes, least: int) -> int:
    """Count a queue's ready messages, waiting briefly for the count to reach `least`.

    The wait is needed because requeued messages take a moment to appear in a quorum queue's count. If the user lacks
    permission to query the queue, return `least`.
    """
    channel = connection.get_request_channel()
    back, since = -1, clock.monotonic()
    try:
        # Keep waiting for as long as the count keeps rising.
        while (ready := channel.fetch_queue_counts(queue)[0]) < least and clock.monotonic() - since < _COUNTING_S:
            if ready > back:
                back, since = ready, clock.monotonic()
            clock.sleep(0.05)
    except ForbiddenError:
        return least
    return ready
