"""Consumes from a queue over both protocols, each message over the one that was planned for it."""

from collections import Counter, deque
from collections.abc import Callable, Iterable
from enum import StrEnum
from itertools import groupby, islice, takewhile
from typing import Final, NamedTuple

from brokers.core import clock
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp10.connection import get_companion
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.errors import BrokerError

_TAG: Final = b"warren-switching"
# These messages are in memory together, whatever their size.
_MAX_RUN: Final = 50
_DELIVERED_WITHIN_S: Final = 5.0

type ConsumingChannel = Channel | Receiver | SwitchingChannel


class Protocol(StrEnum):
    AMQP091 = "0-9-1"
    AMQP10 = "1.0"

    @property
    def other(self) -> Protocol:
        return Protocol.AMQP10 if self is Protocol.AMQP091 else Protocol.AMQP091


def open_channel(connection: Connection, protocol: Protocol) -> Channel | Receiver:
    """Raises BrokerError."""
    return Receiver(get_companion(connection)) if protocol is Protocol.AMQP10 else connection.channel()


def _wait_for_outcomes(channel: Channel | Receiver) -> None:
    if isinstance(channel, Receiver):
        channel.wait_for_outcomes()
    else:
        channel.set_prefetch(1)


class _Unsettled(NamedTuple):
    channel: Channel | Receiver
    tag: int
    consumer: bytes


class SwitchingChannel:
    """Has the methods of a 0-9-1 channel, and fetches a message whenever such a channel would be sent one.

    Each message takes one entry from `planned`. After the last, the protocol is 1.0, which carries more.
    """

    def __init__(self, connection: Connection, planned: deque[Protocol], *, is_quorum: bool) -> None:
        """Raises BrokerError."""
        self.connection = connection
        self.deliveries: deque[Delivery] = deque()
        self.on_delivery: Callable[[Delivery], None] | None = None
        self.cancelled = False
        self._channels = {protocol: open_channel(connection, protocol) for protocol in Protocol}
        self._planned = planned
        self._is_quorum = is_quorum
        self._unacked_over_amqp091 = 0
        self._error: BrokerError | None = None
        self._queue = b""
        self._consumer: bytes | None = None
        self._prefetch = 0
        self._next_prefetch = 0
        self._unsettled: dict[int, _Unsettled] = {}
        self._counts: Counter[bytes] = Counter()
        self._last_tag = 0

    @property
    def error(self) -> BrokerError | None:
        return self._error or next((one.error for one in self._channels.values() if one.error), None)

    def set_prefetch(self, count: int) -> None:
        self._next_prefetch = count

    def consume(self, queue: bytes, *, tag: bytes = b"") -> bytes:
        """Raises BrokerError."""
        self._queue = queue
        self._consumer = tag
        self._prefetch = self._next_prefetch
        self.fill_prefetch()
        if self.error:
            raise self.error
        return tag

    def get(self, queue: bytes) -> Delivery | None:
        """Raises BrokerError."""
        self._queue = queue
        channel = self._channels[self._next_protocol]
        for message in self._fetch(channel, 1):
            self._deliver(channel, message, b"")
        return self.deliveries.popleft() if self.deliveries else None

    @property
    def _next_protocol(self) -> Protocol:
        return self._planned[0] if self._planned else Protocol.AMQP10

    def fill_prefetch(self) -> None:
        """Fetch the ready messages that the consumer has room for. As on a channel, a failure only sets `error`."""
        consumer = self._consumer
        while consumer is not None and self._counts[consumer] < self._prefetch and not self.error:
            protocol = self._next_protocol
            room = min(self._prefetch - self._counts[consumer], _MAX_RUN)
            count = len(list(takewhile(protocol.__eq__, islice(self._planned, room)))) or 1
            channel = self._channels[protocol]
            try:
                messages = self._fetch(channel, count)
            except BrokerError as error:
                self._error = error
                return
            if not messages:
                return
            for message in messages:
                self._deliver(channel, message, consumer)

    def _fetch(self, channel: Channel | Receiver, count: int) -> list[Delivery]:
        if isinstance(channel, Receiver):
            return channel.fetch(self._queue, count)
        if not self._is_quorum:
            return list(filter(None, [channel.get(self._queue)]))
        # Each basic.get would be a consumer of its own, and a quorum queue keeps only 32 in order and acks as many.
        channel.set_prefetch(self._unacked_over_amqp091 + count)
        channel.consume(self._queue, tag=_TAG)
        end = clock.monotonic() + _DELIVERED_WITHIN_S
        while len(channel.deliveries) < count and channel.error is None and clock.monotonic() < end:
            self.connection.process_events(0.02)
        channel.cancel_consumer(_TAG)
        return [channel.deliveries.popleft() for _ in range(len(channel.deliveries))]

    def _deliver(self, channel: Channel | Receiver, message: Delivery, consumer: bytes) -> None:
        if self._planned:
            self._planned.popleft()
        self._last_tag += 1
        self._unsettled[self._last_tag] = _Unsettled(channel, message.tag, consumer)
        self._counts[consumer] += 1
        self._unacked_over_amqp091 += isinstance(channel, Channel)
        message.tag = self._last_tag
        handle = self.on_delivery or self.deliveries.append
        handle(message)

    def cancel_consumer(self, consumer: bytes) -> None:
        if consumer == self._consumer:
            self._consumer = None

    def ack(self, tag: int, *, multiple: bool = False) -> None:
        self.ack_messages_in_transaction(self._list_tags(tag, multiple=multiple))

    def ack_messages_in_transaction(self, tags: Iterable[int]) -> None:
        messages = self._settle(tags)
        for channel in self._channels.values():
            if own := [message.tag for message in messages if message.channel is channel]:
                channel.ack_messages_in_transaction(own)
        self.fill_prefetch()

    def reject(self, tag: int) -> None:
        """Each protocol waits for the other, so that the dead letters keep their order."""
        [message] = self._settle([tag])
        message.channel.reject(message.tag)
        _wait_for_outcomes(message.channel)

    def requeue(self, tag: int, *, multiple: bool = False) -> None:
        """A quorum queue orders messages by the time of their requeue, so each protocol waits for the other."""
        messages = self._settle(self._list_tags(tag, multiple=multiple))
        for channel, run in groupby(messages, lambda message: message.channel):
            channel.requeue(max(message.tag for message in run), multiple=multiple)
            _wait_for_outcomes(channel)

    def close(self) -> None:
        """Requeue the unacked messages in order. Raises BrokerError."""
        if not self.error:
            self.requeue(self._last_tag, multiple=True)
        for channel in self._channels.values():
            channel.close()

    def _list_tags(self, last: int, *, multiple: bool) -> list[int]:
        return list(takewhile(lambda tag: tag <= last, self._unsettled)) if multiple else [last]

    def _settle(self, tags: Iterable[int]) -> list[_Unsettled]:
        messages = [self._unsettled.pop(tag) for tag in tags]
        self._counts.subtract(message.consumer for message in messages)
        self._unacked_over_amqp091 -= sum(isinstance(message.channel, Channel) for message in messages)
        return messages
