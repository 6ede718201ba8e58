"""Reading a quorum queue's messages one by one: the next is asked for only when the caller has looked at the last.

`Reader` would need a channel for each. A quorum queue returns messages that came by basic.get in their order as long as
a channel has no more than 32 of them [measured on 4.0 and 4.3].
"""

from __future__ import annotations

from collections.abc import Iterable

from brokers.messages.reader import ConsumerChannel, Reader
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection

_ON_A_CHANNEL = 30


class Picker(Reader):
    """Used as a `Reader` is. Not for queues with a single active consumer: they refuse basic.get."""

    def __init__(self, connection: Connection, queue: bytes, max_count: int) -> None:
        super().__init__(connection, queue, 0)
        self.left = max_count
        self.exhausted = max_count <= 0

    def read(self) -> tuple[ConsumerChannel, list[Delivery]] | None:
        """Return the next message, None where there is none. Raises BrokerError."""
        if self.left <= 0:
            self.exhausted = True
        if self.exhausted:
            return None
        if not self._consumers or self._consumers[-1].came >= _ON_A_CHANNEL:
            self._consumers.append(ConsumerChannel(self.connection.channel(), _ON_A_CHANNEL, _ON_A_CHANNEL, None))
        consumer = self._consumers[-1]
        letter = consumer.channel.get(self.queue)
        if letter is None:
            self.exhausted = True
            return None
        consumer.came += 1
        self.left -= 1
        return consumer, [letter]

    def hold(self, consumer: ConsumerChannel, tags: Iterable[int]) -> None:
        """Keep messages unacknowledged until `give_back`."""
        consumer.held.update(tags)
