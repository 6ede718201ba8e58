"""Finds the form of a message that is exact for the handlers of both protocols.

Warren publishes the 1.0 form to a queue of its own, and reads it over 0-9-1. If that gives the message's 0-9-1 form,
the 1.0 form has everything. Otherwise the message was published over 0-9-1.
"""

import logging
import secrets
from collections.abc import Sequence
from dataclasses import replace
from hashlib import blake2b

from brokers.core import clock
from brokers.rabbitmq.amqp.channel import Channel, Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from brokers.rabbitmq.amqp.properties import edit_properties, get_text_property, split_properties
from brokers.rabbitmq.amqp10.message import move_transient_headers
from brokers.rabbitmq.amqp10.publishing import Publisher
from brokers.rabbitmq.amqp10.sections import is_transient
from brokers.rabbitmq.errors import BrokerError, UnreachableError

logger = logging.getLogger(__name__)

# The trial can't have these: it could expire, and RabbitMQ refuses another user's ID.
_NOT_TRIED = frozenset({"expiration", "user_id"})


class Comparison:
    """Add the 1.0 forms of messages, and then pass their 0-9-1 deliveries to `choose_form`.

    The queue is exclusive, so RabbitMQ deletes it with the connection.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        # Older installations grant the configure permission only for `^warren\.safety\.`.
        self._queue = f"warren.safety.compare.{secrets.token_hex(8)}".encode()
        self._channels: tuple[Publisher, Channel] | None = None
        self._is_refused = False
        # Whether the refusal will pass by itself.
        self.is_blocked = False
        # The 1.0 properties by the key of the 0-9-1 form. None if different messages have that form.
        self._forms: dict[bytes, bytes | None] = {}
        self._bodies: set[bytes] = set()

    def add(self, messages: Sequence[Delivery]) -> None:
        """Each body must be one data section, which conversion doesn't change. Raises BrokerError."""
        forms = [_drop_transient_headers(message.properties) for message in messages]
        trials = [edit_properties(form, drop=_NOT_TRIED) for form in forms]
        converted = self._convert(list(dict.fromkeys(trials)))
        for message, form, trial in zip(messages, forms, trials, strict=True):
            if trial in converted:
                key = _build_key(converted[trial], message)
                self._forms[key] = form if self._forms.get(key, form) == form else None
                self._bodies.add(_hash(message.body))

    def choose_form(self, message: Delivery) -> Delivery | None:
        """Return None if the message wasn't compared, or can't be told from another."""
        if _hash(message.body) not in self._bodies:
            return None
        key = _build_key(message.properties, message)
        if key not in self._forms:
            return message
        form = self._forms[key]
        return None if form is None else replace(message, properties=move_transient_headers(message.properties, form))

    def _convert(self, trials: list[bytes]) -> dict[bytes, bytes]:
        """Return nothing if RabbitMQ refuses the queue or a message."""
        if not trials or self._is_refused:
            return {}
        try:
            return dict(zip(trials, self._publish_and_read(trials), strict=True))
        except BrokerError as error:
            if self._connection.error is not None:
                raise
            logger.info("Could not compare the two forms of messages: %s", error.detail)
            self._is_refused = True
            self.is_blocked = isinstance(error, UnreachableError)
            return {}

    def _publish_and_read(self, trials: list[bytes]) -> list[bytes]:
        connection = self._connection
        publisher, channel = self._channels = self._channels or self._open_channels()
        for properties in trials:
            publisher.publish(b"", self._queue, properties, b"")
        end = clock.monotonic() + connection.timeout
        while len(channel.deliveries) < len(trials):
            publisher.process()
            if error := publisher.error or channel.error:
                raise error
            if clock.monotonic() > end or connection.blocked:
                raise build_reply_timeout_error(connection.where, connection.timeout)
            connection.process_events(0.02)
        publisher.confirms.clear()
        return [channel.deliveries.popleft().properties for _ in trials]

    def _open_channels(self) -> tuple[Publisher, Channel]:
        self._connection.declare_exclusive_queue(self._queue.decode())
        channel = self._connection.channel()
        channel.consume(self._queue, auto_ack=True, tag=b"warren-compare")
        return Publisher(self._connection), channel


def _drop_transient_headers(properties: bytes) -> bytes:
    names = [name for name, _ in split_properties(properties)[1] if is_transient(name)]
    return edit_properties(properties, drop_headers=names)


def _build_key(converted: bytes, message: Delivery) -> bytes:
    values, headers = split_properties(converted)
    compared = [(name, value) for name, value in values.items() if name not in _NOT_TRIED]
    untried = [get_text_property(message.properties, name) for name in sorted(_NOT_TRIED)]
    own_headers = sorted(header for header in headers if not is_transient(header[0]))
    return _hash(repr((compared, own_headers, untried)).encode() + message.body)


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=16).digest()
