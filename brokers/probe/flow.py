"""One round: a message of Warren's own goes from a publisher to a consumer, over a queue that is there only for it.

RabbitMQ deletes the queue by itself when nobody has used it for a minute, so nothing stays where a round is cut off.
"""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum

from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, reach
from brokers.rabbitmq.amqp.errors import too_slow
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode
from brokers.rabbitmq.amqp.verification import ExclusiveQueues
from brokers.rabbitmq.amqp10.session import Session
from brokers.rabbitmq.errors import (
    AnswerError,
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    UnreachableError,
    unwrapped,
)

PREFIX = "warren.probe."
EXCHANGE = "amq.direct"
SIZE = 1024
PROTOCOLS = ("0-9-1", "1.0")
# So long a step may take.
_WITHIN_S = 10.0
_UNUSED_MS = 60_000
_QUEUE_TYPES = ("classic", "quorum")
# Quorum rounds that can run at once through one address.
_QUORUM_NAMES = 16
_SETUP_ERRORS = frozenset(
    {ErrorKind.FORBIDDEN, ErrorKind.NO_PERMISSION_ROW, ErrorKind.UNAUTHORISED, ErrorKind.WRONG_CLUSTER}
)


class Step(StrEnum):
    """What a message's way is made of, in its order."""

    CONNECT = "connect"
    OPEN = "open"
    CHANNEL = "channel"
    DECLARE = "declare"
    BIND = "bind"
    PUBLISH = "publish"
    CONFIRM = "confirm"
    DELIVER = "deliver"
    ACKNOWLEDGE = "acknowledge"
    DELETE = "delete"


@dataclass(frozen=True, slots=True)
class StepTime:
    """When a step began, counted from the round's start, and how long it took; milliseconds."""

    step: Step
    began_ms: float
    took_ms: float


@dataclass(frozen=True, slots=True)
class Round:
    """The steps that were done. `failed` is the one at which it ended, with what the broker said and what to do."""

    steps: tuple[StepTime, ...]
    took_ms: float
    failed: Step | None = None
    sentence: str = ""
    remedy: str = ""
    # The round failed because of Warren's settings or permissions, so the broker's health is unknown.
    not_set_up: bool = False


class _Stopwatch:
    """Times one step after the other."""

    def __init__(self) -> None:
        self.steps: list[StepTime] = []
        self.now = Step.CONNECT
        self._began = time.perf_counter()

    @property
    def took_ms(self) -> float:
        """Milliseconds since the start."""
        return (time.perf_counter() - self._began) * 1000

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Don't count the time of the body."""
        began = time.perf_counter()
        yield
        self.exclude(time.perf_counter() - began)

    def exclude(self, seconds: float) -> None:
        """Don't count time that an ordinary client would not spend."""
        self._began += seconds

    @contextmanager
    def step(self, step: Step) -> Iterator[None]:
        """Time the body."""
        self.now, began = step, self.took_ms
        yield
        self.steps.append(StepTime(step, began, self.took_ms - began))


def run(address: Address, queue_type: str, within_s: float = _WITHIN_S, protocol: str = PROTOCOLS[0]) -> Round:
    """Send one message all the way. A step that fails ends the round, which says so."""
    if queue_type not in _QUEUE_TYPES:
        raise ValueError(f"A probe goes through a classic or a quorum queue, not {queue_type!r}.")
    watch = _Stopwatch()
    connection: Connection | Session | None = None
    try:
        with watch.step(Step.CONNECT):
            connection = Session(address, within_s) if protocol == "1.0" else reach(address, within_s)
        with watch.step(Step.OPEN):
            watch.exclude(connection.open("Warren: flow probe"))
        if isinstance(connection, Session):
            _over_1_0(watch, connection, address, queue_type)
        else:
            _over_0_9_1(watch, connection, address, queue_type, within_s)
    except BrokerError as error:
        sentence, remedy = error.sentence, error.remedy
        if connection is not None and connection.blocked and error.kind is ErrorKind.TOO_SLOW:
            sentence = f"{address.where} is blocking publishers: {unwrapped(connection.blocked)}."
            remedy = "Free memory or disk space on the node with the alarm, or wait for the consumers."
        return Round(tuple(watch.steps), watch.took_ms, watch.now, sentence, remedy, is_setup_error(error))
    else:
        passed = Round(tuple(watch.steps), watch.took_ms)
        # RabbitMQ logs a warning for each connection that is cut.
        connection.close()
        return passed
    finally:
        if connection is not None:
            connection.drop()


def is_setup_error(error: BrokerError) -> bool:
    """Return whether an error comes from Warren's credentials, permissions or AMQP URL, not from an outage."""
    # A missing vhost is an outage for its clients, and so is a connection that breaks during sign-in.
    outage = isinstance(error, NotFoundError) or isinstance(error.__cause__, UnreachableError)
    return error.kind in _SETUP_ERRORS and not outage


