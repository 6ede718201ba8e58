"""A channel: what is asked on it, and what the broker sends on it by itself."""

from __future__ import annotations

import struct
import time
from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import takewhile

from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.errors import closed, too_large
from brokers.rabbitmq.amqp.fields import Table, encode_table
from brokers.rabbitmq.amqp.wire import Wire
from brokers.rabbitmq.errors import BrokerError

_DELIVERY = struct.Struct(">QB")
# `rabbit_quorum_queue:stat/1` gives a leader 250 ms.
_LEADER_ANSWERS_WITHIN_S = 0.2
_COUNTED_AT_MOST = 10


@dataclass(slots=True)
class Delivery:
    """A message as it came: `properties` are the content header's bytes from the flags on."""

    tag: int
    redelivered: bool
    exchange: bytes
    routing_key: bytes
    properties: bytes = b""
    body: bytes = b""

    @property
    def size(self) -> int:
        """The bytes that it takes in memory: headers can be longer than the body."""
        return len(self.properties) + len(self.body)


@dataclass(slots=True)
class ReturnedMessage:
    """A mandatory message that no queue took; the confirm follows it and means nothing."""

    code: int
    reason: str
    exchange: bytes
    routing_key: bytes
    properties: bytes = b""
    body: bytes = b""


@dataclass(frozen=True, slots=True)
class Confirm:
    """The broker's word on publishes up to (`multiple`) or exactly `tag`: taken (`ok`) or refused."""

    tag: int
    multiple: bool
    ok: bool

    def covers(self, unconfirmed: Collection[int]) -> list[int]:
        """Return those of some ascending tags that this confirm settles. Confirms may come out of order."""
        if self.multiple:
            return list(takewhile(lambda tag: tag <= self.tag, unconfirmed))
        return [self.tag] if self.tag in unconfirmed else []


