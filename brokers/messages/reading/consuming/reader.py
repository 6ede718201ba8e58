"""Reads an exact number of messages from a queue, to be acknowledged or requeued later.

Each ack makes RabbitMQ send another message. To avoid receiving too many, the last acks are delayed until all requested
messages have arrived.

Messages that will be requeued stay unacked and count against the prefetch limit. Once they take up half of it, the
reader subscribes again with a higher limit. Each increase is first reserved in the memory budget, and reading stops
when the budget is used up.

A read uses at most `MAX_CHANNELS` channels, because a node's channel limit is shared with applications and Warren can't
see it. One would be enough, but RabbitMQ searches all of a channel's unacked messages for each single ack.
A quorum queue before RabbitMQ 3.13 can need more channels to keep its order.
"""

from collections.abc import Callable, Iterable, Iterator

from brokers.core import clock
from brokers.messages.reading.consuming.consumer_channel import MAX_PREFETCH, REUSES_TAGS, ConsumerChannel
from brokers.messages.reading.consuming.memory_budget import MINIMUM, MemoryBudget, MemoryLimit
from brokers.messages.reading.consuming.prefetch import PrefetchPlanner
from brokers.messages.reading.consuming.read_protocols import ReadProtocols
from brokers.messages.reading.consuming.requeue_copies import RequeueCopies
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp10.switching import SwitchingChannel
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.rabbitmq.versions import parse_major_minor_version

MAX_CHANNELS = 8
# The time that an ack may take for each held message on its channel. Measured: a tenth of this.
_ACK_SEARCH_S = 2e-6
# A quorum queue requeues each consumer tag's messages separately, and keeps only 32 tags of a channel in order.
_MAX_TAGS = 30
# Before RabbitMQ 3.13, each subscription needs a tag. With this many channels, the memory budget usually ends first.
_MAX_CHANNELS_FOR_TAGS = 32
# A read that can't reuse tags requests this share of what it holds at a time, so that it needs fewer tags.
_GROWTH = 1 / 16
# How many messages are requested at a time.
WINDOW = 1000
# After this long without a delivery, check whether the queue is empty.
_SILENCE_S = 0.5
_COMES_WITHIN_S = 10.0
_DROPPED_WITHIN_S = 3.0


