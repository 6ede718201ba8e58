"""Socket I/O and heartbeats for an AMQP connection of either protocol version."""

import select
import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Iterable
from typing import ClassVar

from brokers.core import clock
from brokers.rabbitmq.amqp.errors import build_connection_lost_error
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.http.tls import translate_ssl_error

FRAME_MAX = 131_072
_READ = 1 << 18
# Without a prefetch limit, a fast broker could otherwise keep one call reading forever.
_MOST_READ = 4 << 20


class Transport(ABC):
    """Sends and receives bytes on a socket.

    `blocked` holds the broker's reason while it is blocking publishers. A `companion` is a connection of the other
    protocol that shares this one's I/O, errors and lifetime.
    """

    heartbeat_frame: ClassVar[bytes]

    def __init__(self, sock: socket.socket, where: str, timeout: float) -> None:
        self.where = where
        self.timeout = timeout
        self.frame_max = FRAME_MAX
        # The broker's heartbeat interval in seconds, or 0 if none was negotiated, and Warren's own.
        self.heartbeat = 0.0
        self.heartbeat_every_s = 0.0
        self.companion: Transport | None = None
        self.received = 0
        self._blocked = ""
        self.error: BrokerError | None = None
        self._socket = sock
        self._in = b""
        self._out: list[bytes] = []
        self._sent_at = self._heard_at = clock.monotonic()

    @property
    def blocked(self) -> str:
        return self._blocked or (self.companion.blocked if self.companion else "")

    @blocked.setter
    def blocked(self, reason: str) -> None:
        self._blocked = reason

    def count_deliveries(self) -> int:
        return self.received + (self.companion.received if self.companion else 0)

    def fileno(self) -> int:
        """Return the socket's file descriptor, for use with `select.poll`."""
        return self._socket.fileno()

    def write(self, data: bytes) -> None:
        """Buffer bytes to be sent by the next `process_events` or `flush`."""
        self._out.append(data)

    def has_pending_writes(self) -> bool:
        return bool(self._out)

    def flush(self) -> None:
        """Send as much buffered data as the socket accepts without blocking. Raises ClosedError."""
        if not self._out:
            return
        data = b"".join(self._out) if len(self._out) > 1 else self._out[0]
        try:
            sent = self._socket.send(data)
        except BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError:
            sent = 0
        except OSError as error:
            self._read_available()  # the broker's close reason may still be readable
            raise self._mark_connection_lost(error) from error
        self._out = [data[sent:]] if sent < len(data) else []
        if sent:
            self._sent_at = clock.monotonic()

    def process_events(self, timeout: float = 0.0) -> None:
        """Send buffered data and process any frames that arrive within `timeout` seconds.

        Raises BrokerError if the connection has closed. A closed channel raises its error when it is next used.
        """
        wait_for_io([self], timeout)

    def process_io(self) -> bool:
        """Send and receive without blocking, and return whether any data arrived. Raises BrokerError once closed."""
        if self.error is not None:
            raise self.error
        heard_at = self._heard_at
        self.flush()
        self._read_available()
        self._handle_heartbeats()
        if self.error is not None:
            raise self.error
        try:
            return (self.companion is not None and self.companion.process_io()) or self._heard_at != heard_at
        except BrokerError as error:
            self.error = error
            raise

    @abstractmethod
    def close(self) -> None:
        """Close the connection gracefully."""

    def abort(self) -> None:
        """Close the socket without a closing handshake. The broker requeues unacknowledged messages."""
        if self.error is None:
            self.error = build_connection_lost_error(self.where, "Warren closed the connection")
        self._socket.close()
        if self.companion:
            self.companion.abort()

    def _read_available(self) -> None:
        total = 0
        while True:
            try:
                data = self._socket.recv(_READ)
            except BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError:
                return
            except (OSError, ValueError) as error:
                self._mark_connection_lost(error)
                return
            if not data:
                self._mark_connection_lost(None)
                return
            self._heard_at = clock.monotonic()
            self._dispatch_frames(self._in + data if self._in else data)
            total += len(data)
            # TLS returns one record at a time, so a short read doesn't mean that the socket is empty.
            if total >= _MOST_READ or (len(data) < _READ and not isinstance(self._socket, ssl.SSLSocket)):
                return

    @abstractmethod
    def _dispatch_frames(self, data: bytes) -> None:
        """Handle the complete frames, and keep the remaining bytes in `_in`."""

    def _handle_heartbeats(self) -> None:
        if not self.heartbeat:
            return
        now = clock.monotonic()
        if now - self._sent_at > self.heartbeat_every_s and not self._out:
            self.write(self.heartbeat_frame)
            self.flush()
        if now - self._heard_at > self.heartbeat * 2.5:
            self.error = build_connection_lost_error(self.where, "the broker stopped sending heartbeats")

    def _mark_connection_lost(self, error: Exception | None) -> BrokerError:
        if self.error is None and isinstance(error, ssl.SSLError) and "ALERT" in (error.reason or ""):
            # With TLS 1.3, a refused client certificate is reported after the handshake.
            self.error = translate_ssl_error(error, self.where)
        if self.error is None:
            why = "the broker closed the connection"
            if error is not None:
                why = f"the connection was lost ({_describe_socket_error(error)})"
            self.error = build_connection_lost_error(self.where, why)
        return self.error


def wait_for_io(connections: Iterable[Transport], timeout: float) -> None:
    """Send and receive, waiting up to `timeout` seconds for activity. Raises BrokerError if a connection closed."""
    wires = list(connections)
    heard = [wire.process_io() for wire in wires]
    if any(heard) or timeout <= 0:
        return
    poll = select.poll()
    for wire in [*wires, *(wire.companion for wire in wires if wire.companion)]:
        poll.register(wire, select.POLLIN | (select.POLLOUT if wire.has_pending_writes() else 0))
    if poll.poll(timeout * 1000):
        for wire in wires:
            wire.process_io()


def _describe_socket_error(error: Exception) -> str:
    return error.strerror or type(error).__name__ if isinstance(error, OSError) else type(error).__name__
