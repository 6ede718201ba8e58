"""Reading a queue's messages in order, so many and no more, each to be acknowledged or returned later.

RabbitMQ sends a consumer as many messages as its prefetch allows, and one more for each acknowledgement. So that no
message is touched that nobody asked for, the last acknowledgements wait until everything wanted has come. Messages that
stay unacknowledged take up the prefetch; where they take half of it, a new channel goes on.

A quorum queue does not take back what a cancelled consumer holds when that consumer's node dies. So a consumer that
should receive no more is *parked*: it stays subscribed with its prefetch used up until its messages are settled.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.errors import BrokerError, ForbiddenError

# A quorum queue sends no consumer more than about 2,000 unacknowledged messages.
WINDOW = 1000
# A queue that sends nothing for so long is asked whether it has anything left; seconds.
_SILENCE_S = 0.5
_COMES_WITHIN_S = 3.0
_DROPPED_WITHIN_S = 1.0

# A quorum queue keeps the order of returned messages that came by basic.get only up to 32 on a channel [measured on
# 4.0 and 4.3].
_ON_A_CHANNEL = 30


@dataclass(slots=True)
class ConsumerChannel:
    """A channel with one consumer. `tag` is None once it receives no more; `parked` is its tag while it is parked.

    `due` are acknowledgements that wait until all `wanted` messages have come; `highest` is the last tag that was
    acknowledged.
    """

    channel: Channel
    window: int
    wanted: int
    tag: bytes | None
    came: int = 0
    acknowledged: int = 0
    highest: int = 0
    due: list[int] = field(default_factory=list)
    held: set[int] = field(default_factory=set)
    parked: bytes | None = None

    @property
    def unacknowledged(self) -> int:
        """How many messages the broker has delivered and still counts against the prefetch."""
        return self.came + len(self.channel.deliveries) - self.acknowledged


class Reader:
    """Reads `left` messages of a queue from its head. `read` brings what has come; each message is then either `done`
    with, or on `hold` and returned in order by `give_back`. `exhausted` is set once no more will come.

    `window` is how many messages a channel may hold. `may_go_on` is called before each further channel opens.
    `parks`: see `QueueFacts.strands_on_cancel`.
    """

    def __init__(
        self,
        connection: Connection,
        queue: bytes,
        max_count: int,
        window: int = WINDOW,
        may_go_on: Callable[[], None] | None = None,
        *,
        parks: bool = False,
    ) -> None:
        self.connection = connection
        self.queue = queue
        self.left = max_count
        self.window = max(1, window)
        self.exhausted = max_count <= 0
        self._consumers: list[ConsumerChannel] = []
        self._may_go_on = may_go_on
        self._parks = parks
        self._asking: Channel | None = None
        self._heard_at = time.monotonic()
        if max_count > 0:
            self._open()

    def want_more(self, count: int) -> None:
        """Read so many messages more than was said before."""
        self.left += count
        self.exhausted = self.exhausted and self.left <= 0
        if self._consumers and self._consumers[-1].tag is not None:
            self._consumers[-1].wanted += count

    def read(self) -> tuple[ConsumerChannel, list[Delivery]] | None:
        """Return what has come since, all of one channel; None where nothing has. Raises BrokerError.

        Call `pump` on the connection between calls.
        """
        if self.exhausted:
            return None
        consumer = self._consumers[-1]
        channel = consumer.channel
        if channel.error is not None:
            raise channel.error
        if not channel.deliveries:
            self._go_on(consumer)
            return None
        self._heard_at = time.monotonic()
        came = list(channel.deliveries)
        channel.deliveries.clear()
        consumer.came += len(came)
        self.left -= len(came)
        if channel.cancelled or consumer.came >= consumer.wanted:
            self._stop(consumer)
        return consumer, came

    def done(self, consumer: ConsumerChannel, tags: list[int]) -> None:
        """Have the broker forget messages, by their tags."""
        consumer.due.extend(tags)
        if consumer.parked is None:
            self._acknowledge(consumer)
        else:
            self._repark(consumer)

    def hold(self, consumer: ConsumerChannel, tags: Iterable[int]) -> None:
        """Keep messages unacknowledged until `give_back`."""
        consumer.held.update(tags)

    @property
    def holding(self) -> int:
        """How many messages will go back: those that are kept, and those that came and were not read."""
        return sum(len(consumer.held) + len(consumer.channel.deliveries) for consumer in self._consumers)

    @property
    def owes(self) -> bool:
        """Tell whether acknowledgements wait until the last messages have been read."""
        return any(consumer.due for consumer in self._consumers)

    @property
    def is_parked(self) -> bool:
        """Whether a consumer is parked. Each `done` cancels it for a moment, so acknowledge in batches."""
        return any(consumer.parked is not None for consumer in self._consumers)

    def widen(self, window: int) -> None:
        """Hold so many messages on a channel from the next one on."""
        self.window = max(1, window)
        if self._consumers:
            self._stop(self._consumers[-1])

    def stop(self) -> None:
        """Ask for no more messages. What has come already can still be read."""
        self.left = 0
        if self._consumers:
            self._stop(self._consumers[-1])

    def unread(self) -> list[tuple[ConsumerChannel, list[Delivery]]]:
        """Ask for no more messages, and return those that had come already."""
        try:
            self._let_come()
            self.stop()
        except BrokerError:
            if self.connection.error is None:
                raise
            # Over a connection that has ended no more will come.
        pending = [
            (consumer, list(consumer.channel.deliveries)) for consumer in self._consumers if consumer.channel.deliveries
        ]
        for consumer, came in pending:
            consumer.came += len(came)
            consumer.channel.deliveries.clear()
        return pending

    def give_back(self, *, by_closing: bool = False) -> None:
        """Return what is kept or was not read, in the order in which it came.

        `by_closing` closes the channels instead of a basic.nack: see `brokers.messages.look_plan.GiveBack`.
        """
        for consumer in self._consumers:
            self._stop(consumer)
        for consumer in self._consumers:
            if not by_closing:
                self._unpark(consumer)
            last = max([*consumer.held, *(letter.tag for letter in consumer.channel.deliveries)], default=0)
            if last and not by_closing:
                # All that is unacknowledged on this channel: one frame, and the order is kept.
                consumer.channel.give_back(last, multiple=True)
            # Once that is answered they are on their way, so that those of the next channel come behind them.
            self._close(consumer, waits=bool(last) and by_closing and consumer is not self._consumers[-1])
            consumer.held.clear()
            consumer.channel.deliveries.clear()
        self.exhausted = True

    def _close(self, consumer: ConsumerChannel, *, waits: bool) -> None:
        """Close a channel. `waits`: until the queue has dropped its consumer, which can happen after the close-ok."""
        before = self._count()[1] if waits else 0
        consumer.channel.close()
        end = time.monotonic() + _DROPPED_WITHIN_S
        while before and self._count()[1] >= before and time.monotonic() < end:
            self.connection.pump(0.005)

    def _open(self) -> None:
        if self._consumers and self._may_go_on is not None:
            self._may_go_on()
        channel = self.connection.channel()
        window = max(1, min(self.window, self.left))
        channel.prefetch(window)
        self._consumers.append(ConsumerChannel(channel, window, self.left, channel.consume(self.queue)))
        self._heard_at = time.monotonic()

    def _go_on(self, consumer: ConsumerChannel) -> None:
        """Nothing has come: open the next channel where this one is over, and see if the queue has more."""
        if consumer.tag is None:
            if self.left > 0:
                self._open()
            else:
                self.exhausted = True
            return
        is_full = consumer.unacknowledged >= consumer.window
        if consumer.channel.cancelled or (is_full and len(consumer.held) * 2 >= consumer.window):
            self._stop(consumer)
            return
        if time.monotonic() - self._heard_at < _SILENCE_S:
            return
        self._heard_at = time.monotonic()
        if is_full:
            # Nothing more can come here: the caller has not decided on what it has.
            self._stop(consumer)
        elif not self._count()[0] and not consumer.channel.deliveries:
            # Some expired, or others took them.
            self.left = 0
            self._stop(consumer)

    def _count(self) -> tuple[int, int]:
        """Count ready messages and consumers, on a separate channel: a refusal closes it and would return messages."""
        if self._asking is None:
            self._asking = self.connection.channel()
        try:
            return self._asking.count(self.queue)
        except ForbiddenError:
            # 4.2.6 and 4.3.0 want the right to configure the queue for this question.
            self._asking = None
            return 0, 0

    def _let_come(self) -> None:
        """Let the next message come where one is read at a time, since each acknowledgement has sent one on its way.

        If its consumer went meanwhile, the queue would count that as a return, and might destroy it.
        """
        consumer = self._consumers[-1] if self._consumers else None
        if consumer is None or consumer.tag is None or consumer.window > 1:
            return
        end = time.monotonic() + _COMES_WITHIN_S
        while consumer.came == consumer.acknowledged and not consumer.channel.deliveries and time.monotonic() < end:
            none_left = not self._count()[0]
            self.connection.pump(_SILENCE_S if none_left else 0.02)
            if none_left:
                return

    def _stop(self, consumer: ConsumerChannel) -> None:
        """End a consumer's deliveries; what it received until then is read before the next channel opens."""
        if consumer.tag is None:
            return
        consumer.parked, consumer.tag = consumer.tag, None
        if not self._parks:
            self._unpark(consumer)
        elif consumer.due or consumer.unacknowledged < consumer.window:
            self._repark(consumer)

    def _unpark(self, consumer: ConsumerChannel) -> None:
        """Cancel a consumer, so that settling its messages brings no new ones, and send its acknowledgements."""
        tag, consumer.parked = consumer.parked, None
        if tag is not None and not consumer.channel.cancelled:
            consumer.channel.cancel(tag)
        self._acknowledge(consumer)

    def _repark(self, consumer: ConsumerChannel) -> None:
        """Send a consumer's acknowledgements and leave it subscribed without credit, if it still holds messages.

        A quorum queue treats a subscription with the same tag as the same consumer, and counts what it holds against
        the new prefetch [measured on 3.10, 4.0 and 4.3].
        """
        tag, channel = consumer.parked, consumer.channel
        channel.prefetch(1)
        self._unpark(consumer)
        if tag is not None and consumer.unacknowledged > 0 and not channel.cancelled:
            consumer.parked = channel.consume(self.queue, tag=tag)

    def _acknowledge(self, consumer: ConsumerChannel) -> None:
        due = consumer.due
        if consumer.tag is not None:
            # Each acknowledgement lets one more message come.
            due = due[: max(0, consumer.wanted - consumer.window - consumer.acknowledged)]
        if not due:
            return
        last = max(due)
        if consumer.acknowledged + len(due) == last > consumer.highest:
            # Tags count from 1, and none above was acknowledged: nothing below is left out.
            consumer.channel.ack(last, multiple=True)
        else:
            consumer.channel.ack_each(due)
        consumer.highest = max(consumer.highest, last)
        consumer.acknowledged += len(due)
        del consumer.due[: len(due)]


class Picker(Reader):
    """Reads a quorum queue by basic.get: it asks for the next message only after the caller has seen the last one.

    `Reader` would need a channel for each. Not for queues with a single active consumer: they refuse basic.get.
    """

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
