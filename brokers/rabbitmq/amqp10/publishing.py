"""Publishes each message over the protocol that it was read with, in order and with confirms."""

from collections import deque
from itertools import takewhile
from typing import Final, NamedTuple

from brokers.rabbitmq.amqp.channel import Confirm, ReturnedMessage
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.properties import get_original
from brokers.rabbitmq.amqp10.connection import Amqp10Connection, get_companion
from brokers.rabbitmq.amqp10.frames import ACCEPTED, RELEASED
from brokers.rabbitmq.amqp10.message import build_payload
from brokers.rabbitmq.amqp10.session import Link, Session, build_address
from brokers.rabbitmq.errors import BrokerError, ForbiddenError, NotFoundError

# Each exchange and routing key needs a link, which costs the broker memory.
_MAX_LINKS: Final = 200

# An exchange and a routing key.
type _Route = tuple[bytes, bytes]


class _Message(NamedTuple):
    """`payload` is empty for a 0-9-1 message."""

    tag: int
    route: _Route
    properties: bytes
    body: bytes
    payload: bytes


class Sender[T](Session):
    """Collects the outcome of each message that is added to `unsettled`."""

    def __init__(self, connection: Amqp10Connection) -> None:
        super().__init__(connection)
        self.links: dict[_Route, Link] = {}
        # By delivery ID.
        self.unsettled: dict[int, T] = {}
        self.outcomes: list[tuple[T, int]] = []

    def handle_outcome(self, first_id: int, last_id: int, outcome: int) -> None:
        for delivery_id in range(first_id, min(last_id, self._next_delivery) + 1):
            if delivery_id in self.unsettled:
                self.outcomes.append((self.unsettled.pop(delivery_id), outcome))


class Publisher:
    """A channel in confirm mode, for messages of both protocols. Call `process` before reading its results.

    A message waits until those of the other protocol are confirmed, because two connections have no common order.
    """

    def __init__(self, connection: Connection) -> None:
        """Raises BrokerError."""
        self.connection = connection
        self.returned: deque[ReturnedMessage] = deque()
        self.confirms: deque[Confirm] = deque()
        self.error: BrokerError | None = None
        # The broker's error text, if a publish was not permitted.
        self.publish_refusal = b""
        self._channel = connection.channel()
        self._channel.enable_confirms()
        self._sender: Sender[_Message] | None = None
        self._waiting: deque[_Message] = deque()
        self._last_tag = 0
        # The tags of the unconfirmed 0-9-1 messages, by the channel's own tags.
        self._unconfirmed: dict[int, int] = {}
        self._refused: dict[_Route, tuple[BrokerError, str]] = {}

    def can_publish(self, properties: bytes) -> bool:
        """Return whether the properties fit in a frame, which only AMQP 0-9-1 requires."""
        return self._channel.can_publish(properties) or bool(get_original(properties))

    def publish(self, exchange: bytes, key: bytes, properties: bytes, body: bytes) -> int:
        """Add a message that `can_publish` has accepted, and return the tag of its confirm. Raises BrokerError."""
        if error := self.error or self._channel.error:
            raise error
        payload = b""
        if get_original(properties):
            self._sender = self._sender or Sender(get_companion(self.connection))
            payload = build_payload(properties, body)
        self._last_tag += 1
        self._waiting.append(_Message(self._last_tag, (exchange, key), properties, body, payload))
        return self._last_tag

    def process(self) -> None:
        """Collect the results, and send the waiting messages that may go now."""
        self._collect_confirms()
        self._collect_outcomes()
        try:
            while self._waiting and self.error is None and self._send_next():
                self._waiting.popleft()
        except BrokerError as error:
            self.error = error

    def _collect_confirms(self) -> None:
        channel = self._channel
        self.returned += channel.returned
        channel.returned.clear()
        while channel.confirms:
            confirm = channel.confirms.popleft()
            for tag in confirm.get_settled_tags(self._unconfirmed):
                self.confirms.append(Confirm(self._unconfirmed.pop(tag), multiple=False, ok=confirm.ok))
        if channel.error:
            self.error = channel.error
            self.publish_refusal = channel.publish_refusal

    def _collect_outcomes(self) -> None:
        sender = self._sender
        if sender is None:
            return
        for message, outcome in sender.outcomes:
            self._add_outcome(message, outcome)
        sender.outcomes.clear()
        if sender.unsettled and sender.refusal:
            links = (sender.links[message.route] for message in sender.unsettled.values())
            if error := sender.error or next((link.error for link in links if link.error), None):
                self._fail(error, sender.refusal)

    def _add_outcome(self, message: _Message, outcome: int) -> None:
        if outcome == RELEASED:
            self.returned.append(ReturnedMessage(312, "NO_ROUTE", *message.route, message.properties, message.body))
        self.confirms.append(Confirm(message.tag, multiple=False, ok=outcome in {ACCEPTED, RELEASED}))

    def _fail(self, error: BrokerError, refusal: str) -> None:
        self.error = error
        if isinstance(error, ForbiddenError):
            self.publish_refusal = refusal.encode()

    def _send_next(self) -> bool:
        """Return whether the first waiting message was sent, or has its result."""
        message = self._waiting[0]
        sender = self._sender
        if sender is None or not message.payload:
            if sender and sender.unsettled:
                return False
            self._unconfirmed[self._channel.publish(*message.route, message.properties, message.body)] = message.tag
            return True
        if self._unconfirmed:
            return False
        link = sender.links.get(message.route)
        if link is None or link.error or sender.error:
            # RabbitMQ 4.0 ends the session if it refuses a link, which would lose the outcomes.
            return not sender.unsettled and self._open_route(message, sender)
        if not sender.can_transfer(link):
            return False
        sender.unsettled[sender.transfer(link, message.payload)] = message
        return True

    def _open_route(self, message: _Message, sender: Sender[_Message]) -> bool:
        if message.route not in self._refused:
            self._attach_links(sender)
            return self._send_next()
        error, refusal = self._refused[message.route]
        # Over 0-9-1, the default exchange returns a message for a missing queue, and any other refusal is an error.
        if isinstance(error, NotFoundError) and not message.route[0]:
            self._add_outcome(message, RELEASED)
            return True
        self._fail(error, refusal)
        return False

    def _attach_links(self, sender: Sender[_Message]) -> None:
        """Attach the links of the next messages at once, and note the first that RabbitMQ refuses."""
        waiting = takewhile(lambda message: message.payload, self._waiting)
        routes = [route for route in dict.fromkeys(message.route for message in waiting) if route not in self._refused]
        max_links = min(sender.max_links, _MAX_LINKS)
        if sender.error or sender.refusal or len(sender.links.keys() | routes) > max_links:
            sender.close()
            sender = self._sender = Sender(sender.connection)
        new = [route for route in routes[:max_links] if route not in sender.links]
        sender.links |= {route: sender.attach(build_address(*route), receives=False) for route in new}
        for route in new:
            try:
                sender.wait_for_link(sender.links[route])
            except BrokerError as error:
                if not sender.refusal:
                    raise
                self._refused[route] = error, sender.refusal
                return
