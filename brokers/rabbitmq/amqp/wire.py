"""What a connection's socket carries: frames out and in, each handed to its channel, and heartbeats."""

from __future__ import annotations

import select
import socket
import ssl
import struct
import time
from collections.abc import Iterable
from typing import Protocol

from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.errors import closed, lost, no_amqp, too_large_headers, too_slow
from brokers.rabbitmq.errors import AnswerError, BrokerError, ErrorKind

_FRAME = struct.Struct(">BHI")
FRAME_MAX = 131_072
# RabbitMQ sends a message's headers in one frame, however large: its own death headers may double them with each queue
# in which a message died [measured on 3.10, 4.0 and 4.3].
_HEADER_MAX = 16 << 20
_KINDS = frozenset({f.METHOD, f.HEADER, f.BODY, f.HEARTBEAT})
_READ = 1 << 18


class FrameReceiver(Protocol):
    """What takes the frames of one number: a channel. `error` is set once the broker has closed it."""

    error: BrokerError | None

    def take(self, kind: int, payload: bytes) -> None:
        """Take one frame in."""


class Wire:
    """A connection's socket. `blocked` is the broker's reason for not reading what is published, if it gave one."""

    def __init__(self, sock: socket.socket, where: str, timeout: float) -> None:
        self.where = where
        self.timeout = timeout
        self.frame_max = FRAME_MAX
        # Seconds between two; 0: none were agreed on.
        self.heartbeat = 0.0
        self.blocked = ""
        self.error: BrokerError | None = None
        self.takers: dict[int, FrameReceiver] = {}
        self._socket = sock
        self._in = b""
        self._out: list[bytes] = []
        self._answer: tuple[int, bytes] | None = None
        self._sent_at = self._heard_at = time.monotonic()

    def fileno(self) -> int:
        """Return the socket's descriptor, for `wait`."""
        return self._socket.fileno()

    def write(self, data: bytes) -> None:
        """Queue bytes; they leave with the next `pump` or `flush`."""
        self._out.append(data)

    def pending(self) -> bool:
        """Tell whether bytes wait to be sent."""
        return bool(self._out)

    def flush(self) -> None:
        """Send what waits, as far as the socket takes it now. Raises ClosedError."""
        if not self._out:
            return
        data = b"".join(self._out) if len(self._out) > 1 else self._out[0]
        try:
            sent = self._socket.send(data)
        except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError):
            sent = 0
        except OSError as error:
            self._read()  # the broker's reason may still be there
            raise self._lose(error) from error
        self._out = [data[sent:]] if sent < len(data) else []
        if sent:
            self._sent_at = time.monotonic()

    def pump(self, timeout: float = 0.0) -> None:
        """Send what waits, and take in what arrives within `timeout` seconds. Raises BrokerError of a connection that
        ended; a channel that the broker closed raises at its next use."""
        wait([self], timeout)

    def turn(self) -> bool:
        """Send and read without waiting; tell whether anything came. Raises the BrokerError of an ended connection."""
        if self.error is not None:
            raise self.error
        heard_at = self._heard_at
        self.flush()
        self._read()
        self._beat()
        if self.error is not None:
            raise self.error
        return self._heard_at != heard_at

    def call(self, data: bytes, expected: Iterable[int], channel: FrameReceiver | None = None) -> tuple[int, bytes]:
        """Send a method and return the answer: its number and arguments. Raises BrokerError."""
        self._answer = None
        if data:
            self.write(data)
        end = time.monotonic() + self.timeout
        replies = tuple(expected)
        while True:
            if channel is not None and channel.error is not None:
                raise channel.error
            if self._answer is not None:
                number, arguments = self._answer
                self._answer = None
                if number in replies:
                    return number, arguments
            left = end - time.monotonic()
            if left <= 0:
                raise too_slow(self.where, self.timeout)
            self.pump(min(left, 1.0))

    def drop(self) -> None:
        """Cut the connection: the broker returns what was not acknowledged."""
        if self.error is None:
            self.error = lost(self.where, "Warren closed the connection")
        self._socket.close()

    def _read(self) -> None:
        """Take in all that is there now."""
        while True:
            try:
                data = self._socket.recv(_READ)
            except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                return
            except (OSError, ValueError) as error:
                self._lose(error)
                return
            if not data:
                self._lose(None)
                return
            self._heard_at = time.monotonic()
            self._take(self._in + data if self._in else data)
            if len(data) < _READ and not (isinstance(self._socket, ssl.SSLSocket) and self._socket.pending()):
                return

    def _take(self, data: bytes) -> None:
        """Hand whole frames to their channels and keep the rest."""
        position, length = 0, len(data)
        unpack, channels = _FRAME.unpack_from, self.takers
        while position + 8 <= length:
            kind, number, size = unpack(data, position)
            end = position + 7 + size
            if kind == 0x41 and data[position : position + 4] == b"AMQP":
                self.error = AnswerError(
                    ErrorKind.NOT_RABBITMQ, f"{self.where} does not support AMQP 0-9-1.", "Check the port."
                )
                return
            if size > (_HEADER_MAX if kind == f.HEADER else self.frame_max) or kind not in _KINDS:
                self.error = too_large_headers(self.where, size) if kind == f.HEADER else no_amqp(self.where)
                return
            if end >= length:
                break
            payload = data[position + 7 : end]
            position = end + 1
            if number:
                channel = channels.get(number)
                if channel is not None:
                    channel.take(kind, payload)
            elif kind == f.METHOD:
                self._own(payload)
        self._in = data[position:]

    def answered(self, number: int, arguments: bytes) -> None:
        """Note the answer to the call that waits."""
        self._answer = (number, arguments)

    def _own(self, payload: bytes) -> None:
        number = int.from_bytes(payload[:4], "big")
        if number == f.CONNECTION_CLOSE:
            code = int.from_bytes(payload[4:6], "big")
            text = payload[7 : 7 + payload[6]].decode(errors="replace")
            self.error = closed(code, text, self.where, connection=True)
            self.write(f.method(0, f.CONNECTION_CLOSE_OK))
            self._socket.setblocking(False)
            try:
                self._socket.send(b"".join(self._out))
            except OSError:
                self._out = []  # it has hung up already; its reason is what counts
        elif number == f.CONNECTION_BLOCKED:
            self.blocked = payload[5 : 5 + payload[4]].decode(errors="replace") or "an alarm"
        elif number == f.CONNECTION_UNBLOCKED:
            self.blocked = ""
        else:
            self._answer = (number, payload[4:])

    def _beat(self) -> None:
        if not self.heartbeat:
            return
        now = time.monotonic()
        if now - self._sent_at > self.heartbeat / 2 and not self._out:
            self.write(f.HEARTBEAT_FRAME)
            self.flush()
        if now - self._heard_at > self.heartbeat * 2.5:
            self.error = lost(self.where, "the broker stopped sending heartbeats")

    def _lose(self, error: Exception | None) -> BrokerError:
        if self.error is None:
            why = "the broker closed the connection" if error is None else f"the connection was lost ({_reason(error)})"
            self.error = lost(self.where, why)
        return self.error


def wait(connections: Iterable[Wire], timeout: float) -> None:
    """Send and read on several connections, waiting up to `timeout` seconds until one of them has anything to do.

    Raises the BrokerError of the first that has ended.
    """
    wires = list(connections)
    heard = [wire.turn() for wire in wires]
    if any(heard) or timeout <= 0:
        return
    poll = select.poll()
    for wire in wires:
        poll.register(wire, select.POLLIN | (select.POLLOUT if wire.pending() else 0))
    if poll.poll(timeout * 1000):
        for wire in wires:
            wire.turn()


def _reason(error: Exception) -> str:
    return error.strerror or type(error).__name__ if isinstance(error, OSError) else type(error).__name__
