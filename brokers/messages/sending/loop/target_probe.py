"""Checks whether a replay's target queues are down and how much free space they have."""

import math
from collections.abc import Collection
from dataclasses import dataclass

from brokers.core import clock
from brokers.messages.reading.queues.facts import fetch_stopped_queues
from brokers.messages.sending.preparing.routes import TargetQueue, describe_full_queue
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import ChannelClosedError
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker

# How long a replay waits for consumers to make room in a full queue.
FULL_AT_MOST_S = 10.0


@dataclass(slots=True)
class FreeSpace:
    """A queue's remaining capacity in messages and bytes, where None means unlimited."""

    messages: int | None
    size: float | None = None
    # How long waiting might help if a message doesn't fit. `reason` says why it doesn't.
    wait_s: float = 0
    reason: str = ""
    # A monotonic time.
    valid_until: float = math.inf
    # The measurement doesn't hold for a message that expires sooner.
    min_ttl_ms: float = 0

    def is_valid_for(self, queue: TargetQueue) -> bool:
        return clock.monotonic() < self.valid_until and queue.lifetime_ms >= self.min_ttl_ms

    def count_messages_that_fit(self, count: int, size: float) -> int:
        """Return how many of `count` messages fit, each of `size` bytes."""
        if self.messages is not None:
            count = min(count, self.messages)
        if self.size is not None and size:
            count = min(count, int(self.size // size))
        return max(0, count)

    def reserve(self, count: int, size: float) -> None:
        """Subtract `count` messages of `size` bytes each from the remaining capacity."""
        if self.messages is not None:
            self.messages -= count
        if self.size is not None:
            self.size -= count * size


class TargetQueueInspector:
    """Checks whether a vhost's queues are down or full. Its methods raise BrokerError."""

    def __init__(self, broker: Broker, vhost: str, connection: Connection) -> None:
        self._broker, self._vhost, self._connection = broker, vhost, connection

    def fetch_stopped_queue_names(self) -> Collection[str]:
        """Use the management API, because RabbitMQ 4.0 never answers an AMQP request for a queue that is down."""
        return fetch_stopped_queues(get_api_as_management_user(self._broker), self._vhost)

    def measure_free_space(self, queue: TargetQueue, size: float) -> FreeSpace:
        """Return a queue's current free space. If that can't be determined, assume that one message fits."""
        counts = self._fetch_counts(queue)
        if counts is None:
            return FreeSpace(1, wait_s=FULL_AT_MOST_S)
        ready, consumers = counts
        mean_size = size
        record = self._fetch_queue(queue) if ready and "max-length-bytes" in queue.limits else None
        if record is not None and record.messages_ready and record.message_bytes_ready:
            mean_size = record.message_bytes_ready / record.messages_ready
        length, max_size = queue.limits.get("max-length"), queue.limits.get("max-length-bytes")
        return FreeSpace(
            None if length is None else length - ready,
            None if max_size is None else max_size - ready * mean_size,
            FULL_AT_MOST_S if consumers else 0,
            describe_full_queue(queue),
        )

    def _fetch_counts(self, queue: TargetQueue) -> tuple[int, int] | None:
        """Return a queue's ready message count and consumer count, or None if the queue is not accessible."""
        channel = self._connection.get_request_channel()
        try:
            return channel.fetch_queue_counts(queue.name.encode())
        except ForbiddenError, NotFoundError, ChannelClosedError:
            return None

    def _fetch_queue(self, queue: TargetQueue) -> Queue | None:
        try:
            return get_api_as_management_user(self._broker).fetch_queue(self._vhost, queue.name)
        except ForbiddenError, NotFoundError:
            return None
