"""An AMQP 0-9-1 channel, which sends methods and buffers incoming deliveries, returns and confirms."""

import struct
from collections import deque
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from itertools import takewhile

from brokers.core import clock
from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.errors import build_close_error, build_frame_too_large_error
from brokers.rabbitmq.amqp.fields import Table, encode_table
from brokers.rabbitmq.amqp.wire import FrameTransport
from brokers.rabbitmq.errors import BrokerError, ForbiddenError

_DELIVERY = struct.Struct(">QB")
# `rabbit_quorum_queue:stat/1` waits 250 ms for the leader.
_LEADER_ANSWERS_WITHIN_S = 0.2
_COUNTED_AT_MOST = 10
_PUBLISH = (60, 40)


@dataclass(slots=True)
class Delivery:
    """A delivered message. `properties` holds the raw content header, starting at the property flags.

    `obstacle` says why the message must stay in its queue: a handler might not get the same message from this form.
    """

    tag: int
    redelivered: bool
    exchange: bytes
    routing_key: bytes
    properties: bytes = b""
    body: bytes = b""
    obstacle: str = ""

    @property
    def size(self) -> int:
        """The size in bytes, including the properties, since headers can be larger than the body."""
        return len(self.properties) + len(self.body)


@dataclass(slots=True)
class ReturnedMessage:
    """A mandatory message that the broker returned as unroutable.

    The broker confirms returned messages too, so a confirm alone doesn't prove that a message reached a queue.
    """

    code: int
    reason: str
    exchange: bytes
    routing_key: bytes
    properties: bytes = b""
    body: bytes = b""


@dataclass(frozen=True, slots=True)
class Confirm:
    """A publisher confirm: an ack if `ok`, otherwise a nack. With `multiple`, it also applies to all lower tags."""

    tag: int
    multiple: bool
    ok: bool

    def get_settled_tags(self, unconfirmed: Collection[int]) -> list[int]:
        """Return the delivery tags in `unconfirmed` that this confirm applies to.

        `unconfirmed` must be sorted in ascending order. It may have gaps, because confirms can arrive out of order.
        """
        if self.multiple:
            return list(takewhile(lambda tag: tag <= self.tag, unconfirmed))
        return [self.tag] if self.tag in unconfirmed else []


