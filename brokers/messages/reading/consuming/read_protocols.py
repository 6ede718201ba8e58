"""Over which protocols a reader gets its messages. `reading.protocols` decides that."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp10.switching import ConsumingChannel, Protocol, SwitchingChannel, open_channel


@dataclass(slots=True)
class ReadProtocols:
    """`planned` has the protocol of each next message. If it is empty, all are read over `default`.

    `adapt` returns the form in which to use a delivery. `max_count` is set if only so many messages have a plan.
    `may_fail` is true if RabbitMQ could close the connection at a message that it can't convert.
    """

    default: Protocol = Protocol.AMQP091
    planned: deque[Protocol] = field(default_factory=deque)
    adapt: Callable[[Delivery], Delivery] = lambda message: message
    max_count: int | None = None
    may_fail: bool = False

    def open_channel(self, connection: Connection, *, is_quorum: bool) -> ConsumingChannel:
        """Raises BrokerError."""
        if self.planned:
            return SwitchingChannel(connection, self.planned, is_quorum=is_quorum)
        return open_channel(connection, self.default)

    def limit(self, count: int) -> int:
        return count if self.max_count is None else min(count, self.max_count)