def _reserve_name(watch: _Stopwatch, connection: ExclusiveQueues, address: Address, queue_type: str) -> tuple[str, str]:
    """Return a queue name that no other round uses, and the name of its lock (empty: it needs none).

    Each quorum queue name costs the broker an Erlang atom that is never freed, so these names are reused. The lock is
    an exclusive queue: it works across Warren installations, and RabbitMQ releases it if the round is killed.
    """
    if queue_type != "quorum":
        return f"{PREFIX}{secrets.token_hex(8)}", ""
    listener = hashlib.sha256(address.where.encode()).hexdigest()[:8]
    refusals: list[AnswerError] = []
    with watch.paused():
        for number in range(_QUORUM_NAMES):
            queue, lock = f"{PREFIX}{listener}.{number}", f"{PREFIX}{listener}.{number}.lock"
            try:
                connection.declare_exclusive(lock)
            except ForbiddenError:
                raise
            except AnswerError as error:
                refusals.append(error)
            else:
                # A killed round may have left its queue and message.
                connection.delete_queue(queue)
                return queue, lock
    raise refusals[-1]


def _release(watch: _Stopwatch, connection: ExclusiveQueues, lock: str) -> None:
    if lock:
        with watch.paused():
            connection.delete_queue(lock)


def _over_1_0(watch: _Stopwatch, session: Session, address: Address, queue_type: str) -> None:
    with watch.step(Step.CHANNEL):
        session.begin()
    with watch.step(Step.DECLARE):
        queue, lock = _reserve_name(watch, session, address, queue_type)
        arguments = {"x-queue-type": queue_type, "x-expires": _UNUSED_MS}
        session.manage("PUT", f"/queues/{queue}", {"durable": True, "arguments": arguments})
    with watch.step(Step.BIND):
        binding = {"source": EXCHANGE, "destination_queue": queue, "binding_key": queue, "arguments": {}}
        session.manage("POST", "/bindings", binding)
    with watch.step(Step.PUBLISH):
        session.publish(f"/exchanges/{EXCHANGE}/{queue}", bytes(SIZE))
    with watch.step(Step.CONFIRM):
        if not session.is_accepted():
            raise _rejected()
    with watch.step(Step.DELIVER):
        delivery = session.receive(f"/queues/{queue}")
    with watch.step(Step.ACKNOWLEDGE):
        session.accept(delivery)
    with watch.step(Step.DELETE):
        session.delete_queue(queue)
        _release(watch, session, lock)


def _over_0_9_1(watch: _Stopwatch, connection: Connection, address: Address, queue_type: str, within_s: float) -> None:
    with watch.step(Step.CHANNEL):
        channel = connection.channel()
        channel.confirm()
    with watch.step(Step.DECLARE):
        name, lock = _reserve_name(watch, connection, address, queue_type)
        queue = name.encode()
        channel.declare(
            queue, ((b"x-queue-type", Field("S", queue_type.encode())), (b"x-expires", Field("I", _UNUSED_MS)))
        )
    with watch.step(Step.BIND):
        channel.bind(queue, EXCHANGE.encode(), queue)
    with watch.step(Step.PUBLISH):
        channel.publish(EXCHANGE.encode(), queue, encode(Properties(delivery_mode=2)), bytes(SIZE))
        connection.pump()
        _await(connection, channel, lambda: not connection.pending(), within_s)
    with watch.step(Step.CONFIRM):
        _await(connection, channel, lambda: bool(channel.confirms), within_s)
        if channel.returned or not channel.confirms.popleft().ok:
            raise _rejected()
    with watch.step(Step.DELIVER):
        channel.consume(queue)
        _await(connection, channel, lambda: bool(channel.deliveries), within_s)
    with watch.step(Step.ACKNOWLEDGE):
        channel.ack(channel.deliveries.popleft().tag)
        # RabbitMQ answers no acknowledgement. Its next answer on the channel comes once that was taken.
        channel.prefetch(0)
    with watch.step(Step.DELETE):
        channel.delete(queue, only_empty=False)
        _release(watch, connection, lock)


def _rejected() -> BrokerError:
    remedy = f"Check the node's log, and whether a policy limits the queues named {PREFIX}…"
    return UnreachableError(ErrorKind.SERVER_ERROR, "The broker rejected the message.", remedy)


def _await(connection: Connection, channel: Channel, came: Callable[[], bool], within_s: float) -> None:
    end = time.monotonic() + within_s
    while not came():
        if channel.error is not None:
            raise channel.error
        left = end - time.monotonic()
        if left <= 0:
            raise too_slow(connection.where, within_s)
        connection.pump(left)
