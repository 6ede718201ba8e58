"""An in-memory broker that simulates crashes, behind the AMQP client's interface.

Queues requeue unacked messages. A killed broker also loses recent acks, and marks all messages as redelivered, as
RabbitMQ's classic queues do.
"""

import itertools
from collections import deque
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from brokers.core.clock import now_ms
from brokers.rabbitmq.amqp.channel import Confirm, Delivery, ReturnedMessage
from brokers.rabbitmq.amqp.errors import build_connection_lost_error


class KilledError(BaseException):
    """Simulates a killed worker. It is a BaseException, so that Warren's error handlers ignore it."""


@dataclass(slots=True)
class Queue:
    """An ordered queue. `forgettable` holds the messages whose acks aren't on disk yet."""

    ready: deque[Delivery] = field(default_factory=deque)
    forgettable: list[Delivery] = field(default_factory=list)


class ModelBroker:
    """A broker's queues and connections. After `dies_in` calls, the worker or the broker is killed."""

    def __init__(self):
        self.queues = {}
        self.connections = []
        self.restarted_ms = 0
        self.dies_in = None
        self.victim = "worker"
        # When killed, the broker loses this many acks, and optionally its unconfirmed messages.
        self.forgets = 0
        self.loses_unconfirmed = False

    def step(self):
        """Count a call, and kill the victim if `dies_in` reaches zero."""
        if self.dies_in is None:
            return
        self.dies_in -= 1
        if self.dies_in > 0:
            return
        if self.victim == "worker":
            self.dies_in = 1  # later calls from the dead worker fail too
            self.hang_up()
            raise KilledError
        self.dies_in = None
        self.kill()

    def hang_up(self):
        """Drop all connections, which requeues their unacked messages."""
        for connection in self.connections:
            connection.cut()
        self.connections.clear()

    def kill(self):
        """Kill and restart the broker, losing the last `forgets` acks."""
        if self.loses_unconfirmed:
            for connection in self.connections:
                for channel in connection.channels:
                    channel.lose_unconfirmed()
        self.hang_up()
        for queue in self.queues.values():
            again = queue.forgettable[len(queue.forgettable) - self.forgets :] if self.forgets else []
            queue.ready = deque(replace(one, redelivered=True) for one in (*again, *queue.ready))
            queue.forgettable = []
        self.restarted_ms = now_ms() + 1

    @contextmanager
    def connect(self, *_args, **_options):
        """Stand in for `brokers.rabbitmq.amqp.connection.connect`."""
        connection = ModelConnection(self)
        self.connections.append(connection)
        try:
            yield connection
        finally:
            connection.cut()
            if connection in self.connections:
                self.connections.remove(connection)


class ModelConnection:
    """A connection that responds immediately."""

    where, blocked = "the model", ""
    timeout = 10.0
    frame_max = 131_072
    server_version = "3.10.8"

    def __init__(self, broker):
        self.broker = broker
        self.error = None
        self.channels = []
        # Buffered acks, requeues and publishes that haven't reached the broker yet.
        self.written = deque()

    def channel(self):
        self.check()
        made = ModelChannel(self)
        self.channels.append(made)
        return made

    def get_request_channel(self):
        return self.channel()

    def count_free_channels(self):
        return 2047 - len(self.channels)

    def count_deliveries(self):
        raise AssertionError("Only a protected replay counts deliveries.")

    def process_events(self, _timeout=0.0):
        self.check()

    def check(self):
        """Flush the buffered writes and count a call. The simulated crash can happen at any of these steps."""
        while True:
            if self.error is not None:
                raise self.error
            self.broker.step()
            if self.error is not None:
                raise self.error
            if not self.written:
                return
            self.written.popleft()()

    def cut(self):
        if self.error is None:
            self.error = build_connection_lost_error(self.where, "it was cut")
            for channel in reversed(self.channels):
                channel.end()


class ModelChannel:
    """A channel that delivers messages up to its prefetch limit."""

    def __init__(self, connection):
        self.connection = connection
        self.on_delivery = None
        self.returned, self.confirms = deque(), deque()
        self.cancelled, self.error, self.publish_refusal = False, None, b""
        self._tags = itertools.count(1)
        self._published = itertools.count(1)
        self._held = {}
        self._queue, self._window = None, 0
        self._prefetch = 0
        self._sent = {}

    def _get_queues(self):
        return self.connection.broker.queues

    def fetch_queue_counts(self, queue):
        self.connection.check()
        return len(self._get_queues()[queue].ready), 0

    def set_prefetch(self, count):
        self._prefetch = count

    def enable_confirms(self):
        self.connection.check()

    def check_exchange_exists(self, _exchange):
        self.connection.check()

    def can_publish(self, _properties):
        return True

    def consume(self, queue, tag):
        self.connection.check()
        # As in a classic queue, an earlier consumer's messages don't count against the prefetch.
        self._window = len(self._held) + self._prefetch
        self._queue = self._get_queues()[queue]
        self._deliver_up_to_prefetch()
        return tag

    def cancel_consumer(self, _consumer):
        self.connection.check()
        self._queue = None

    def _deliver_up_to_prefetch(self):
        while self._queue is not None and self._queue.ready and len(self._held) < self._window:
            message = replace(self._queue.ready.popleft(), tag=next(self._tags))
            self._held[message.tag] = self._queue, message
            self.on_delivery(message)

    def _select_tags(self, tag, multiple):
        return [one for one in sorted(self._held) if one == tag or (multiple and one <= tag)]

    def ack(self, tag, *, multiple=False):
        self.connection.written.append(lambda: self._apply_acks(self._select_tags(tag, multiple)))

    def ack_messages_in_transaction(self, tags):
        self.connection.check()
        self._apply_acks(tags)

    def requeue(self, tag, *, multiple=False):
        self.connection.written.append(lambda: self._requeue(self._select_tags(tag, multiple)))

    def _apply_acks(self, tags):
        for one in tags:
            queue, message = self._held.pop(one)
            queue.forgettable.append(message)
        self._deliver_up_to_prefetch()

    def _requeue(self, tags):
        for one in reversed(tags):
            queue, message = self._held.pop(one)
            queue.ready.appendleft(replace(message, redelivered=True))

    def close(self):
        self.connection.check()
        self.end()

    def end(self):
        self._queue = None
        self._requeue(sorted(self._held))
        self.error = self.connection.error or build_connection_lost_error("the model", "it was closed")

    def publish(self, exchange, key, properties, body, **_options):
        if self.error is not None:
            raise self.error
        number = next(self._published)
        self.connection.written.append(lambda: self._route(number, exchange, key, properties, body))
        return number

    def _route(self, number, exchange, key, properties, body):
        queue = self._get_queues().get(key)
        if queue is None:
            self.returned.append(ReturnedMessage(312, "NO_ROUTE", exchange, key, properties, body))
        else:
            self._sent[number] = queue, Delivery(0, False, exchange, key, properties, body)
            queue.ready.append(self._sent[number][1])
        self.confirms.append(Confirm(number, False, True))

    def lose_unconfirmed(self):
        """Drop the messages whose confirms the client hasn't read."""
        for confirm in self.confirms:
            if confirm.tag in self._sent:
                queue, message = self._sent.pop(confirm.tag)
                queue.ready = deque(one for one in queue.ready if one is not message)


def wait(connections, _timeout):
    """Stand in for `brokers.rabbitmq.amqp.wire.wait_for_io`."""
    for connection in connections:
        connection.check()
