"""Runs one probe round, which publishes and consumes a test message through a temporary queue.

RabbitMQ deletes the queue after a minute without use, so an interrupted round leaves nothing behind.
"""

import hashlib
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import StrEnum

from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import Connection, open_unauthenticated_connection
from brokers.rabbitmq.amqp.errors import build_reply_timeout_error
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.verification import ExclusiveQueues
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.codec import Described
from brokers.rabbitmq.amqp10.connection import Amqp10Connection
from brokers.rabbitmq.amqp10.frames import ACCEPTED
from brokers.rabbitmq.amqp10.publishing import Sender
from brokers.rabbitmq.amqp10.receiver import Receiver
from brokers.rabbitmq.amqp10.sections import DATA, HEADER
from brokers.rabbitmq.amqp10.session import build_address
from brokers.rabbitmq.errors import (
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    ResponseError,
    UnreachableError,
    clean_broker_error_text,
)

PREFIX = "warren.probe."
EXCHANGE = "amq.direct"
SIZE = 1024
PROTOCOLS = ("0-9-1", "1.0")
# The timeout for each step.
_WITHIN_S = 10.0
_UNUSED_MS = 60_000
_QUEUE_TYPES = ("classic", "quorum")
# The number of quorum rounds that can run concurrently against one listener.
_QUORUM_NAMES = 16
_SETUP_ERRORS = frozenset(
    {ErrorKind.FORBIDDEN, ErrorKind.NO_PERMISSION_ROW, ErrorKind.UNAUTHORISED, ErrorKind.WRONG_CLUSTER}
)


class Step(StrEnum):
    """The steps of a probe round, in order."""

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
    """A step's start time, relative to the start of the round, and its duration, in milliseconds."""

    step: Step
    began_ms: float
    took_ms: float


@dataclass(frozen=True, slots=True)
class Round:
    """The result of sending one test message through a broker.

    `steps` holds the completed steps. If the probe failed, `failed` is the failing step, `detail` is the error
    message and `remedy` is the suggested fix.
    """

    steps: tuple[StepTime, ...]
    took_ms: float
    failed: Step | None = None
    detail: str = ""
    remedy: str = ""
    # The round failed because of Warren's settings or permissions, so the broker's health is unknown.
    not_set_up: bool = False


class _Stopwatch:
    """Times consecutive steps."""

    def __init__(self) -> None:
        self.steps: list[StepTime] = []
        self.now = Step.CONNECT
        self._began = time.perf_counter()

    @property
    def elapsed_ms(self) -> float:
        return (time.perf_counter() - self._began) * 1000

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Exclude the time spent in the block from the measurement."""
        began = time.perf_counter()
        yield
        self.exclude_time(time.perf_counter() - began)

    def exclude_time(self, seconds: float) -> None:
        """Subtract time from the measurement, for work that an ordinary client would not do."""
        self._began += seconds

    @contextmanager
    def time_step(self, step: Step) -> Iterator[None]:
        self.now, began = step, self.elapsed_ms
        yield
        self.steps.append(StepTime(step, began, self.elapsed_ms - began))


def run_probe(address: Address, queue_type: str, protocol: str = PROTOCOLS[0]) -> Round:
    """Publish and consume one test message. If a step fails, stop and report the failure in the result."""
    if queue_type not in _QUEUE_TYPES:
        raise ValueError(f"A probe goes through a classic or a quorum queue, not {queue_type!r}.")
    watch = _Stopwatch()
    connection: Connection | Amqp10Connection | None = None
    try:
        with watch.time_step(Step.CONNECT):
            if protocol == "1.0":
                connection = Amqp10Connection(address, _WITHIN_S)
            else:
                connection = open_unauthenticated_connection(address, _WITHIN_S)
        with watch.time_step(Step.OPEN):
            watch.exclude_time(connection.open("Warren: flow probe"))
        if isinstance(connection, Amqp10Connection):
            _probe_amqp_1_0(watch, connection, address, queue_type)
        else:
            _probe_amqp_0_9_1(watch, connection, address, queue_type)
    except BrokerError as error:
        detail, remedy = error.detail, error.remedy
        if connection is not None and connection.blocked and error.kind is ErrorKind.TOO_SLOW:
            detail = f"{address.host_and_port} is blocking publishers: {clean_broker_error_text(connection.blocked)}."
            remedy = "Free memory or disk space on the node with the alarm, or wait for the consumers."
        return Round(tuple(watch.steps), watch.elapsed_ms, watch.now, detail, remedy, is_setup_error(error))
    else:
        passed = Round(tuple(watch.steps), watch.elapsed_ms)
        # Close cleanly, because RabbitMQ logs a warning for each dropped connection.
        connection.close()
        return passed
    finally:
        if connection is not None:
            connection.abort()


def is_setup_error(error: BrokerError) -> bool:
    """Return whether an error comes from Warren's credentials, permissions or AMQP URL, not from an outage."""
    # A missing vhost is an outage for its clients, and so is a connection that breaks during sign-in.
    outage = isinstance(error, NotFoundError) or isinstance(error.__cause__, UnreachableError)
    return error.kind in _SETUP_ERRORS and not outage


