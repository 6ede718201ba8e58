"""Live checks of a replay's target queues: whether one is down, and how much room it has."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from brokers.messages.facts import acting_management, stopped_queues
from brokers.messages.replay.routes import TargetQueue
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import ChannelClosedError
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.structs import Queue
from brokers.registry.models import Broker


@dataclass(slots=True)
class Room:
    """What a queue can still take. None: no limit. `may_grow`: it has consumers, or could not be counted."""

    messages: int | None
    size: float | None = None
    may_grow: bool = False

    def fitting(self, count: int, size: float) -> int:
        """Return how many of `count` messages fit, each of `size` bytes."""
        if self.messages is not None:
            count = min(count, self.messages)
        if self.size is not None and size:
            count = min(count, int(self.size // size))
        return max(0, count)

    def take(self, count: int, size: float) -> None:
        """Use up the room for `count` messages, each of `size` bytes."""
        if self.messages is not None:
            self.messages -= count
        if self.size is not None:
            self.size -= count * size


class TargetProbe:
    """Queries the queues of one vhost. Its methods raise BrokerError."""

    def __init__(self, broker: Broker, vhost: str, connection: Connection) -> None:
        self._broker, self._vhost, self._connection = broker, vhost, connection
        self._channel: Channel | None = None

    def stopped(self) -> Collection[str]:
        """Return the names of the queues that are down. By AMQP, 4.0 would not answer for such a queue."""
        return stopped_queues(acting_management(self._broker), self._vhost)

    def measure(self, queue: TargetQueue, size: float) -> Room:
        """Count a queue's free room now. If the broker doesn't allow that, messages go one at a time."""
        counts = self._count(queue)
        if counts is None:
            return Room(1, may_grow=True)
        ready, consumers = counts
        mean_size = size
        record = self._record(queue) if ready and "max-length-bytes" in queue.limits else None
        if record is not None and record.messages_ready and record.message_bytes_ready:
            mean_size = record.message_bytes_ready / record.messages_ready
        length, max_size = queue.limits.get("max-length"), queue.limits.get("max-length-bytes")
        return Room(
            None if length is None else length - ready,
            None if max_size is None else max_size - ready * mean_size,
            consumers > 0,
        )

    def _count(self, queue: TargetQueue) -> tuple[int, int] | None:
        """Return ready messages and consumers, None if the queue is gone, exclusive or not permitted."""
        if self._channel is None or self._channel.error is not None:
            self._channel = self._connection.channel()
        try:
            return self._channel.count(queue.name.encode())
        except (ForbiddenError, NotFoundError, ChannelClosedError):
            return None

    def _record(self, queue: TargetQueue) -> Queue | None:
        try:
            return acting_management(self._broker).queue(self._vhost, queue.name)
        except (ForbiddenError, NotFoundError):
            return None
