"""Publishes messages with publisher confirms and reports whether each was routed.

A confirm alone doesn't prove delivery, because RabbitMQ returns an unroutable message and then confirms it.
"""

from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from enum import StrEnum

from brokers.core import clock
from brokers.messages.reading.queues.facts import fetch_broker_version, fetch_management_user_tags
from brokers.messages.sending.publishing.property_checks import PublishRules, check_message
from brokers.messages.sending.publishing.refusal_log import RefusalLog
from brokers.messages.sending.routing.exchanges import TargetExchanges
from brokers.rabbitmq.amqp.channel import ReturnedMessage
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.amqp.refusals import RefusalTracker
from brokers.rabbitmq.amqp10.publishing import Publisher
from brokers.rabbitmq.errors import BrokerError, ErrorKind, NotFoundError, UnreachableError, quote_name
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

# The maximum number and total size of unconfirmed messages.
_WINDOW, _WINDOW_BYTES = 1000, 16 << 20
# At the start and after an error, this many are sent one at a time, so a channel error identifies its message.
_ALONE = 20
_CONFIRMED_WITHIN_S = 30.0
# Give up after the broker closes this many channels in a row.
_MOST_CLOSED = 10
_LONGEST_KEY = 255


class PublishStatus(StrEnum):
    ROUTED = "routed"  # at least one queue received it
    UNROUTABLE = "unroutable"  # no queue received it
    REFUSED = "refused"
    UNCONFIRMED = "unconfirmed"  # the channel closed before the confirm, so it may have arrived


@dataclass(frozen=True, slots=True)
class PublishOutcome:
    # The message's position in the input, starting at 1.
    number: int
    fate: PublishStatus
    reason: str = ""
    # Whether `reason` has error text from the broker, which may reveal its address or user names.
    by_broker: bool = False


@dataclass(slots=True)
class _UnconfirmedMessage:
    number: int
    key: bytes
    properties: bytes
    body: bytes
    fate: PublishStatus = PublishStatus.ROUTED
    reason: str = ""


def publish_messages(
    broker: Broker,
    vhost: str,
    exchange: str,
    messages: Iterable[RawMessage],
    *,
    key: str | None = None,
) -> Iterator[PublishOutcome]:
    """Publish messages and yield the outcome of each, in order.

    If `key` is given, it replaces each message's routing key. Raises BrokerError if the exchange is missing or the
    broker is unreachable. If an error occurs partway through, the outcomes of the messages sent so far are yielded
    before it is raised.
    """
    address = get_amqp_address(broker, vhost)
    rules = fetch_publish_rules(broker, address.username)
    with connect(address, "Warren: publish") as connection, closing(RefusalLog(broker, vhost)) as nacked:
        _require_exchange(connection, broker, vhost, exchange)
        publisher = _Publisher(connection, exchange.encode(), None if key is None else key.encode(), rules, nacked)
        yield from publisher.run(messages)


def check_publish_target(broker: Broker, vhost: str, exchange: str) -> tuple[PublishRules, int]:
    """Check that an exchange exists, and return the broker's rules and frame size. Raises BrokerError."""
    address = get_amqp_address(broker, vhost)
    rules = fetch_publish_rules(broker, address.username)
    with connect(address, "Warren: publish check") as connection:
        _require_exchange(connection, broker, vhost, exchange)
        return rules, connection.frame_max


def _require_exchange(connection: Connection, broker: Broker, vhost: str, exchange: str) -> None:
    if not TargetExchanges(connection).exists(exchange.encode()):
        raise NotFoundError(
            ErrorKind.NOT_FOUND,
            f"There is no exchange {quote_name(exchange)} in vhost {quote_name(vhost)} on {broker.name}.",
            "Check the name. Leave it empty to use the default exchange, which routes by queue name.",
        )


def fetch_publish_rules(broker: Broker, username: str) -> PublishRules:
    """Fetch the restrictions that the broker applies to a publishing user. Raises BrokerError."""
    return PublishRules(fetch_broker_version(broker), username, "impersonator" in fetch_management_user_tags(broker))