class Channel:
    """An AMQP channel.

    Incoming messages and confirms are buffered in `deliveries`, `returned` and `confirms`. `cancelled` is set when the
    broker cancels the consumer, and `error` is set when the channel is closed.
    """

    def __init__(self, connection: FrameTransport, number: int) -> None:
        self.connection = connection
        self.number = number
        self.deliveries: deque[Delivery] = deque()
        # Set this to handle deliveries as they arrive, even while a call waits for its reply.
        self.on_delivery: Callable[[Delivery], None] | None = None
        self.returned: deque[ReturnedMessage] = deque()
        self.confirms: deque[Confirm] = deque()
        self.cancelled = False
        self.error: BrokerError | None = None
        # The broker's error text, if it closed the channel because a publish was not permitted.
        self.publish_refusal = b""
        self.published = 0
        self._transacted = False
        self._content: Delivery | ReturnedMessage | None = None
        self._got = False
        self._missing = 0
        self._parts: list[bytes] = []

    # Synchronous methods

    def call(self, number: int, arguments: bytes, *expected: int) -> tuple[int, bytes]:
        """Send an AMQP method and wait for the reply. Raises BrokerError."""
        if self.error is not None:
            raise self.error
        return self.connection.call(f.build_method_frame(self.number, number, arguments), expected, self)

    def fetch_queue_counts(self, queue: bytes) -> tuple[int, int]:
        """Return a queue's ready message count and consumer count.

        RabbitMQ wrongly reports 0 messages if a quorum queue's leader times out. The request is therefore repeated if
        the reply is slow and its message count is 0.
        """
        request = b"\x00\x00" + f.encode_shortstr(queue) + b"\x01" + f.encode_longstr(b"")
        for _ in range(_COUNTED_AT_MOST):
            began = clock.monotonic()
            _, reply = self.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)
            ready, consumers = struct.unpack(">II", reply[-8:])
            if ready or clock.monotonic() - began < _LEADER_ANSWERS_WITHIN_S:
                break
        return ready, consumers

    def check_exchange_exists(self, exchange: bytes) -> None:
        """Raise NotFoundError if an exchange doesn't exist. This passive declare then also closes the channel."""
        request = (
            b"\x00\x00" + f.encode_shortstr(exchange) + f.encode_shortstr(b"direct") + b"\x01" + f.encode_longstr(b"")
        )
        self.call(f.EXCHANGE_DECLARE, request, f.EXCHANGE_DECLARE_OK)

    def declare_auto_delete_fanout(self, exchange: bytes) -> None:
        """Declare a durable fanout exchange that RabbitMQ deletes with its last binding."""
        names = f.encode_shortstr(exchange) + f.encode_shortstr(b"fanout")
        self.call(f.EXCHANGE_DECLARE, b"\x00\x00" + names + b"\x06" + f.encode_longstr(b""), f.EXCHANGE_DECLARE_OK)

    def delete_unused_exchange(self, exchange: bytes) -> None:
        self.call(f.EXCHANGE_DELETE, b"\x00\x00" + f.encode_shortstr(exchange) + b"\x01", f.EXCHANGE_DELETE_OK)

    def unbind_exchange(self, destination: bytes, source: bytes, key: bytes) -> None:
        self.call(f.EXCHANGE_UNBIND, _encode_binding(destination, source, key), f.EXCHANGE_UNBIND_OK)

    def declare_queue(self, queue: bytes, arguments: Table = ()) -> None:
        """Declare a durable queue."""
        request = b"\x00\x00" + f.encode_shortstr(queue) + b"\x02" + f.encode_longstr(encode_table(arguments))
        self.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)

    def bind_queue(self, queue: bytes, exchange: bytes, key: bytes) -> None:
        self.call(f.QUEUE_BIND, _encode_binding(queue, exchange, key), f.QUEUE_BIND_OK)

    def unbind_queue(self, queue: bytes, exchange: bytes, key: bytes) -> None:
        names = b"".join(map(f.encode_shortstr, (queue, exchange, key)))
        self.call(f.QUEUE_UNBIND, b"\x00\x00" + names + f.encode_longstr(b""), f.QUEUE_UNBIND_OK)

    def publish_and_roll_back(self, exchange: bytes, key: bytes) -> None:
        """Raise the error that publishing would cause, without delivering a message."""
        self._enable_transactions()
        self.publish(exchange, key, b"\x00\x00", b"", mandatory=False)
        self.call(f.TX_ROLLBACK, b"", f.TX_ROLLBACK_OK)

    def delete_queue(self, queue: bytes, *, only_empty: bool, only_unused: bool = False) -> int:
        """Delete a queue and return its message count. Quorum queues don't support the `only_` options."""
        bits = bytes((only_unused | only_empty << 1,))
        _, reply = self.call(f.QUEUE_DELETE, b"\x00\x00" + f.encode_shortstr(queue) + bits, f.QUEUE_DELETE_OK)
        return int.from_bytes(reply, "big")

    def purge(self, queue: bytes) -> int:
        """Delete a queue's ready messages and return the number deleted."""
        _, reply = self.call(f.QUEUE_PURGE, b"\x00\x00" + f.encode_shortstr(queue) + b"\x00", f.QUEUE_PURGE_OK)
        return int.from_bytes(reply, "big")

    def get(self, queue: bytes) -> Delivery | None:
        """Fetch one message without acknowledging it, or return None if no message is ready."""
        number, _ = self.call(
            f.BASIC_GET, b"\x00\x00" + f.encode_shortstr(queue) + b"\x00", f.BASIC_GET_OK, f.BASIC_GET_EMPTY
        )
        return self.deliveries.pop() if number == f.BASIC_GET_OK else None

    def set_prefetch(self, count: int) -> None:
        """Limit the number of unacknowledged deliveries. 0 means unlimited."""
        self.call(f.BASIC_QOS, struct.pack(">IHB", 0, count, 0), f.BASIC_QOS_OK)

    def consume(self, queue: bytes, arguments: Table = (), *, auto_ack: bool = False, tag: bytes = b"") -> bytes:
        """Start a consumer and return its consumer tag. The broker generates a tag if none is given."""
        bits = bytes((auto_ack << 1,))
        request = (
            b"\x00\x00"
            + f.encode_shortstr(queue)
            + f.encode_shortstr(tag)
            + bits
            + f.encode_longstr(encode_table(arguments))
        )
        _, reply = self.call(f.BASIC_CONSUME, request, f.BASIC_CONSUME_OK)
        return reply[1 : 1 + reply[0]]

    def cancel_consumer(self, consumer: bytes) -> None:
        """Cancel a consumer. Messages that were already received stay in `deliveries`."""
        self.call(f.BASIC_CANCEL, f.encode_shortstr(consumer) + b"\x00", f.BASIC_CANCEL_OK)

    def enable_confirms(self) -> None:
        self.call(f.CONFIRM_SELECT, b"\x00", f.CONFIRM_SELECT_OK)

    # Asynchronous methods

    def can_publish(self, properties: bytes) -> bool:
        """Return whether a message's headers and properties fit in one AMQP frame.

        RabbitMQ closes the connection if a frame is too large, and any unconfirmed messages may then be lost.
        """
        return len(properties) + f.HEADER_OVERHEAD <= self.connection.frame_max

    def publish(self, exchange: bytes, key: bytes, properties: bytes, body: bytes, *, mandatory: bool = True) -> int:
        """Buffer a message for sending and return the delivery tag that its confirm will have.

        If the properties don't fit in one frame, this raises TooLargeError, sends nothing and keeps the channel open.
        """
        if self.error is not None:
            raise self.error
        if not self.can_publish(properties):
            raise build_frame_too_large_error(self.connection.where, len(properties), self.connection.frame_max)
        connection = self.connection
        connection.write(
            f.build_publish_frames(
                self.number, exchange, key, properties, body, connection.frame_max, 1 if mandatory else 0
            )
        )
        self.published += 1
        return self.published

    def ack(self, tag: int, *, multiple: bool = False) -> None:
        """Acknowledge a message, or all messages up to `tag` if `multiple` is true."""
        self._send_ack_or_reject_frames(
            (f.build_ack_or_reject_frame(self.number, f.BASIC_ACK, tag, 1 if multiple else 0),)
        )

    def ack_messages_in_transaction(self, tags: Iterable[int]) -> None:
        """Acknowledge each of the given messages inside an AMQP transaction.

        Without a transaction, acks could be lost: a quorum queue processes only about 30 at a time, and closing the
        channel requeues the messages whose acks are still waiting (seen on RabbitMQ 3.10, 4.0 and 4.3). Don't call this
        on a channel that has publisher confirms enabled.
        """
        self._enable_transactions()
        self._send_ack_or_reject_frames(f.build_ack_or_reject_frame(self.number, f.BASIC_ACK, tag, 0) for tag in tags)

    def reject(self, tag: int, *, requeue: bool = False) -> None:
        """Reject a message with basic.reject, as a failing consumer would."""
        self._send_ack_or_reject_frames((f.build_ack_or_reject_frame(self.number, f.BASIC_REJECT, tag, int(requeue)),))

    def requeue(self, tag: int, *, multiple: bool = False) -> None:
        """Requeue a message with basic.nack, or all messages up to `tag` if `multiple` is true."""
        self._send_ack_or_reject_frames(
            (f.build_ack_or_reject_frame(self.number, f.BASIC_NACK, tag, 3 if multiple else 2),)
        )

    def close(self) -> None:
        """Close the channel. The broker requeues any unacknowledged messages."""
        if self.error is None:
            self.call(f.CHANNEL_CLOSE, b"\x00\xc8\x00\x00\x00\x00\x00", f.CHANNEL_CLOSE_OK)
            self.error = build_close_error(200, "Warren closed the channel", self.connection.where, connection=False)

    def _enable_transactions(self) -> None:
        if not self._transacted:
            self._transacted = True
            self.connection.write(f.build_method_frame(self.number, f.TX_SELECT))

    def _send_ack_or_reject_frames(self, frames: Iterable[bytes]) -> None:
        self.connection.write(b"".join(frames))
        if self._transacted:
            self.connection.write(f.build_method_frame(self.number, f.TX_COMMIT))

    # Incoming frames

    def handle_frame(self, kind: int, payload: bytes) -> None:
        if kind == f.BODY:
            self._missing -= len(payload)
            if self._missing:
                self._parts.append(payload)
                return
            if self._parts:
                self._parts.append(payload)
                payload = b"".join(self._parts)
                self._parts = []
            self._finish_receiving_message(payload)
        elif kind == f.HEADER:
            self._missing = int.from_bytes(payload[4:12], "big")
            if self._content is not None:
                self._content.properties = payload[12:]
            if not self._missing:
                self._finish_receiving_message(b"")
        elif payload[:4] == b"\x00\x3c\x00\x3c":
            self._content = _parse_delivery(payload, 5 + payload[4])
        else:
            self._handle_method(int.from_bytes(payload[:4], "big"), payload)

    def _finish_receiving_message(self, body: bytes) -> None:
        content = self._content
        self._content = None
        if content is None:
            return
        content.body = body
        if isinstance(content, ReturnedMessage):
            self.returned.append(content)
            return
        handle = self.on_delivery or self.deliveries.append
        handle(content)
        self.connection.received += 1
        if self._got:
            self._got = False
            self.connection.store_reply(f.BASIC_GET_OK, b"")

    def _handle_method(self, number: int, payload: bytes) -> None:
        if number in {f.BASIC_ACK, f.BASIC_NACK}:
            tag, bits = _DELIVERY.unpack_from(payload, 4)
            self.confirms.append(Confirm(tag, bool(bits & 1), number == f.BASIC_ACK))
        elif number == f.BASIC_GET_OK:
            self._content, self._got = _parse_delivery(payload, 4), True
        elif number == f.BASIC_RETURN:
            self._content = _parse_returned_message(payload)
        elif number == f.BASIC_CANCEL:
            self.cancelled = True
        elif number == f.CHANNEL_CLOSE:
            code = int.from_bytes(payload[4:6], "big")
            text = payload[7 : 7 + payload[6]].decode(errors="replace")
            method = struct.unpack(">HH", payload[-4:])
            self.error = build_close_error(code, text, self.connection.where, connection=False, method=method)
            if method == _PUBLISH and isinstance(self.error, ForbiddenError):
                self.publish_refusal = payload[7 : 7 + payload[6]]
            self.connection.write(f.build_method_frame(self.number, f.CHANNEL_CLOSE_OK))
        elif number not in {f.TX_SELECT_OK, f.TX_COMMIT_OK}:  # no call waits for these replies
            self.connection.store_reply(number, payload[4:])


def _encode_binding(destination: bytes, source: bytes, key: bytes) -> bytes:
    names = b"".join(map(f.encode_shortstr, (destination, source, key)))
    return b"\x00\x00" + names + b"\x00" + f.encode_longstr(b"")


def _parse_delivery(payload: bytes, position: int) -> Delivery:
    tag, redelivered = _DELIVERY.unpack_from(payload, position)
    position += 9
    middle = position + 1 + payload[position]
    return Delivery(
        tag,
        redelivered != 0,
        payload[position + 1 : middle],
        payload[middle + 1 : middle + 1 + payload[middle]],
    )


def _parse_returned_message(payload: bytes) -> ReturnedMessage:
    texts: list[bytes] = []
    position = 6
    for _ in range(3):
        end = position + 1 + payload[position]
        texts.append(payload[position + 1 : end])
        position = end
    return ReturnedMessage(int.from_bytes(payload[4:6], "big"), texts[0].decode(errors="replace"), texts[1], texts[2])