class Channel:
    """What came by itself waits in `deliveries`, `returned` and `confirms`; `cancelled` once the broker took the
    consumer away. `error` is set once the broker has closed the channel."""

    def __init__(self, connection: Wire, number: int) -> None:
        self.connection = connection
        self.number = number
        self.deliveries: deque[Delivery] = deque()
        self.returned: deque[ReturnedMessage] = deque()
        self.confirms: deque[Confirm] = deque()
        self.cancelled = False
        self.error: BrokerError | None = None
        self.published = 0
        self._transacted = False
        self._content: Delivery | ReturnedMessage | None = None
        self._got = False
        self._missing = 0
        self._parts: list[bytes] = []

    # Calls that wait for an answer

    def call(self, number: int, arguments: bytes, *expected: int) -> tuple[int, bytes]:
        """Call a method and wait for its answer. Raises BrokerError."""
        if self.error is not None:
            raise self.error
        return self.connection.call(f.method(self.number, number, arguments), expected, self)

    def count(self, queue: bytes) -> tuple[int, int]:
        """Return how many messages of a queue are ready, and how many consumers it has.

        RabbitMQ says 0 of a quorum queue whose leader has not answered it in time, so that a late 0 is asked for again.
        """
        request = b"\x00\x00" + f.short(queue) + b"\x01" + f.long(b"")
        for _ in range(_COUNTED_AT_MOST):
            began = time.monotonic()
            _, reply = self.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)
            ready, consumers = struct.unpack(">II", reply[-8:])
            if ready or time.monotonic() - began < _LEADER_ANSWERS_WITHIN_S:
                break
        return ready, consumers

    def exchange_exists(self, exchange: bytes) -> None:
        """Ask for an exchange passively. Raises NotFoundError, after which the channel is closed."""
        request = b"\x00\x00" + f.short(exchange) + f.short(b"direct") + b"\x01" + f.long(b"")
        self.call(f.EXCHANGE_DECLARE, request, f.EXCHANGE_DECLARE_OK)

    def declare(self, queue: bytes, arguments: Table = ()) -> None:
        """Declare a durable queue."""
        request = b"\x00\x00" + f.short(queue) + b"\x02" + f.long(encode_table(arguments))
        self.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)

    def bind(self, queue: bytes, exchange: bytes, key: bytes) -> None:
        """Bind a queue to an exchange."""
        request = b"\x00\x00" + f.short(queue) + f.short(exchange) + f.short(key) + b"\x00" + f.long(b"")
        self.call(f.QUEUE_BIND, request, f.QUEUE_BIND_OK)

    def delete(self, queue: bytes, *, only_empty: bool, only_unused: bool = False) -> int:
        """Delete a queue; return how many messages went with it. Quorum queues refuse both conditions."""
        bits = bytes((only_unused | only_empty << 1,))
        _, reply = self.call(f.QUEUE_DELETE, b"\x00\x00" + f.short(queue) + bits, f.QUEUE_DELETE_OK)
        return int.from_bytes(reply, "big")

    def purge(self, queue: bytes) -> int:
        """Delete all messages that are ready; return how many."""
        _, reply = self.call(f.QUEUE_PURGE, b"\x00\x00" + f.short(queue) + b"\x00", f.QUEUE_PURGE_OK)
        return int.from_bytes(reply, "big")

    def get(self, queue: bytes) -> Delivery | None:
        """Take one message, to be acknowledged or returned; None where none is ready."""
        number, _ = self.call(f.BASIC_GET, b"\x00\x00" + f.short(queue) + b"\x00", f.BASIC_GET_OK, f.BASIC_GET_EMPTY)
        return self.deliveries.pop() if number == f.BASIC_GET_OK else None

    def prefetch(self, count: int) -> None:
        """Bound what the broker sends without an acknowledgement; 0: unbounded."""
        self.call(f.BASIC_QOS, struct.pack(">IHB", 0, count, 0), f.BASIC_QOS_OK)

    def consume(self, queue: bytes, arguments: Table = (), *, auto_ack: bool = False, tag: bytes = b"") -> bytes:
        """Let the broker send; return the consumer's tag. The broker chooses one unless `tag` is given."""
        bits = bytes((auto_ack << 1,))
        request = b"\x00\x00" + f.short(queue) + f.short(tag) + bits + f.long(encode_table(arguments))
        _, reply = self.call(f.BASIC_CONSUME, request, f.BASIC_CONSUME_OK)
        return reply[1 : 1 + reply[0]]

    def cancel(self, consumer: bytes) -> None:
        """Let the broker send no more; what came until then waits in `deliveries`."""
        self.call(f.BASIC_CANCEL, f.short(consumer) + b"\x00", f.BASIC_CANCEL_OK)

    def confirm(self) -> None:
        """Have every publish confirmed from now on."""
        self.call(f.CONFIRM_SELECT, b"\x00", f.CONFIRM_SELECT_OK)

    # Sending without an answer

    def fits(self, properties: bytes) -> bool:
        """Tell whether a message with these properties can be published: headers and properties go in one frame.

        RabbitMQ ends the connection over a larger frame, and what was under way is in doubt then.
        """
        return f.header_frame_size(properties) <= self.connection.frame_max

    def publish(self, exchange: bytes, key: bytes, properties: bytes, body: bytes, *, mandatory: bool = True) -> int:
        """Queue a message for sending; return the tag that its confirm will bear.

        Raises TooLargeError where `fits` says no: nothing is sent, and the channel stays open.
        """
        if self.error is not None:
            raise self.error
        if not self.fits(properties):
            raise too_large(self.connection.where, len(properties), self.connection.frame_max)
        connection = self.connection
        connection.write(
            f.published(self.number, exchange, key, properties, body, connection.frame_max, 1 if mandatory else 0)
        )
        self.published += 1
        return self.published

    def ack(self, tag: int, *, multiple: bool = False) -> None:
        """Have the broker forget a message, or all up to it."""
        self._settle((f.settled(self.number, f.BASIC_ACK, tag, 1 if multiple else 0),))

    def ack_each(self, tags: Iterable[int]) -> None:
        """Have the broker forget messages that don't follow one another. Not on a channel for confirms.

        They go in one transaction. Of single acknowledgements a quorum queue takes some 30 at a time, and where the
        channel closes meanwhile, the messages of all others come back [measured on 3.10, 4.0 and 4.3].
        """
        if not self._transacted:
            self._transacted = True
            self.connection.write(f.method(self.number, f.TX_SELECT))
        self._settle(f.settled(self.number, f.BASIC_ACK, tag, 0) for tag in tags)

    def reject(self, tag: int, *, requeue: bool) -> None:
        """Reject a message as a consumer does that failed on it (basic.reject)."""
        self._settle((f.settled(self.number, f.BASIC_REJECT, tag, int(requeue)),))

    def give_back(self, tag: int, *, multiple: bool = False) -> None:
        """Return a message, or all up to it, to the queue (basic.nack)."""
        self._settle((f.settled(self.number, f.BASIC_NACK, tag, 3 if multiple else 2),))

    def close(self) -> None:
        """Close the channel: the broker returns what was not acknowledged."""
        if self.error is None:
            self.call(f.CHANNEL_CLOSE, b"\x00\xc8\x00\x00\x00\x00\x00", f.CHANNEL_CLOSE_OK)
            self.error = closed(200, "Warren closed the channel", self.connection.where, connection=False)

    def _settle(self, frames: Iterable[bytes]) -> None:
        self.connection.write(b"".join(frames))
        if self._transacted:
            self.connection.write(f.method(self.number, f.TX_COMMIT))

    # Receiving

    def take(self, kind: int, payload: bytes) -> None:
        """Take in a frame."""
        if kind == f.BODY:
            self._missing -= len(payload)
            if self._missing:
                self._parts.append(payload)
                return
            if self._parts:
                self._parts.append(payload)
                payload = b"".join(self._parts)
                self._parts = []
            self._complete(payload)
        elif kind == f.HEADER:
            self._missing = int.from_bytes(payload[4:12], "big")
            if self._content is not None:
                self._content.properties = payload[12:]
            if not self._missing:
                self._complete(b"")
        elif payload[:4] == b"\x00\x3c\x00\x3c":
            self._content = _delivery(payload, 5 + payload[4])
        else:
            self._method(int.from_bytes(payload[:4], "big"), payload)

    def _complete(self, body: bytes) -> None:
        content = self._content
        self._content = None
        if content is None:
            return
        content.body = body
        if isinstance(content, ReturnedMessage):
            self.returned.append(content)
            return
        self.deliveries.append(content)
        if self._got:
            self._got = False
            self.connection.answered(f.BASIC_GET_OK, b"")

    def _method(self, number: int, payload: bytes) -> None:
        if number in {f.BASIC_ACK, f.BASIC_NACK}:
            tag, bits = _DELIVERY.unpack_from(payload, 4)
            self.confirms.append(Confirm(tag, bool(bits & 1), number == f.BASIC_ACK))
        elif number == f.BASIC_GET_OK:
            self._content, self._got = _delivery(payload, 4), True
        elif number == f.BASIC_RETURN:
            self._content = _returned(payload)
        elif number == f.BASIC_CANCEL:
            self.cancelled = True
        elif number == f.CHANNEL_CLOSE:
            code = int.from_bytes(payload[4:6], "big")
            text = payload[7 : 7 + payload[6]].decode(errors="replace")
            method = struct.unpack(">HH", payload[-4:])
            self.error = closed(code, text, self.connection.where, connection=False, method=method)
            self.connection.write(f.method(self.number, f.CHANNEL_CLOSE_OK))
        elif number not in {f.TX_SELECT_OK, f.TX_COMMIT_OK}:  # nobody waits for these
            self.connection.answered(number, payload[4:])


def _delivery(payload: bytes, position: int) -> Delivery:
    tag, redelivered = _DELIVERY.unpack_from(payload, position)
    position += 9
    middle = position + 1 + payload[position]
    return Delivery(
        tag,
        redelivered != 0,
        payload[position + 1 : middle],
        payload[middle + 1 : middle + 1 + payload[middle]],
    )


def _returned(payload: bytes) -> ReturnedMessage:
    texts: list[bytes] = []
    position = 6
    for _ in range(3):
        end = position + 1 + payload[position]
        texts.append(payload[position + 1 : end])
        position = end
    return ReturnedMessage(int.from_bytes(payload[4:6], "big"), texts[0].decode(errors="replace"), texts[1], texts[2])
