"""Consumes from a queue over AMQP 1.0, with the methods and the behavior of a 0-9-1 channel."""

from collections import Counter, deque
from collections.abc import Callable, Iterable
from itertools import groupby, takewhile

from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import Table, encode_value
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.codec import Encoded, Symbol
from brokers.rabbitmq.amqp10.connection import Amqp10Connection
from brokers.rabbitmq.amqp10.frames import ACCEPTED, REJECTED, RELEASED
from brokers.rabbitmq.amqp10.message import read_payload
from brokers.rabbitmq.amqp10.session import Link, Session, build_address
from brokers.rabbitmq.amqp10.values import from_field
from brokers.rabbitmq.management.structs import AUTO_SCAN_HANDLE, AUTO_SCAN_TAG, OWN_HANDLE

_OFFSET_FILTER = Symbol("rabbitmq:stream-offset-spec")


class Receiver(Session):
    """Consumes from one queue.

    Detaching would requeue the unsettled messages, so all consumers share one link, and a canceled one only has no
    credit. As over 0-9-1, each consumer tag's unacked messages count against its prefetch.
    """

    def __init__(self, connection: Amqp10Connection) -> None:
        self.deliveries: deque[Delivery] = deque()
        self.on_delivery: Callable[[Delivery], None] | None = None
        self.cancelled = False
        self._link: Link | None = None
        self._prefetch = 0
        self._next_prefetch = 0
        self._consumer = b""
        self._is_active = False
        # The consumer of each unsettled message, by delivery tag. Tags start at 1, and delivery IDs anywhere.
        self._unsettled: dict[int, bytes] = {}
        self._counts: Counter[bytes] = Counter()
        self._last_tag = 0
        self._id_offset = 0
        self._has_unproven_outcomes = False
        super().__init__(connection)

    def set_prefetch(self, count: int) -> None:
        """Limit the unacked deliveries of the next consumer."""
        self._next_prefetch = count

    def consume(self, queue: bytes, arguments: Table = (), *, tag: bytes = b"") -> bytes:
        """The only argument is a stream's offset."""
        self._attach_to_queue(queue, arguments, tag)
        self._consumer = tag
        self._prefetch = self._next_prefetch
        self._is_active = True
        self._renew_credit()
        return tag

    def fetch(self, queue: bytes, count: int) -> list[Delivery]:
        """Return up to `count` ready messages, without acknowledging them."""
        link = self._attach_to_queue(queue)
        self._wait_for_queue(credit=count)
        if link.error:
            raise link.error
        return [self.deliveries.popleft() for _ in range(len(self.deliveries))]

    def get(self, queue: bytes) -> Delivery | None:
        return next(iter(self.fetch(queue, 1)), None)

    def cancel_consumer(self, consumer: bytes) -> None:
        """Stop the deliveries, and wait for those that are on their way."""
        if self._is_active and consumer == self._consumer:
            self._is_active = False
            self._wait_for_queue()

    def ack(self, tag: int, *, multiple: bool = False) -> None:
        self._settle(self._list_tags(tag, multiple=multiple), ACCEPTED)

    def ack_messages_in_transaction(self, tags: Iterable[int]) -> None:
        self._settle(sorted(tags), ACCEPTED)

    def reject(self, tag: int) -> None:
        self._settle([tag], REJECTED)

    def requeue(self, tag: int, *, multiple: bool = False) -> None:
        self._settle(self._list_tags(tag, multiple=multiple), RELEASED)

    def wait_for_deliveries(self) -> None:
        """Wait for the ready messages that the consumer has room for."""
        self._wait_for_queue(credit=self._room)
        self._renew_credit()

    def wait_for_outcomes(self) -> None:
        """Stop the deliveries, and wait until the queue has every ack and requeue."""
        if self.error is None and self._has_unproven_outcomes:
            self._is_active = False
            self._has_unproven_outcomes = False
            # A busy quorum queue's session buffers outcomes until its earlier commands are applied.
            self._wait_for_queue()
            self._wait_for_queue()

    def close(self) -> None:
        """RabbitMQ requeues the unsettled messages."""
        self.wait_for_outcomes()
        super().close()

    def handle_frame(self, code: int, encoded: list[bytes], payload: bytes) -> None:
        super().handle_frame(code, encoded, payload)
        if self._link and self._link.error:
            self.cancelled = True

    def handle_message(self, delivery_id: int, payload: bytes) -> None:
        self._last_tag += 1
        self._id_offset = delivery_id - self._last_tag
        self._unsettled[self._last_tag] = self._consumer
        self._counts[self._consumer] += 1
        self.connection.received += 1
        handle = self.on_delivery or self.deliveries.append
        handle(read_payload(self._last_tag, payload))

    def _attach_to_queue(self, queue: bytes, arguments: Table = (), tag: bytes = b"") -> Link:
        if self._link is None or self._link.error:
            filters = {_OFFSET_FILTER: _encode_offset(encode_value(arguments[0][1]))} if arguments else None
            handle = min(AUTO_SCAN_HANDLE if tag == AUTO_SCAN_TAG.encode() else OWN_HANDLE, self._max_handle)
            link = self.attach(build_address(b"", queue), receives=True, filters=filters, handle=handle)
            self.wait_for_link(link)
            self._link = link
        return self._link

    def _list_tags(self, last: int, *, multiple: bool) -> list[int]:
        return list(takewhile(lambda tag: tag <= last, self._unsettled)) if multiple else [last]

    def _settle(self, tags: list[int], outcome: int) -> None:
        if self.error:
            return
        self._counts.subtract([self._unsettled.pop(tag) for tag in tags])
        # RabbitMQ handles a range without gaps in order.
        for _, run in groupby(enumerate(tags), lambda pair: pair[1] - pair[0]):
            ids = [tag + self._id_offset for _, tag in run]
            self.settle(ids[0], ids[-1], outcome)
        self._has_unproven_outcomes = True
        self._renew_credit()

    @property
    def _room(self) -> int:
        return max(0, self._prefetch - self._counts[self._consumer])

    def _renew_credit(self) -> None:
        if self._link and self._is_active and not self._link.error and not self.error:
            self.grant_credit(self._link, self._room)

    def _wait_for_queue(self, credit: int = 0) -> None:
        """The reply to a flow comes from the queue, after its earlier deliveries."""
        link = self._link
        if link and not link.error:
            flows = link.flows
            self.grant_credit(link, credit, echo=True, drain=credit > 0)
            self.wait_until(lambda: link.flows > flows or link.error)


def _encode_offset(field: bytes) -> Encoded:
    return Encoded(b"\x00" + codec.encode(_OFFSET_FILTER) + from_field(field, like=0x80))