class _Publisher:
    def __init__(
        self, connection: Connection, exchange: bytes, key: bytes | None, rules: PublishRules, nacked: RefusalLog
    ) -> None:
        self._connection = connection
        self._exchange, self._key = exchange, key
        self._rules = rules
        self._nacked = nacked
        self._refusals = RefusalTracker()
        self._channel = Publisher(self._connection)
        self._window, self._alone = 1, _ALONE
        self._closed = 0
        self._heard_at = clock.monotonic()
        # Unconfirmed messages by delivery tag, in order, and the outcomes that have not been yielded yet.
        self._in_flight: dict[int, _UnconfirmedMessage] = {}
        self._bytes = 0
        self._unreported: dict[int, PublishOutcome] = {}
        self._next = 1

    def run(self, messages: Iterable[RawMessage]) -> Iterator[PublishOutcome]:
        for number, message in enumerate(messages, 1):
            while not self._has_capacity(len(message.body)):
                yield from self._process_connection_io(0.05)
            self._send(number, message)
            yield from self._process_connection_io(0)
        while self._in_flight:
            yield from self._process_connection_io(0.05)

    def _has_capacity(self, size: int) -> bool:
        within = len(self._in_flight) < self._window and self._bytes + size <= _WINDOW_BYTES
        return within or not self._in_flight

    def _send(self, number: int, message: RawMessage) -> None:
        prepared = check_message(message, self._rules, self._connection.frame_max)
        key = message.routing_key if self._key is None else self._key
        refusal = prepared.refusal or ("" if len(key) <= _LONGEST_KEY else "The routing key is longer than 255 bytes.")
        properties = prepared.properties
        if refusal:
            self._unreported[number] = PublishOutcome(number, PublishStatus.REFUSED, refusal)
            return
        if not self._in_flight:
            self._heard_at = clock.monotonic()
        tag = self._channel.publish(self._exchange, key, properties, message.body)
        self._in_flight[tag] = _UnconfirmedMessage(number, key, properties, message.body)
        self._bytes += len(message.body)

    def _process_connection_io(self, wait_s: float) -> Iterator[PublishOutcome]:
        """Yield the outcomes of finished messages. Before raising BrokerError, yield the others as unconfirmed."""
        try:
            self._channel.process()
            self._connection.process_events(wait_s)
            self._process_confirms()
            if self._in_flight and clock.monotonic() - self._heard_at > _CONFIRMED_WITHIN_S:
                raise self._build_timeout_error()
        except BrokerError as error:
            self._fail_unconfirmed_messages(PublishStatus.UNCONFIRMED, error.detail)
            yield from self._drain_completed_outcomes()
            raise
        yield from self._drain_completed_outcomes()

    def _process_confirms(self) -> None:
        channel = self._channel
        channel.process()
        while channel.returned:
            self._handle_returned_message(channel.returned.popleft())
        while channel.confirms:
            confirm = channel.confirms.popleft()
            for tag in confirm.get_settled_tags(self._in_flight):
                self._handle_confirm(tag, ok=confirm.ok)
        self._nacked.save()
        if channel.error is not None:
            self._recover_from_channel_error(channel.error)

    def _handle_returned_message(self, returned: ReturnedMessage) -> None:
        """Mark a message that the broker returned as unroutable.

        The original is found by its routing key and body, because basic.return has no delivery tag and the broker may
        rewrite the headers.
        """
        alike = [
            sent
            for sent in self._in_flight.values()
            if sent.fate is PublishStatus.ROUTED and sent.key == returned.routing_key and sent.body == returned.body
        ]
        exact = next((sent for sent in alike if sent.properties == returned.properties), alike[0] if alike else None)
        if exact is not None:
            exact.fate = PublishStatus.UNROUTABLE
            exact.reason = "The message was not routed to any queue."

    def _handle_confirm(self, tag: int, *, ok: bool) -> None:
        sent = self._in_flight.pop(tag)
        self._refusals.record_confirm((self._exchange, sent.key))
        self._heard_at = clock.monotonic()
        self._closed = 0
        self._bytes -= len(sent.body)
        self._alone -= 1
        if self._alone < 0:
            self._window = min(_WINDOW, self._window * 2)
        if not ok:
            sent.fate, sent.reason = PublishStatus.REFUSED, "A target queue is full or unavailable."
            self._nacked.add_message(self._exchange.decode(), sent.key, sent.properties)
        self._unreported[sent.number] = PublishOutcome(sent.number, sent.fate, sent.reason)

    def _recover_from_channel_error(self, error: BrokerError) -> None:
        """Report the pending messages as failed after a channel error, and open a new channel.

        If only one message was pending, it must have caused the error, so it is reported as refused. So are a message
        that wasn't permitted and the messages after it. All others are reported as unconfirmed.
        """
        fate = PublishStatus.REFUSED if len(self._in_flight) == 1 else PublishStatus.UNCONFIRMED
        targets = [(self._exchange, sent.key) for sent in self._in_flight.values()]
        first_refused = self._refusals.find_first_refused(self._channel.publish_refusal, targets)
        for index, tag in enumerate(list(self._in_flight)[first_refused:]):
            number = self._in_flight.pop(tag).number
            reason = f"Not sent, because an earlier message was refused: {error.detail}" if index else error.detail
            self._unreported[number] = PublishOutcome(number, PublishStatus.REFUSED, reason, by_broker=True)
        self._fail_unconfirmed_messages(fate, error.detail)
        self._closed += 1
        if self._closed >= _MOST_CLOSED or self._connection.error is not None:
            raise error
        self._window, self._alone = 1, _ALONE
        self._channel = Publisher(self._connection)

    def _fail_unconfirmed_messages(self, fate: PublishStatus, reason: str) -> None:
        if fate is PublishStatus.UNCONFIRMED:
            reason = f"The message may have arrived: {reason}"
        for sent in self._in_flight.values():
            self._unreported[sent.number] = PublishOutcome(sent.number, fate, reason, by_broker=True)
        self._in_flight.clear()
        self._bytes = 0

    def _drain_completed_outcomes(self) -> Iterator[PublishOutcome]:
        while self._next in self._unreported:
            yield self._unreported.pop(self._next)
            self._next += 1

    def _build_timeout_error(self) -> BrokerError:
        if not self._connection.blocked:
            return build_reply_timeout_error(self._connection.where, _CONFIRMED_WITHIN_S)
        return UnreachableError(
            ErrorKind.REFUSED_REQUEST,
            f"{self._connection.where} is blocking publishers: {self._connection.blocked}.",
            "Free up memory or disk space on the nodes, or wait for consumers to catch up.",
        )
