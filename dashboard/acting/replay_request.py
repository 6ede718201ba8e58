"""A replay as a user asks for it, and whether the brokers have what it names."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Literal

from brokers.messages.inbox import letters_of
from brokers.messages.replay.spec import HOLD_AFTER, HOLD_NONE, ChosenLetters, Spec, Target
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.connections import amqp_address
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError
from dashboard.accounts.rights import Rights
from dashboard.acting.failures import explain

Away = Literal["", "inbox", "nowhere"]
MOST_A_SECOND = 1_000_000
RATE_SENTENCE = "The rate must be more than 0 and at most 1,000,000 messages per second."
LONGEST_NAME = 255
LONGEST_TEXT = 10_000  # of the text filter
TOO_LONG = f"Names and routing keys are limited to {LONGEST_NAME} bytes."
# Replies of AMQP.
_NOT_FOUND = 404
_NOT_ALLOWED = 530


class UnusableNameError(ActRefusedError):
    """What a replay names can't be used. `field` is the name of it in `ReplayRequest`."""

    def __init__(self, field: str, sentence: str) -> None:
        super().__init__(sentence)
        self.field = field


@dataclass(frozen=True, slots=True)
class ReplayRequest:
    """A replay as a user asks for it. `to_broker` and `to_vhost` None: those of the source.

    `to_own_queue`: each message goes only to its source queue. `away`: messages are not sent, but
    kept in the archive, or deleted. Without any target each goes to the exchange that it was first published to.

    `inbox`: of the messages that Warren took out of the queue, in place of those that are in it. `often`: also of
    messages that were replayed so often that they are held back otherwise.
    """

    vhost: str
    queue: str
    to_queue: str | None = None
    to_exchange: str | None = None
    to_own_queue: bool = False
    away: Away = ""
    key: str | None = None
    to_vhost: str | None = None
    to_broker: Broker | None = None
    first: int | None = None
    rate: float | None = None
    canary: int = 0
    stop_after: int | None = None
    select: ChosenLetters = field(default_factory=ChosenLetters)
    inbox: bool = False
    often: bool = False

    def problem(self) -> str:
        """Say what is wrong with it; empty if it can be started."""
        return self._wrong_target() or self._wrong_number()

    def _wrong_target(self) -> str:
        if (self.to_queue is not None) + (self.to_exchange is not None) + self.to_own_queue + bool(self.away) > 1:
            return "Choose a target queue or a target exchange, not both."
        if self.inbox and self.away == "inbox":
            return "These messages are already in the archive."
        if self.key is not None and self.to_exchange is None:
            return "A routing key requires a target exchange."
        if self.to_queue == "":
            return "The target queue name is empty."
        names = (self.vhost, self.queue, self.to_queue, self.to_exchange, self.key, self.to_vhost)
        if any(name and len(name.encode()) > LONGEST_NAME for name in names):
            return TOO_LONG
        same_place = not self.inbox and self.to_broker is None and self.to_vhost in {None, self.vhost}
        if self.to_queue == self.queue and same_place:
            return "The target queue must be different from the queue being replayed."
        return ""

    def _wrong_number(self) -> str:
        if self.first is not None and self.first < 1:
            return "The number of messages must be at least 1."
        if self.rate is not None and not 0 < self.rate <= MOST_A_SECOND:
            return RATE_SENTENCE
        if self.canary < 0 or (self.stop_after is not None and self.stop_after < 1):
            return "The test batch size must be 0 or more, and the failure limit must be at least 1."
        return ""

    @property
    def target(self) -> Target:
        """Where the messages go."""
        if self.away:
            return Target(self.away)
        broker_id = self.to_broker.pk if self.to_broker else None
        if self.to_queue is not None:
            return Target("queue", queue=self.to_queue, vhost=self.to_vhost, broker_id=broker_id)
        if self.to_exchange is not None:
            return Target("exchange", exchange=self.to_exchange, key=self.key, vhost=self.to_vhost, broker_id=broker_id)
        kind: Literal["own_queue", "origin"] = "own_queue" if self.to_own_queue else "origin"
        return Target(kind, vhost=self.to_vhost, broker_id=broker_id)

    @property
    def target_vhost(self) -> str:
        """The vhost to which the messages go."""
        return self.vhost if self.to_vhost is None else self.to_vhost

    @property
    def spec(self) -> Spec:
        """What the job is to do."""
        return Spec(
            vhost=self.vhost,
            queue=self.queue,
            target=self.target,
            select=self.select,
            first=self.first,
            rate=self.rate,
            canary=self.canary,
            stop_after=self.stop_after,
            hold_after=HOLD_NONE if self.often else HOLD_AFTER,
            inbox=self.inbox,
        )

    def of(self, broker: Broker) -> ReplayRequest:
        """Return the same for messages of this broker: what names their own place again names none."""
        to_broker = None if self.to_broker is not None and self.to_broker.pk == broker.pk else self.to_broker
        to_vhost = None if to_broker is None and self.to_vhost == self.vhost else self.to_vhost
        return replace(self, to_broker=to_broker, to_vhost=to_vhost)


def check_names(rights: Rights, broker: Broker, request: ReplayRequest) -> int | None:
    """Ask the brokers for the vhosts, queues and exchange that a replay names. Raises NotThereError.

    Returns how many messages are ready, None if the broker doesn't tell. They are asked by AMQP as the acting user,
    as the replay itself does it.
    """
    if request.inbox:
        ready: int | None = letters_of(broker, request.vhost, request.queue).count()
        if not ready:
            raise UnusableNameError("queue", f"The archive has no messages from {request.queue}.")
    else:
        with _connect(rights, broker, request.vhost, "vhost") as source:
            ready = _count(rights, source, broker, request.vhost, request.queue, "queue")
    target, vhost = request.to_broker or broker, request.target_vhost
    if request.to_queue is not None or request.to_exchange is not None or (target, vhost) != (broker, request.vhost):
        with _connect(rights, target, vhost, "to_broker" if request.to_vhost is None else "to_vhost") as connection:
            if request.to_queue is not None:
                _count(rights, connection, target, vhost, request.to_queue, "to_queue")
            elif request.to_exchange:
                with _lookup(rights, target, "to_exchange", f"exchange {request.to_exchange} in vhost {vhost}"):
                    connection.channel().exchange_exists(request.to_exchange.encode())
    return ready


def _connect(rights: Rights, broker: Broker, vhost: str, field: str) -> Connection:
    try:
        return connect(amqp_address(broker, vhost), "Warren: check replay target")
    except BrokerError as error:
        if error.status == _NOT_ALLOWED and "not found" in error.sentence:
            raise UnusableNameError(field, f"{broker.name} has no vhost {vhost}.") from error
        raise UnusableNameError(field, explain(rights, broker, error)) from error


def _count(rights: Rights, connection: Connection, broker: Broker, vhost: str, queue: str, field: str) -> int | None:
    with _lookup(rights, broker, field, f"queue {queue} in vhost {vhost}"):
        return connection.channel().count(queue.encode())[0]
    return None


@contextmanager
def _lookup(rights: Rights, broker: Broker, field: str, what: str) -> Iterator[None]:
    """Turn a failed question for a queue or an exchange into NotThereError. A forbidden one is no error."""
    try:
        yield
    except ForbiddenError:
        # 4.2.6 and 4.3.0 want the right to configure it for this question. The replay itself will tell.
        return
    except BrokerError as error:
        sentence = f"{broker.name} has no {what}." if error.status == _NOT_FOUND else explain(rights, broker, error)
        raise UnusableNameError(field, sentence) from error