def _reserve_queue_name(
    watch: _Stopwatch, connection: ExclusiveQueues, address: Address, queue_type: str
) -> tuple[str, str]:
    """Choose a name for the probe's temporary queue, and return (queue name, lock name).

    Quorum queues reuse a small set of names, because each new name permanently uses up an Erlang atom. To stop two
    probes from sharing a name, the probe declares an exclusive queue as a lock, which disappears if the probe is
    killed. Other queue types get a random name and no lock.
    """
    if queue_type != "quorum":
        return f"{PREFIX}{secrets.token_hex(8)}", ""
    listener = hashlib.sha256(address.host_and_port.encode()).hexdigest()[:8]
    refusals: list[ResponseError] = []
    with watch.pause():
        for number in range(_QUORUM_NAMES):
            queue, lock = f"{PREFIX}{listener}.{number}", f"{PREFIX}{listener}.{number}.lock"
            try:
                connection.declare_exclusive_queue(lock)
            except ForbiddenError:
                raise
            except ResponseError as error:
                refusals.append(error)
            else:
                # A killed round may have left its queue and message.
                connection.delete_queue(queue)
                return queue, lock
    raise refusals[-1]


def _release_lock(watch: _Stopwatch, connection: ExclusiveQueues, lock: str) -> None:
    if lock:
        with watch.pause():
            connection.delete_queue(lock)


def _probe_amqp_1_0(watch: _Stopwatch, connection: Amqp10Connection, address: Address, queue_type: str) -> None:
    with watch.time_step(Step.CHANNEL):
        sender = Sender[None](connection)
        receiver = Receiver(connection)
    with watch.time_step(Step.DECLARE):
        queue, lock = _reserve_queue_name(watch, connection, address, queue_type)
        arguments = {"x-queue-type": queue_type, "x-expires": _UNUSED_MS}
        connection.management.request("PUT", f"/queues/{queue}", {"durable": True, "arguments": arguments})
    with watch.time_step(Step.BIND):
        binding = {"source": EXCHANGE, "destination_queue": queue, "binding_key": queue, "arguments": {}}
        connection.management.request("POST", "/bindings", binding)
    with watch.time_step(Step.PUBLISH):
        link = sender.attach(build_address(EXCHANGE.encode(), queue.encode()), receives=False)
        sender.wait_for_link(link)
        sender.wait_until(lambda: sender.can_transfer(link))
        payload = codec.encode(Described(HEADER, [True])) + codec.encode(Described(DATA, bytes(SIZE)))
        sender.unsettled[sender.transfer(link, payload)] = None
        connection.process_events()
    with watch.time_step(Step.CONFIRM):
        sender.wait_until(lambda: sender.outcomes)
        if sender.outcomes != [(None, ACCEPTED)]:
            raise _build_rejection_error()
    with watch.time_step(Step.DELIVER):
        receiver.set_prefetch(1)
        receiver.consume(queue.encode())
        receiver.wait_until(lambda: receiver.deliveries)
    with watch.time_step(Step.ACKNOWLEDGE):
        receiver.ack(receiver.deliveries.popleft().tag)
        receiver.close()
    with watch.time_step(Step.DELETE):
        connection.delete_queue(queue)
        _release_lock(watch, connection, lock)


def _probe_amqp_0_9_1(watch: _Stopwatch, connection: Connection, address: Address, queue_type: str) -> None:
    with watch.time_step(Step.CHANNEL):
        channel = connection.channel()
        channel.enable_confirms()
    with watch.time_step(Step.DECLARE):
        name, lock = _reserve_queue_name(watch, connection, address, queue_type)
        queue = name.encode()
        channel.declare_queue(
            queue, ((b"x-queue-type", Field("S", queue_type.encode())), (b"x-expires", Field("I", _UNUSED_MS)))
        )
    with watch.time_step(Step.BIND):
        channel.bind_queue(queue, EXCHANGE.encode(), queue)
    with watch.time_step(Step.PUBLISH):
        channel.publish(EXCHANGE.encode(), queue, encode_properties(Properties(delivery_mode=2)), bytes(SIZE))
        connection.process_events()
        _wait_until(connection, channel, lambda: not connection.has_pending_writes())
    with watch.time_step(Step.CONFIRM):
        _wait_until(connection, channel, lambda: bool(channel.confirms))
        if channel.returned or not channel.confirms.popleft().ok:
            raise _build_rejection_error()
    with watch.time_step(Step.DELIVER):
        channel.consume(queue)
        _wait_until(connection, channel, lambda: bool(channel.deliveries))
    with watch.time_step(Step.ACKNOWLEDGE):
        channel.ack(channel.deliveries.popleft().tag)
        # RabbitMQ doesn't reply to an ack. The next reply on the channel proves that the ack was processed.
        channel.set_prefetch(0)
    with watch.time_step(Step.DELETE):
        channel.delete_queue(queue, only_empty=False)
        _release_lock(watch, connection, lock)


def _build_rejection_error() -> BrokerError:
    remedy = f"Check the node's log, and whether a policy limits the queues named {PREFIX}…"
    return UnreachableError(ErrorKind.SERVER_ERROR, "The broker rejected the message.", remedy)


def _wait_until(connection: Connection, channel: Channel, came: Callable[[], bool]) -> None:
    end = clock.monotonic() + _WITHIN_S
    while not came():
        if channel.error is not None:
            raise channel.error
        left = end - clock.monotonic()
        if left <= 0:
            raise build_reply_timeout_error(connection.where, _WITHIN_S)
        connection.process_events(left)
