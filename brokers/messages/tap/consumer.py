"""The AMQP side of a tap: a consumer on a stream, or on its own queue that is bound to the firehose.

Every copy is consumed at once, because RabbitMQ counts a copy that it drops like a lost message.
"""

from typing import Final

from brokers.core import clock
from brokers.messages.errors import TapError
from brokers.messages.tap import queue
from brokers.messages.tap.buffer import TapBuffer, TokenBucket
from brokers.messages.tap.firehose import TRACE_EXCHANGE, FirehoseFilter
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.amqp10.switching import Protocol, open_channel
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
_DRAIN_S: Final = 3.0
_TOO_FAST: Final = "Messages arrived faster than Warren could read them."
_TAG: Final = TAP_CONSUMER_TAG.encode()


class TapConsumer:
    """Use from one thread. Without `firehose`, `name` is a stream. All methods raise BrokerError."""

    def __init__(
        self, connection: Connection, protocol: Protocol, name: str, buffer: TapBuffer, firehose: FirehoseFilter | None
    ) -> None:
        self._connection = connection
        self._name = name.encode()
        self._buffer = buffer
        self._firehose = firehose
        self._is_bound = False
        self._rate = TokenBucket(MAX_RATE, MAX_RATE * _BURST_S)
        self._byte_rate = TokenBucket(MAX_BYTE_RATE, MAX_BYTE_RATE * _BURST_S)
        # 0 means automatic acks.
        self._prefetch = 0 if firehose else _STREAM_PREFETCH
        self._unacked_tag = 0
        self._full_windows = 0
        self._recent_count = 0
        self._recent_bytes = 0
        self._counted_at = clock.monotonic()
        if firehose:
            connection.declare_exclusive_queue(name, queue.build_queue_arguments(name))
        self._channel = open_channel(connection, protocol)
        self._channel.on_delivery = self._handle_delivery
        self._subscribe()

    def receive(self, timeout_s: float = 0) -> None:
        self._connection.process_events(0 if self._unacked_tag else timeout_s)
        if self._unacked_tag and self._channel.error is None:
            self._channel.ack(self._unacked_tag, multiple=True)
            self._unacked_tag = 0
            self._channel.connection.flush()

    def check(self) -> None:
        """Raise TapError if the consumer has ended, or the traffic is too heavy."""
        if self._channel.error is not None:
            raise self._channel.error
        if self._channel.cancelled:
            raise TapError("RabbitMQ canceled the tap’s consumer, because its queue was deleted or is unavailable.")
        if self._recent_count and clock.monotonic() - self._counted_at > _BACKLOG_INTERVAL_S:
            self._check_traffic()

    def set_bound(self, *, is_bound: bool) -> None:
        if self._firehose and is_bound != self._is_bound:
            requests = self._connection.get_request_channel()
            change = requests.bind_queue if is_bound else requests.unbind_queue
            change(self._name, TRACE_EXCHANGE, self._firehose.binding_key)
            self._is_bound = is_bound

    def remove_queue(self) -> None:
        """Receive the copies that are still queued, and raise TapError if that takes too long."""
        if not self._firehose:
            return
        self.set_bound(is_bound=False)
        deadline = clock.monotonic() + _DRAIN_S
        while self._count_ready() and clock.monotonic() < deadline:
            self.receive(0.05)
        if self._channel.error is None:
            # The reply follows the deliveries that have already left the queue.
            self._channel.cancel_consumer(_TAG)
        if self._connection.get_request_channel().delete_queue(self._name, only_empty=False):
            raise TapError(_TOO_FAST)

    def _count_ready(self) -> int:
        return self._connection.get_request_channel().fetch_queue_counts(self._name)[0]

    def _subscribe(self) -> None:
        offset = () if self._firehose else ((b"x-stream-offset", Field("S", b"next")),)
        self._channel.set_prefetch(self._prefetch)
        if isinstance(self._channel, Receiver):
            self._channel.consume(self._name, offset, tag=_TAG)
        else:
            self._channel.consume(self._name, offset, auto_ack=not self._prefetch, tag=_TAG)

    def _handle_delivery(self, delivery: Delivery) -> None:
        self._recent_count += 1
        self._recent_bytes += delivery.size
        if not self._firehose:
            self._buffer.add(delivery)
        elif original := self._firehose.unwrap(delivery):
            self._buffer.add(*original)
        if self._prefetch:
            self._unacked_tag = delivery.tag

    def _check_traffic(self) -> None:
        if self._rate.spend(self._recent_count) < 0 or self._byte_rate.spend(self._recent_bytes) < 0:
            raise TapError(f"Traffic exceeded a tap’s limit of {MAX_RATE:,} messages or {MAX_BYTE_RATE >> 20} MiB/s.")
        average_size = max(1, self._recent_bytes // self._recent_count)
        self._recent_count = 0
        self._recent_bytes = 0
        self._counted_at = clock.monotonic()
        if self._firehose:
            self._check_backlog(average_size)
        else:
            self._check_stream_lag()

    def _check_stream_lag(self) -> None:
        """AMQP reports no lag. A reader is behind if each round trip keeps filling its prefetch window."""
        if isinstance(self._channel, Receiver):
            self._channel.wait_for_deliveries()
        else:
            self._channel.set_prefetch(self._prefetch)
        self._full_windows = self._full_windows + 1 if self._recent_count >= self._prefetch / 2 else 0
        if self._full_windows > _MAX_FULL_WINDOWS:
            raise TapError(_TOO_FAST)

    def _check_backlog(self, average_size: int) -> None:
        ready = self._count_ready()
        if ready > queue.MAX_LENGTH // 4 or ready * average_size > queue.MAX_BYTES // 2:
            raise TapError(_TOO_FAST)
        prefetch = max(1, _UNACKED_BYTES // average_size) if average_size > _LARGEST_AUTO_ACKED else 0
        if not self._prefetch / 2 <= prefetch <= self._prefetch * 2:
            self._channel.cancel_consumer(_TAG)
            self.receive()
            self._prefetch = prefetch
            self._subscribe()
