"""One of a reader's channels: its subscription, its unacked messages and their acks.

A consumer that has finished reading can be paused: it stays subscribed, but is at its prefetch limit and receives
nothing. This is safer than canceling it, because a quorum queue doesn't requeue a canceled consumer's messages if the
consumer's node dies (before RabbitMQ 4.3). AMQP has no way to acknowledge without inviting another delivery, so a
paused consumer is canceled for one round trip to send acks. They are collected to make this rare.
"""

import math
from dataclasses import dataclass, field

from brokers.core import clock
from brokers.messages.reading.consuming.delivery_buffer import DeliveryBuffer
from brokers.rabbitmq.amqp10.switching import ConsumingChannel

# AMQP's highest prefetch count.
MAX_PREFETCH = 65_535
# Before this version, a quorum queue's channel crashes if a reused tag that holds messages receives another.
REUSES_TAGS = (3, 13)
# A paused consumer's acks wait at most this long, or until this many are due. A reconnect redelivers their messages.
_ACK_WITHIN_S = 1.0
_ACK_BATCH = 200


@dataclass(slots=True)
class ConsumerChannel:
    """An AMQP channel with one consumer, and the state of its deliveries."""

    channel: ConsumingChannel
    queue: bytes
    # How many messages may be unacked in addition to the `carried` ones, which earlier subscriptions hold.
    window: int = 0
    wanted: int = 0
    # The consumer tag. It becomes None when the consumer is paused or canceled.
    tag: bytes | None = None
    carried: int = 0
    # Numbers the channel's consumer tags.
    generation: int = 0
    # How many earlier tags hold the `retired` messages. `retired_tags` lists those that are still paused.
    holding_tags: int = 0
    retired: int = 0
    retired_tags: list[bytes] = field(default_factory=list)
    came: int = 0
    acknowledged: int = 0
    # The highest delivery tag acknowledged so far.
    highest: int = 0
    # The delivery tags whose acks have not been sent yet.
    due: list[int] = field(default_factory=list)
    held: set[int] = field(default_factory=set)
    # Holds the consumer tag instead of `tag` while the consumer is paused.
    parked: bytes | None = None
    # The sizes of the unacked messages that have been read, by tag. `size` is their sum.
    sizes: dict[int, int] = field(default_factory=dict)
    size: int = 0
    # When a paused consumer must send its acks.
    ack_by: float = math.inf
    # The deliveries that have arrived. `came` counts those that have been read.
    unread: DeliveryBuffer = field(default_factory=DeliveryBuffer)

    def __post_init__(self) -> None:
        self.channel.on_delivery = self.unread.append

    @property
    def unacknowledged(self) -> int:
        """How many messages the broker has delivered and still counts against the prefetch."""
        return self.came + len(self.unread) - self.acknowledged

    @property
    def is_full(self) -> bool:
        return self.unacknowledged >= self.carried + self.window

    @property
    def has_received_all(self) -> bool:
        return self.came + len(self.unread) >= self.wanted

    @property
    def acks_allowed(self) -> int:
        """How many more acks can be sent without inviting unwanted deliveries."""
        return self.wanted - self.carried - self.window - self.acknowledged

    @property
    def is_settled(self) -> bool:
        """Whether the caller has acknowledged or kept every delivered message."""
        return len(self.due) + len(self.held) >= self.unacknowledged

    def subscribe(self, window: int, count: int, *, can_reuse_tag: bool) -> None:
        """Request `count` more messages, `window` at a time. The channel's earlier messages must be settled.

        A quorum queue's consumer keeps its tag if possible, because brokers can limit the consumers per channel. The
        tag's held messages then count against the new prefetch.
        """
        channel = self.channel
        self.carried = len(self.held)
        held_by_tag = self.carried - self.retired
        if not can_reuse_tag or channel.cancelled or not 0 < held_by_tag <= MAX_PREFETCH - window:
            if held_by_tag and self.parked is not None:
                self.retired_tags.append(self.parked)
                self.parked = None
            self.generation += 1
            self.holding_tags += held_by_tag > 0
            self.retired = self.carried
        channel.set_prefetch(self.carried - self.retired + window)
        self.cancel_and_send_acks()
        channel.cancelled = False
        self.window = window
        self.wanted = self.came + count
        # RabbitMQ requeues in the alphabetical order of the tags.
        self.tag = channel.consume(self.queue, tag=b"warren-%08d" % self.generation)

    def acknowledge(self, tags: list[int]) -> None:
        self.due.extend(tags)
        self.ack_by = min(self.ack_by, clock.monotonic() + _ACK_WITHIN_S)
        if self.parked is None:
            self._send_deferred_acks()
        else:
            self.send_acks_if_needed()

    def send_acks_if_needed(self) -> None:
        """Send a paused consumer's acks once no more will follow, or they can't wait any longer."""
        if self.is_settled or len(self.due) >= _ACK_BATCH or clock.monotonic() >= self.ack_by:
            self.send_acks_and_resubscribe()

    def cancel_and_send_acks(self) -> None:
        """Cancel a paused consumer and send its acks. Canceling first prevents further deliveries."""
        tag, self.parked = self.parked, None
        if tag is not None and not self.channel.cancelled:
            self.channel.cancel_consumer(tag)
        self._send_deferred_acks()

    def send_acks_and_resubscribe(self) -> None:
        """Send a paused consumer's acks without letting it receive more messages.

        The consumer is canceled before the acks are sent. If it still has unacked messages, it is then resubscribed
        with the same consumer tag and a prefetch count of 1. A quorum queue treats it as being at its prefetch limit
        and sends it nothing (tested on RabbitMQ 3.10, 4.0 and 4.3).
        """
        tag, channel = self.parked, self.channel
        channel.set_prefetch(1)
        self.cancel_and_send_acks()
        if tag is not None and self.unacknowledged > self.retired and not channel.cancelled:
            self.parked = channel.consume(self.queue, tag=tag)

    def _send_deferred_acks(self) -> None:
        due = self.due
        if self.tag is not None:
            # Each ack allows one more delivery.
            due = due[: max(0, self.acks_allowed)]
        if not due:
            return
        last = max(due)
        if self.acknowledged + len(due) == last > self.highest:
            # Tags start at 1 and every tag up to `last` is settled, so one ack covers them all.
            self.channel.ack(last, multiple=True)
        else:
            self.channel.ack_messages_in_transaction(due)
        self.highest = max(self.highest, last)
        self.acknowledged += len(due)
        self.size -= sum([self.sizes.pop(tag, 0) for tag in due])
        del self.due[: len(due)]
        if not self.due:
            self.ack_by = math.inf
