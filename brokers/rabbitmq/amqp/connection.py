"""An AMQP 0-9-1 connection driven by its caller: no threads, no callbacks.

    with connect(address, "Warren: look") as connection:
        channel = connection.channel()
        letter = channel.get(b"orders.dlq")

Calls that need an answer wait for it. What the broker sends by itself (deliveries, confirms, returned messages) is
collected on the channel whenever the connection is read: by `pump`, or by any call that waits.
"""

from __future__ import annotations

import socket
import struct
import time
from contextlib import suppress
from functools import partial
from types import TracebackType

from brokers.rabbitmq import deadline_sockets
from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.errors import not_signed_in, vhost_refused
from brokers.rabbitmq.amqp.fields import Field, Table, encode_table
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY, open_verified
from brokers.rabbitmq.amqp.wire import FRAME_MAX, Wire
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnreachableError
from brokers.rabbitmq.network_errors import explain

_HEARTBEAT_S = 60
_EXCLUSIVE = b"\x04"
_ABILITIES = (
    "publisher_confirms",
    "consumer_cancel_notify",
    "basic.nack",
    "connection.blocked",
    "authentication_failure_close",
)


def connect(address: Address, name: str, timeout: float = 10.0) -> Connection:
    """Open a connection, sign in and verify the broker (see `verification`); RabbitMQ lists it under `name`.

    Raises BrokerError: UnverifiedBrokerError if the address may lead to another broker, and UnreachableError also if
    the management API is unreachable.
    """
    connection = reach(address, timeout)
    try:
        connection.open(name)
    except BaseException:
        connection.drop()
        raise
    return connection


def reach(address: Address, timeout: float = 10.0) -> Connection:
    """Open a connection by TCP, and TLS where the address has it, without signing in yet. Raises BrokerError."""
    return Connection(open_socket(address, timeout), address, timeout)


class Connection(Wire):
    """A connection that is signed in."""

    def __init__(self, sock: socket.socket, address: Address, timeout: float) -> None:
        super().__init__(sock, address.where, timeout)
        self._address = address

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        if kind is None:
            self.close()
        else:
            self.drop()

    def channel(self) -> Channel:
        """Open a channel."""
        number = max(self.takers, default=0) + 1
        channel = self.takers[number] = Channel(self, number)
        channel.call(f.CHANNEL_OPEN, b"\x00", f.CHANNEL_OPEN_OK)
        return channel

    def open(self, name: str) -> float:
        """Sign in and verify the broker. Return the seconds spent on verifying. Raises BrokerError."""
        return open_verified(self._address, self._socket, partial(self._handshake, name), self, self.timeout)

    def declare_exclusive(self, name: str) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends. Raises BrokerError."""
        channel = self.channel()
        arguments = encode_table(((b"x-queue-type", Field("S", b"classic")),))
        request = b"\x00\x00" + f.short(name.encode()) + _EXCLUSIVE + f.long(arguments)
        channel.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)
        channel.close()

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists. Raises BrokerError."""
        channel = self.channel()
        channel.delete(name.encode(), only_empty=False)
        channel.close()

    def _handshake(self, name: str, nonce: str) -> None:
        self.write(f.PROTOCOL)
        self._expect(f.CONNECTION_START)
        user, password = self._address.username.encode(), self._address.password.encode()
        sign_in = f.short(b"PLAIN") + f.long(b"\x00" + user + b"\x00" + password) + f.short(b"en_US")
        self.write(f.method(0, f.CONNECTION_START_OK, f.long(encode_table(_client(name, nonce))) + sign_in))
        try:
            limits = self._expect(f.CONNECTION_TUNE)
        except BrokerError as error:
            if error.status == 403 or (isinstance(error, UnreachableError) and error.kind is ErrorKind.RESET):
                raise not_signed_in(self.where, self._address.username, error.sentence) from error
            raise
        channels, frame_max, heartbeat = struct.unpack(">HIH", limits)
        self.frame_max = min(frame_max or FRAME_MAX, FRAME_MAX)
        beats = min(heartbeat, _HEARTBEAT_S) if heartbeat else _HEARTBEAT_S
        self.write(f.method(0, f.CONNECTION_TUNE_OK, struct.pack(">HIH", channels, self.frame_max, beats)))
        self.heartbeat = float(beats)
        self.write(f.method(0, f.CONNECTION_OPEN, f.short(self._address.vhost.encode()) + b"\x00\x00"))
        try:
            self._expect(f.CONNECTION_OPEN_OK)
        except BrokerError as error:
            if error.status in {530, 403, 404}:
                vhost, user_name = self._address.vhost, self._address.username
                raise vhost_refused(self.where, vhost, user_name, error.sentence) from error
            raise

    def close(self) -> None:
        """Close in order: what was sent before is taken by the broker. A connection that is gone already is dropped."""
        if self.error is None:
            self.timeout = min(self.timeout, 5.0)
            # The broker's answer changes nothing: all that counts was answered before.
            with suppress(BrokerError):
                self.call(f.method(0, f.CONNECTION_CLOSE, b"\x00\xc8\x00\x00\x00\x00\x00"), (f.CONNECTION_CLOSE_OK,))
        self.drop()

    def _expect(self, number: int) -> bytes:
        """Wait for a method, and return its arguments."""
        return self.call(b"", (number,))[1]


def _client(name: str, nonce: str) -> Table:
    def text(value: str) -> Field:
        return Field("S", value.encode())

    return (
        (b"product", text("Warren")),
        (b"connection_name", text(name)),
        (NONCE_PROPERTY.encode(), text(nonce)),
        (b"capabilities", Field("F", tuple((ability.encode(), Field("t", True)) for ability in _ABILITIES))),
    )


def open_socket(address: Address, timeout: float) -> socket.socket:
    """Return a non-blocking socket, with TLS where the address has it. Raises BrokerError."""
    url = f"{'https' if address.tls else 'http'}://{address.where}"
    started = time.monotonic()
    deadline_sockets.CALL.begin(timeout, 2 * timeout)
    try:
        guarded = deadline_sockets.connect(deadline_sockets.resolve(address.host, address.port, timeout), timeout)
    except OSError as error:
        raise explain(error, url, time.monotonic() - started) from error
    # A plain socket: an AMQP connection outlives the deadline of the call that opened it.
    sock = socket.socket(fileno=guarded.detach())
    try:
        sock.settimeout(timeout)
        if address.tls is not None:
            sock = address.tls.wrap_socket(sock, server_hostname=address.host)
    except OSError as error:
        sock.close()
        raise explain(error, url, time.monotonic() - started) from error
    sock.setblocking(False)
    return sock
