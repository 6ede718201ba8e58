"""Publishing messages to an exchange, with a confirm for each, and reporting whether it was routed.

    for outcome in publish(broker, "/", "orders", letters):
        print(outcome.number, outcome.fate, outcome.reason)

A confirm alone doesn't mean that a message arrived: one that no queue takes is returned first, and then confirmed.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum

from brokers.messages.facts import tags_of, version_of
from brokers.messages.publish_checks import Rules, check_properties, shortened
from brokers.messages.replay.exchanges import Exchanges
from brokers.rabbitmq.amqp.channel import Channel, ReturnedMessage
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import too_slow
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.errors import BrokerError, ErrorKind, NotFoundError, UnreachableError, quoted
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker

# Messages that are sent and not confirmed: so many at most, and so many bytes.
_WINDOW, _WINDOW_BYTES = 1000, 16 << 20
# So many go one by one at first, and after an error: if the broker closes the channel, it is clear over which.
_ALONE = 20
_CONFIRMED_WITHIN_S = 30.0
# So many channels in a row that the broker closed: then there is no point in going on.
_MOST_CLOSED = 10
_LONGEST_KEY = 255


class Fate(StrEnum):
    """What became of a message."""

    ROUTED = "routed"  # at least one queue has it
    UNROUTABLE = "unroutable"  # no queue took it
    REFUSED = "refused"
    UNCONFIRMED = "unconfirmed"  # the connection or channel ended before the broker said anything: it may have arrived


@dataclass(frozen=True, slots=True)
class PublishOutcome:
    """A message's fate. `number` counts from 1 in the order in which messages were given; `reason` is a sentence.

    `by_broker`: it is the broker's own, which can name its address and its users.
    """

    number: int
    fate: Fate
    reason: str = ""
    by_broker: bool = False


@dataclass(slots=True)
class _Sent:
    number: int
    key: bytes
    properties: bytes
    body: bytes
    fate: Fate = Fate.ROUTED
    reason: str = ""


def publish(
    broker: Broker, vhost: str, exchange: str, letters: Iterable[Letter], *, key: str | None = None
) -> Iterator[PublishOutcome]:
    """Publish messages, and yield what became of each, in their order.

    `key` replaces the messages' own routing keys. Raises BrokerError before anything is sent where the exchange is
    missing or the broker out of reach; later on only after everything that was sent has been told.
    """
    address = amqp_address(broker, vhost)
    rules = rules_of(broker, address.username)
    with connect(address, "Warren: publish") as connection:
        if not Exchanges(connection).exist(exchange.encode()):
            raise NotFoundError(
                ErrorKind.NOT_FOUND,
                f"There is no exchange {quoted(exchange)} in vhost {quoted(vhost)} on {broker.name}.",
                "Check the name. Leave it empty to use the default exchange, which routes by queue name.",
            )
        yield from _Publisher(connection, exchange.encode(), None if key is None else key.encode(), rules).run(letters)


def rules_of(broker: Broker, username: str) -> Rules:
    """Ask a broker what it accepts from a user. Raises BrokerError."""
    return Rules(version_of(broker), username, "impersonator" in tags_of(broker))


class _Publisher:
    """One run of `publish`."""

    def __init__(self, connection: Connection, exchange: bytes, key: bytes | None, rules: Rules) -> None:
        self._connection = connection
        self._exchange, self._key = exchange, key
        self._rules = rules
        self._channel = self._open()
        self._window, self._alone = 1, _ALONE
        self._closed = 0
        self._heard_at = time.monotonic()
        # By the tag that the confirm will bear, in order; and those whose fate is known and not yet told.
        self._in_flight: dict[int, _Sent] = {}
        self._bytes = 0
        self._unreported: dict[int, PublishOutcome] = {}
        self._next = 1

    def run(self, letters: Iterable[Letter]) -> Iterator[PublishOutcome]:
        """Publish, and yield fates in order."""
        for number, letter in enumerate(letters, 1):
            while not self._has_room(len(letter.body)):
                yield from self._turn(0.05)
            self._send(number, letter)
            yield from self._turn(0)
        while self._in_flight:
            yield from self._turn(0.05)

    def _has_room(self, size: int) -> bool:
        within = len(self._in_flight) < self._window and self._bytes + size <= _WINDOW_BYTES
        return within or not self._in_flight

    def _send(self, number: int, letter: Letter) -> None:
        prepared = check_properties(letter, self._rules)
        key = letter.routing_key if self._key is None else self._key
        refusal = prepared.refusal or ("" if len(key) <= _LONGEST_KEY else "The routing key is longer than 255 bytes.")
        properties = prepared.properties
        if not refusal and not self._channel.fits(properties):
            # What Warren itself has added keeps no message from going.
            properties = shortened(properties)
            if not self._channel.fits(properties):
                most = self._connection.frame_max >> 10
                refusal = f"The headers and properties exceed RabbitMQ's limit of {most} KiB."
        if refusal:
            self._unreported[number] = PublishOutcome(number, Fate.REFUSED, refusal)
            return
        if not self._in_flight:
            self._heard_at = time.monotonic()
        tag = self._channel.publish(self._exchange, key, properties, letter.body)
        self._in_flight[tag] = _Sent(number, key, properties, letter.body)
        self._bytes += len(letter.body)

    def _turn(self, wait_s: float) -> Iterator[PublishOutcome]:
        """Send, hear the broker, and yield what is known. Raises BrokerError once every fate has been told."""
        try:
            self._connection.pump(wait_s)
            self._hear()
            if self._in_flight and time.monotonic() - self._heard_at > _CONFIRMED_WITHIN_S:
                raise self._silent()
        except BrokerError as error:
            self._settle_all(Fate.UNCONFIRMED, error.sentence)
            yield from self._report()
            raise
        yield from self._report()

    def _hear(self) -> None:
        channel = self._channel
        while channel.returned:
            self._returned(channel.returned.popleft())
        while channel.confirms:
            confirm = channel.confirms.popleft()
            for tag in confirm.covers(self._in_flight):
                self._confirmed(tag, ok=confirm.ok)
        if channel.error is not None:
            self._go_on_after(channel.error)

    def _returned(self, returned: ReturnedMessage) -> None:
        """Find the message that came back. Only what it holds tells which it is; the broker may rewrite its headers."""
        alike = [
            sent
            for sent in self._in_flight.values()
            if sent.fate is Fate.ROUTED and sent.key == returned.routing_key and sent.body == returned.body
        ]
        exact = next((sent for sent in alike if sent.properties == returned.properties), alike[0] if alike else None)
        if exact is not None:
            exact.fate = Fate.UNROUTABLE
            exact.reason = "The message was not routed to any queue."

    def _confirmed(self, tag: int, *, ok: bool) -> None:
        sent = self._in_flight.pop(tag)
        self._heard_at = time.monotonic()
        self._closed = 0
        self._bytes -= len(sent.body)
        self._alone -= 1
        if self._alone < 0:
            self._window = min(_WINDOW, self._window * 2)
        if not ok:
            sent.fate, sent.reason = Fate.REFUSED, "A target queue is full or unavailable."
        self._unreported[sent.number] = PublishOutcome(sent.number, sent.fate, sent.reason)

    def _go_on_after(self, error: BrokerError) -> None:
        """The broker closed the channel over one of the messages. Alone it is the one; of several nobody can say."""
        fate = Fate.REFUSED if len(self._in_flight) == 1 else Fate.UNCONFIRMED
        self._settle_all(fate, error.sentence)
        self._closed += 1
        if self._closed >= _MOST_CLOSED or self._connection.error is not None:
            raise error
        self._window, self._alone = 1, _ALONE
        self._channel = self._open()

    def _settle_all(self, fate: Fate, reason: str) -> None:
        if fate is Fate.UNCONFIRMED:
            reason = f"The message may have arrived: {reason}"
        for sent in self._in_flight.values():
            self._unreported[sent.number] = PublishOutcome(sent.number, fate, reason, by_broker=True)
        self._in_flight.clear()
        self._bytes = 0

    def _report(self) -> Iterator[PublishOutcome]:
        while self._next in self._unreported:
            yield self._unreported.pop(self._next)
            self._next += 1

    def _silent(self) -> BrokerError:
        if not self._connection.blocked:
            return too_slow(self._connection.where, _CONFIRMED_WITHIN_S)
        return UnreachableError(
            ErrorKind.REFUSED_REQUEST,
            f"{self._connection.where} is blocking publishers: {self._connection.blocked}.",
            "Free up memory or disk space on the nodes, or wait for consumers to catch up.",
        )

    def _open(self) -> Channel:
        channel = self._connection.channel()
        channel.confirm()
        return channel