class Reader:
    """Reads up to `max_count` messages from the head of a queue.

    Call `read`, then `acknowledge` or `keep_unacked` each message, and finally call `requeue_held_messages`.

    - `exhausted` becomes true when no more messages will arrive.
    - `window` is how many messages to request at a time.
    - `budget` limits the broker memory for unacked messages. If it ends the read early, `memory_limit` is the reason.
    - `may_go_on` is called before each subscription except the first.
    - If `parks` is true, consumers that have finished reading are paused instead of canceled.
    - If `reads_ahead` is false, only `read` requests messages, and an ack never does.
    - `copies` stores the messages that a requeue could destroy.
    - `protocols` says how to read each message. The default is AMQP 0-9-1.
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
        reads_ahead: bool = True,
        budget: MemoryBudget | None = None,
        copies: RequeueCopies | None = None,
        protocols: ReadProtocols | None = None,
    ) -> None:
        self._protocols = protocols or ReadProtocols()
        max_count = self._protocols.limit(max_count)
        self.connection = connection
        self.queue = queue
        self.left = max_count
        self.window = max(1, window)
        self.exhausted = max_count <= 0
        self._consumers: list[ConsumerChannel] = []
        self._may_go_on = may_go_on
        self._parks = parks
        self._reads_ahead = reads_ahead and not self._protocols.may_fail
        self.memory_limit: MemoryLimit | None = None
        self._budget = budget or MemoryBudget()
        self._copies = copies
        self._planner = PrefetchPlanner(self._budget)
        self._held_cost = 0
        self._heard_at = clock.monotonic()
        if max_count > 0:
            self._subscribe()

    def request_more_messages(self, count: int) -> None:
        self.left += count
        self.exhausted = self.exhausted and self.left <= 0
        if self._consumers and self._consumers[-1].tag is not None:
            self._consumers[-1].wanted += count

    def read(self) -> tuple[ConsumerChannel, list[Delivery]] | None:
        """Return a channel and a batch of its new deliveries, or None if nothing new has arrived.

        The caller must call `process_events` on the connection to receive more. Raises BrokerError.
        """
        if self.exhausted:
            return None
        if self._copies and self._copies.is_disk_low and self.left > 0:
            self.memory_limit = MemoryLimit.DISK
            self.stop()
        self.maintain()
        consumer = self._consumers[-1]
        if consumer.channel.error is not None:
            raise consumer.channel.error
        if not self._can_read(consumer):
            self._handle_idle_channel(consumer)
        consumer = self._consumers[-1]
        if not self._can_read(consumer):
            return None
        self._heard_at = clock.monotonic()
        came = self._pop_batch(consumer)
        self._record_deliveries(consumer, came)
        is_done = consumer.channel.cancelled or consumer.has_received_all
        if is_done or self._planner.should_replace(consumer.window, min(self.window, self.left)):
            self._stop_consumer(consumer)
        return consumer, came

    def acknowledge(self, consumer: ConsumerChannel, tags: list[int]) -> None:
        """Acknowledge messages by delivery tag. The acks may be deferred to avoid extra deliveries."""
        if self._copies:
            self._copies.acknowledge(consumer.channel, tags)
        consumer.acknowledge(tags)

    def keep_unacked(self, consumer: ConsumerChannel, tags: Iterable[int]) -> None:
        """Keep messages unacknowledged so that they can be requeued later."""
        for tag in tags:
            consumer.held.add(tag)
            self._held_cost += self._budget.estimate_cost(1, consumer.sizes.get(tag, 0))
            if self._copies:
                self._copies.hold(consumer.channel, tag)

    def keep_unsettled_messages(self) -> None:
        """Keep the messages that an interrupted caller has read but not settled, so that reading can continue."""
        for consumer in self._consumers:
            self.keep_unacked(consumer, consumer.sizes.keys() - consumer.held - set(consumer.due))

    def maintain(self, *, has_alarm: bool = False) -> MemoryLimit | None:
        """Keep the memory reservation and send overdue acks. Call this often while not calling `read`.

        If the broker is short of memory, stop reading and return the reason. The caller must then requeue the held
        messages. Pass `has_alarm` if the broker has reported a memory alarm in another way. Raises BrokerError.
        """
        self._budget.renew()
        for consumer in self._consumers:
            if consumer.due and consumer.parked is not None:
                consumer.send_acks_if_needed()
            elif consumer.due and consumer.has_received_all:
                # The acks needn't wait until the caller has space for the unread messages.
                self._stop_consumer(consumer)
        if self._held_cost <= MINIMUM:
            return None
        pressure = MemoryLimit.ALARM if has_alarm else self._budget.find_pressure()
        if pressure and self.left > 0:
            self.memory_limit = pressure
            self.stop()
        return pressure

    @property
    def held_count(self) -> int:
        """The number of messages that will be requeued, including deliveries not yet read."""
        return sum(len(consumer.held) + len(consumer.unread) for consumer in self._consumers)

    @property
    def has_deferred_acks(self) -> bool:
        """Whether any acks are being delayed until all wanted messages have been read."""
        return any(consumer.due and consumer.tag is not None for consumer in self._consumers)

    def set_prefetch(self, window: int) -> None:
        """Change the prefetch count, starting with the next subscription."""
        self.window = max(1, window)
        if self._consumers:
            self._stop_consumer(self._consumers[-1])

    def stop(self) -> None:
        """Stop requesting messages. Those already delivered can still be read."""
        self.left = 0
        if self._consumers:
            self._stop_consumer(self._consumers[-1])

    def drain_deliveries(self) -> Iterator[tuple[ConsumerChannel, list[Delivery]]]:
        """Stop requesting messages, and yield batches of those that were delivered but not yet read."""
        try:
            self.stop()
        except BrokerError:
            if self.connection.error is None:
                raise
            # The connection is closed, so no more messages will arrive.
        for consumer in self._consumers:
            while came := self._pop_batch(consumer):
                consumer.came += len(came)
                if self._copies:
                    self._copies.receive(consumer.channel, came)
                yield consumer, came

    def keep_unread_messages(self) -> None:
        """Stop reading, and keep the deliveries that the caller hasn't seen, so that they get copies too."""
        for consumer, came in self.drain_deliveries():
            self.keep_unacked(consumer, [message.tag for message in came])

    def requeue_held_messages(self, *, by_closing: bool = False) -> bool:
        """Requeue the held and unread messages in order, with basic.nack or `by_closing` their channels.

        Return False if RabbitMQ had already closed a channel, which counts as a delivery of its messages.
        """
        is_intact = self.connection.error is None and all(each.channel.error is None for each in self._consumers)
        for consumer in self._consumers:
            self._stop_consumer(consumer)
            if consumer.due and by_closing:
                consumer.send_acks_and_resubscribe()
        for consumer in self._consumers:
            if not by_closing:
                consumer.cancel_and_send_acks()
                while consumer.retired_tags:
                    consumer.channel.cancel_consumer(consumer.retired_tags.pop())
            last = max([*consumer.held, consumer.unread.last_tag])
            if last and not by_closing:
                # One nack for the whole channel preserves the order.
                consumer.channel.requeue(last, multiple=True)
            # Wait for the close, so that the next channel's messages are requeued behind these.
            self._close_channel(consumer, waits=bool(last) and by_closing and consumer is not self._consumers[-1])
            consumer.held.clear()
            consumer.unread.clear()
        self.exhausted = True
        return is_intact

    def _close_channel(self, consumer: ConsumerChannel, *, waits: bool) -> None:
        """Close a channel. If `waits` is true, also wait until the queue has removed the channel's consumer."""
        before = self._fetch_counts()[1] if waits else 0
        consumer.channel.close()
        end = clock.monotonic() + _DROPPED_WITHIN_S
        while before and self._fetch_counts()[1] >= before and clock.monotonic() < end:
            self.connection.process_events(0.005)

    def is_contributing_to_alarm(self) -> bool:
        """Return whether the broker has a memory alarm while more than a few messages are unacked."""
        return self._unacked_cost > MINIMUM and self._budget.find_pressure() is MemoryLimit.ALARM

    @property
    def _unacked_cost(self) -> int:
        count = sum(len(consumer.sizes) + len(consumer.unread) for consumer in self._consumers)
        size = sum(consumer.size + consumer.unread.size for consumer in self._consumers)
        return self._budget.estimate_cost(count, size)

    def _can_read(self, consumer: ConsumerChannel) -> bool:
        """If the next delivery can close the connection, wait for it. The acks of moved messages would be lost."""
        is_receiving = consumer.tag is not None and not consumer.is_full and not consumer.has_received_all
        return bool(consumer.unread) and not (self._protocols.may_fail and is_receiving)

    def _pop_batch(self, consumer: ConsumerChannel) -> list[Delivery]:
        return list(map(self._protocols.adapt, consumer.unread.pop_batch()))

    def _record_deliveries(self, consumer: ConsumerChannel, came: list[Delivery]) -> None:
        sizes = {message.tag: message.size for message in came}
        size = sum(sizes.values())
        consumer.sizes |= sizes
        consumer.size += size
        consumer.came += len(came)
        self.left -= len(came)
        if self._copies:
            self._copies.receive(consumer.channel, came)
        self._planner.record_deliveries(len(came), size, sum([len(message.body) for message in came]))

    def _subscribe(self) -> None:
        """Request the next messages, once the caller has settled all earlier ones. Stop reading if none fit."""
        if self._consumers and not self._consumers[-1].is_settled:
            return
        can_reuse = self._budget.is_quorum and parse_major_minor_version(self.connection.server_version) >= REUSES_TAGS
        wanted = self.window
        if self._budget.is_quorum and not can_reuse and wanted > 1:
            wanted = max(wanted, int(self.held_count * _GROWTH))
        window = self._planner.reserve_prefetch(min(wanted, self.left, MAX_PREFETCH), self._unacked_cost)
        if not window:
            self.memory_limit = self._budget.fetch_allowance()[1]
            self.left = 0
            return
        if self._consumers and self._may_go_on is not None:
            self._may_go_on()
        if self._should_open_channel(window):
            channel = self._protocols.open_channel(self.connection, is_quorum=self._budget.is_quorum)
            self._consumers.append(ConsumerChannel(channel, self.queue))
        elif self._has_used_all_tags:
            self.memory_limit = MemoryLimit.CHANNELS
            self.left = 0
            return
        is_one_window = self._planner.is_sampling or not self._reads_ahead
        # A request waits until the channel has processed the acks before it.
        ack_s = len(self._consumers[-1].held) * window * _ACK_SEARCH_S
        self.connection.timeout = max(self.connection.timeout, ack_s)
        self._consumers[-1].subscribe(window, window if is_one_window else self.left, can_reuse_tag=can_reuse)
        self._heard_at = clock.monotonic()

    @property
    def _has_used_all_tags(self) -> bool:
        return self._budget.is_quorum and self._consumers[-1].holding_tags >= _MAX_TAGS

    def _should_open_channel(self, window: int) -> bool:
        """Return whether the last channel has had its share of the read."""
        if not self._consumers:
            return True
        last = self._consumers[-1]
        # Leave one channel for counting messages.
        allowed = self.connection.count_free_channels() - 1
        if self._has_used_all_tags:
            return allowed > 0 and len(self._consumers) < _MAX_CHANNELS_FOR_TAGS
        free = min(MAX_CHANNELS - len(self._consumers), allowed)
        return bool(last.held) and free * max(last.came, window) >= self.left

    def _handle_idle_channel(self, consumer: ConsumerChannel) -> None:
        """Subscribe again if the channel's prefetch limit is reached, or stop reading if the queue is empty."""
        if consumer.tag is None:
            if self.left > 0:
                self._subscribe()
            else:
                self.exhausted = True
            return
        is_half_held = (len(consumer.held) - consumer.carried) * 2 >= consumer.window
        if consumer.channel.cancelled or (consumer.is_full and is_half_held):
            self._stop_consumer(consumer)
            return
        if clock.monotonic() - self._heard_at < _SILENCE_S:
            return
        self._heard_at = clock.monotonic()
        unread = len(consumer.unread)
        if consumer.is_full:
            # The prefetch is full of messages that the caller has not settled.
            self._stop_consumer(consumer)
        elif not self._fetch_counts()[0] and len(consumer.unread) == unread:
            # The remaining messages expired or went to other consumers.
            self.left = 0
            self._stop_consumer(consumer)
        elif isinstance(consumer.channel, SwitchingChannel):
            consumer.channel.fill_prefetch()

    def _fetch_counts(self) -> tuple[int, int]:
        """Return the number of ready messages and the number of consumers in the queue.

        The request uses a separate channel. On a consumer's channel, a permission error would close the channel and
        requeue its messages.
        """
        try:
            return self.connection.get_request_channel().fetch_queue_counts(self.queue)
        except ForbiddenError:
            # RabbitMQ 4.2.6 and 4.3.0 require the configure permission for a passive declare.
            return 0, 0

    def _wait_for_in_flight_deliveries(self, consumer: ConsumerChannel) -> None:
        """Wait until a consumer's prefetch is used up or the queue is empty.

        A quorum queue requeues deliveries that are on their way to a canceled consumer. That counts against their
        delivery limit, and can move them to the tail.
        """
        channel, seen, heard_at = consumer.channel, consumer.unacknowledged, clock.monotonic()
        while not consumer.is_full and not channel.cancelled and channel.error is None:
            self.connection.process_events(0.02)
            if consumer.unacknowledged > seen:
                seen, heard_at = consumer.unacknowledged, clock.monotonic()
            silent_s = clock.monotonic() - heard_at
            if silent_s > _COMES_WITHIN_S or (silent_s > _SILENCE_S and not self._fetch_counts()[0]):
                return

    def _stop_consumer(self, consumer: ConsumerChannel) -> None:
        """Stop further deliveries to a consumer. Messages that it has already received can still be read."""
        if consumer.tag is None:
            return
        has_pushed_deliveries = not isinstance(consumer.channel, SwitchingChannel)
        if has_pushed_deliveries and (self._budget.is_quorum or consumer.window == 1):
            self._wait_for_in_flight_deliveries(consumer)
        consumer.parked, consumer.tag = consumer.tag, None
        if not self._parks:
            consumer.cancel_and_send_acks()
        elif not consumer.is_full:
            consumer.send_acks_and_resubscribe()
        elif consumer.due:
            consumer.send_acks_if_needed()
