"""A small model of a broker in memory: queues with what a crash does to them, spoken to as to the AMQP client.

A queue gives back what was not acknowledged. When the broker is killed, it also forgets acknowledgements, and marks
whatever it has as redelivered, as RabbitMQ's classic queues do.
"""

from __future__ import annotations

import itertools
from collections import deque
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from brokers.leases import now_ms
from brokers.rabbitmq.amqp.channel import Confirm, Delivery, ReturnedMessage
from brokers.rabbitmq.amqp.errors import lost


class KilledError(BaseException):
    """The worker was killed. No handler of Warren's takes it for an error."""


@dataclass(slots=True)
class Queue:
    """Messages in their order. `forgettable`: those whose acknowledgement is not on disk yet."""

    ready: deque[Delivery] = field(default_factory=deque)
    forgettable: list[Delivery] = field(default_factory=list)


class ModelBroker:
    """Its queues, and the connections to it. `dies_in`: after so many calls the worker is killed, or the broker."""

    def __init__(self):
        self.queues = {}
        self.connections = []
        self.restarted_ms = 0
        self.dies_in = None
        self.victim = "worker"
        # At its death it forgets so many acknowledgements, and perhaps what it has not confirmed.
        self.forgets = 0
        self.loses_unconfirmed = False

    def step(self):
        """Count a call, and die where it is time to."""
        if self.dies_in is None:
            return
        self.dies_in -= 1
        if self.dies_in > 0:
            return
        if self.victim == "worker":
            self.dies_in = 1  # whatever a dead process would still do
            self.hang_up()
            raise KilledError
        self.dies_in = None
        self.kill()

    def hang_up(self):
        """Cut all connections: what is not acknowledged goes back."""
        for connection in self.connections:
            connection.cut()
        self.connections.clear()

    def kill(self):
        """Kill the broker and start it again; it forgets the last `forgets` acknowledgements."""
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
    """A connection that answers at once."""

    where, blocked = "the model", ""

    def __init__(self, broker):
        self.broker = broker
        self.error = None
        self.channels = []
        # What was written and has not left yet: acknowledgements, returns and messages.
        self.written = deque()

    def channel(self):
        self.check()
        made = ModelChannel(self)
        self.channels.append(made)
        return made

    def pump(self, _timeout=0.0):
        self.check()

    def check(self):
        """Send what was written, and count a call; either may be the last."""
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
            self.error = lost(self.where, "it was cut")
            for channel in reversed(self.channels):
                channel.end()


class ModelChannel:
    """A channel: a consumer gets as much as its prefetch allows."""

    def __init__(self, connection):
        self.connection = connection
        self.deliveries, self.returned, self.confirms = deque(), deque(), deque()
        self.cancelled, self.error = False, None
        self._tags = itertools.count(1)
        self._published = itertools.count(1)
        self._held = {}
        self._queue, self._window = None, 0
        self._sent = {}

    def _queues(self):
        return self.connection.broker.queues

    def count(self, queue):
        self.connection.check()
        return len(self._queues()[queue].ready), 0

    def prefetch(self, count):
        self._window = count

    def confirm(self):
        self.connection.check()

    def exchange_exists(self, _exchange):
        self.connection.check()

    def fits(self, _properties):
        return True

    def consume(self, queue):
        self.connection.check()
        self._queue = self._queues()[queue]
        self._fill()
        return b"consumer"

    def cancel(self, _consumer):
        self.connection.check()
        self._queue = None

    def _fill(self):
        while self._queue is not None and self._queue.ready and len(self._held) < self._window:
            letter = replace(self._queue.ready.popleft(), tag=next(self._tags))
            self._held[letter.tag] = self._queue, letter
            self.deliveries.append(letter)

    def _upto(self, tag, multiple):
        return [one for one in sorted(self._held) if one == tag or (multiple and one <= tag)]

    def ack(self, tag, *, multiple=False):
        self.connection.written.append(lambda: self._forget(self._upto(tag, multiple)))

    def ack_each(self, tags):
        self.connection.check()
        self._forget(tags)

    def give_back(self, tag, *, multiple=False):
        self.connection.written.append(lambda: self._return(self._upto(tag, multiple)))

    def _forget(self, tags):
        for one in tags:
            queue, letter = self._held.pop(one)
            queue.forgettable.append(letter)
        self._fill()

    def _return(self, tags):
        for one in reversed(tags):
            queue, letter = self._held.pop(one)
            queue.ready.appendleft(replace(letter, redelivered=True))

    def close(self):
        self.connection.check()
        self.end()

    def end(self):
        self._queue = None
        self._return(sorted(self._held))
        self.error = self.connection.error or lost("the model", "it was closed")

    def publish(self, exchange, key, properties, body, **_options):
        if self.error is not None:
            raise self.error
        number = next(self._published)
        self.connection.written.append(lambda: self._route(number, exchange, key, properties, body))
        return number

    def _route(self, number, exchange, key, properties, body):
        queue = self._queues().get(key)
        if queue is None:
            self.returned.append(ReturnedMessage(312, "NO_ROUTE", exchange, key, properties, body))
        else:
            self._sent[number] = queue, Delivery(0, False, exchange, key, properties, body)
            queue.ready.append(self._sent[number][1])
        self.confirms.append(Confirm(number, False, True))

    def lose_unconfirmed(self):
        """Lose the messages whose confirms nobody has heard."""
        for confirm in self.confirms:
            if confirm.tag in self._sent:
                queue, letter = self._sent.pop(confirm.tag)
                queue.ready = deque(one for one in queue.ready if one is not letter)


def wait(connections, _timeout):
    """Stand in for `brokers.rabbitmq.amqp.wire.wait`."""
    for connection in connections:
        connection.check()
