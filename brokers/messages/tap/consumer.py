"""The AMQP side of a tap: its exchange, queue, bindings and consumer.

Every copy is consumed at once, because RabbitMQ counts a copy that it drops like a lost message.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from brokers.core import clock
from brokers.messages.errors import TapError
from brokers.messages.tap import queue
from brokers.messages.tap.bindings import BindingCopy
from brokers.messages.tap.buffer import TapBuffer, TokenBucket
from brokers.messages.tap.custody import Custody
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import Field, Table
from brokers.rabbitmq.amqp.json_fields import table_from_json
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.own_queues import TAP_CONSUMER_TAG

MAX_RATE: Final = 15_000
MAX_BYTE_RATE: Final = 20 << 20
_BURST_S: Final = 3
_STREAM_PREFETCH: Final = 1000
_MAX_FULL_WINDOWS: Final = 12
# Automatic acks cost the broker much less, but it then holds up to 200 unsent messages outside the queue's limits.
_LARGEST_AUTO_ACKED: Final = 80_000
_UNACKED_BYTES: Final = 16 << 20
_BACKLOG_INTERVAL_S: Final = 0.25
# A message that was routed to a deleted queue is nacked, so those in flight get time to arrive.
_SETTLE_S: Final = 0.25
_DRAIN_S: Final = 3.0
TOO_FAST: Final = "Messages arrived faster than Warren could read them."
_TAG: Final = TAP_CONSUMER_TAG.encode()


class TapConsumer:
    """Use from one thread. Other threads may read `bound` and `forbidden`. All methods raise BrokerError."""

    def __init__(
        self, connection: Connection, name: str, buffer: TapBuffer, custody: Custody, *, is_stream: bool
    ) -> None:
        self.bound: frozenset[BindingCopy] = frozenset()
        self.forbidden: frozenset[BindingCopy] = frozenset()
        self._connection = connection
        self._name = name.encode()
        self._buffer = buffer
        self._custody = custody
        self._is_stream = is_stream
        self._rate = TokenBucket(MAX_RATE, MAX_RATE * _BURST_S)
        self._byte_rate = TokenBucket(MAX_BYTE_RATE, MAX_BYTE_RATE * _BURST_S)
        # 0 means automatic acks.
        self._prefetch = _STREAM_PREFETCH if is_stream else 0
        self._unacked_tag = 0
        self._full_windows = 0
        self._recent_count = 0
        self._recent_bytes = 0
        self._counted_at = clock.monotonic()
        if not is_stream:
            connection.declare_exclusive_queue(name, queue.build_queue_arguments(name))
            # See `slots` for this exchange's purpose. The federation plugin ignores internal exchanges.
            requests = connection.get_request_channel()
            requests.declare_internal_fanout(self._name, queue.build_exchange_arguments(name))
            requests.bind_queue(self._name, self._name, b"")
        self._channel = connection.channel()
        self._channel.on_delivery = self._handle_delivery
        self._subscribe()

    def receive(self, timeout_s: float = 0) -> None:
        self._connection.process_events(0 if self._unacked_tag else timeout_s)
        if self._unacked_tag and self._channel.error is None:
            self._channel.ack(self._unacked_tag, multiple=True)
            self._unacked_tag = 0
            self._connection.flush()

    def check(self) -> None:
        """Raise TapError if the consumer has ended, or the traffic is too heavy."""
        if self._channel.error is not None:
            raise self._channel.error
        if self._channel.cancelled:
            raise TapError("RabbitMQ canceled the tap’s consumer, because its queue was deleted or is unavailable.")
        if self._recent_count and clock.monotonic() - self._counted_at > _BACKLOG_INTERVAL_S:
            self._check_traffic()

    def unbind_all_except(self, wanted: Collection[BindingCopy]) -> None:
        for copy in self.bound.difference(wanted):
            self._connection.get_request_channel().unbind_exchange(self._name, *_encode_binding(copy))
            self.bound -= {copy}
            self.receive()

    def bind(self, copy: BindingCopy) -> None:
        try:
            self._connection.get_request_channel().bind_exchange(self._name, *_encode_binding(copy))
        except ForbiddenError:
            self.forbidden |= {copy}
        except NotFoundError:
            # If the source was just deleted, so was the original binding. Only the tap's own exchange matters.
            self._connection.get_request_channel().check_exchange_exists(self._name)
        else:
            self.bound |= {copy}

    def drain(self) -> bool:
        """Receive the messages that were routed to the tap until now. Return False if that takes too long."""
        settled_at = clock.monotonic() + _SETTLE_S
        while clock.monotonic() < settled_at:
            self.receive(0.05)
        goal = None
        while self._channel.error is None and not self._channel.cancelled and clock.monotonic() < settled_at + _DRAIN_S:
            ready, _ = self._connection.get_request_channel().fetch_queue_counts(self._name)
            # The reply to this request follows the deliveries that have already left the queue.
            self._channel.set_prefetch(self._prefetch)
            goal = goal or self._buffer.received + ready
            if not ready or self._buffer.received >= goal:
                return True
            self.receive(0.05)
        return False

    def remove_queue(self) -> bool:
        """Return whether all of the queue's messages were received."""
        if self._is_stream:
            return True
        # This removes all bindings at once.
        self._connection.get_request_channel().delete_exchange(self._name)
        is_drained = self.drain()
        if self._channel.error is None:
            self._channel.cancel_consumer(_TAG)
            self.receive()
        unread = self._connection.get_request_channel().delete_queue(self._name, only_empty=False)
        self._buffer.count_unread(unread)
        return is_drained and not unread

    def _subscribe(self) -> None:
        offset = ((b"x-stream-offset", Field("S", b"next")),) if self._is_stream else ()
        self._channel.set_prefetch(self._prefetch)
        self._channel.consume(self._name, offset, auto_ack=not self._prefetch, tag=_TAG)

    def _handle_delivery(self, delivery: Delivery) -> None:
        self._recent_count += 1
        self._recent_bytes += delivery.size
        self._buffer.add(delivery)
        if not self._is_stream:
            self._custody.add(delivery)
        if self._prefetch:
            self._unacked_tag = delivery.tag

    def _check_traffic(self) -> None:
        if self._rate.spend(self._recent_count) < 0 or self._byte_rate.spend(self._recent_bytes) < 0:
            raise TapError(f"Traffic exceeded a tap’s limit of {MAX_RATE:,} messages or {MAX_BYTE_RATE >> 20} MiB/s.")
        average_size = max(1, self._recent_bytes // self._recent_count)
        self._recent_count = 0
        self._recent_bytes = 0
        self._counted_at = clock.monotonic()
        if self._is_stream:
            self._check_stream_lag()
        else:
            self._check_backlog(average_size)

    def _check_stream_lag(self) -> None:
        """AMQP reports no lag. A reader is behind if each round trip keeps filling its prefetch window."""
        self._channel.set_prefetch(self._prefetch)
        self._full_windows = self._full_windows + 1 if self._recent_count >= self._prefetch / 2 else 0
        if self._full_windows > _MAX_FULL_WINDOWS:
            raise TapError(TOO_FAST)

    def _check_backlog(self, average_size: int) -> None:
        ready, _ = self._connection.get_request_channel().fetch_queue_counts(self._name)
        if ready > queue.MAX_LENGTH // 4 or ready * average_size > queue.MAX_BYTES // 2:
            raise TapError(TOO_FAST)
        prefetch = max(1, _UNACKED_BYTES // average_size) if average_size > _LARGEST_AUTO_ACKED else 0
        if not self._prefetch / 2 <= prefetch <= self._prefetch * 2:
            self._channel.cancel_consumer(_TAG)
            self.receive()
            self._prefetch = prefetch
            self._subscribe()


def _encode_binding(copy: BindingCopy) -> tuple[bytes, bytes, Table]:
    return copy.exchange.encode(), copy.key.encode(), table_from_json(dict(copy.arguments), "arguments")
