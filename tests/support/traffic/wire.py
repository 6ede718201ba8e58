"""A minimal AMQP 0-9-1 client that exposes every frame, for exact message counts.

pika drops or requeues some messages by itself, which would distort the counts. This client uses one connection and one
thread. Closing a channel waits for close-ok, which follows everything else that the broker sent, so both sides end up
with the same counts.
"""

import socket
from collections import deque
from collections.abc import Callable
from typing import Any
from urllib.parse import unquote, urlsplit

from pika import frame, spec
from pika.exceptions import AMQPError

_TIMEOUT_S = 30.0


class WireError(OSError):
    """The connection was lost, or the broker closed the channel or connection."""


class RawAmqpClient:
    """A connection to one vhost. `heard` receives (channel, method, header, body) for unsolicited methods."""

    def __init__(self, amqp: str, vhost: str, heard: Callable[[int, Any, Any, bytes], None] | None = None) -> None:
        url = urlsplit(amqp)
        self.heard = heard
        self._left = b""
        self._frames: deque[Any] = deque()
        self._socket = socket.create_connection((url.hostname or "127.0.0.1", url.port or 5672), timeout=_TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.sendall(frame.ProtocolHeader().marshal())
        self.wait(0, spec.Connection.Start)
        login = f"\0{unquote(url.username or 'guest')}\0{unquote(url.password or 'guest')}".encode()
        start = spec.Connection.StartOk(
            {"capabilities": {"basic.nack": True, "publisher_confirms": True}}, "PLAIN", login.decode(), "en_US"
        )
        self.send(0, start)
        tune = self.wait(0, spec.Connection.Tune)
        self._most = tune.frame_max or 131072
        self.send(0, spec.Connection.TuneOk(tune.channel_max, self._most, 0))
        self.call_method(0, spec.Connection.Open(vhost), spec.Connection.OpenOk)

    def open(self, channel: int, *, confirms: bool = False) -> None:
        """Open a channel, optionally with publisher confirms."""
        self.call_method(channel, spec.Channel.Open(), spec.Channel.OpenOk)
        if confirms:
            self.call_method(channel, spec.Confirm.Select(), spec.Confirm.SelectOk)

    def close_channel(self, channel: int) -> None:
        """Close a channel, after processing everything that the broker sent on it."""
        self.call_method(channel, spec.Channel.Close(200, "done", 0, 0), spec.Channel.CloseOk)

    def close(self) -> None:
        """Close the socket without an AMQP handshake."""
        self._socket.close()

    def publish(self, channel: int, exchange: str, key: str, body: bytes = b"x", *, mandatory: bool = False) -> None:
        """Publish one persistent message."""
        properties = spec.BasicProperties(delivery_mode=2)
        self._socket.sendall(
            frame.Method(channel, spec.Basic.Publish(0, exchange, key, mandatory)).marshal()
            + frame.Header(channel, len(body), properties).marshal()
            + (frame.Body(channel, body).marshal() if body else b"")
        )

    def send(self, channel: int, method: Any) -> None:
        """Send one method."""
        self._socket.sendall(frame.Method(channel, method).marshal())

    def call_method(self, channel: int, method: Any, *answers: type[Any]) -> Any:
        """Send a method and return the broker's reply."""
        self.send(channel, method)
        return self.wait(channel, *answers)

    def wait(self, channel: int, *kinds: type[Any]) -> Any:
        """Return the channel's next method of the given kinds, passing all others to `heard`."""
        while True:
            found = self.read(channel, *kinds)
            if found is not None:
                return found

    def read(self, channel: int = -1, *kinds: type[Any]) -> Any:
        """Read one method with its content. Return it if it matches, and otherwise pass it to `heard`.

        Raises TimeoutError if the socket times out, and WireError if the broker closes the channel or connection.
        """
        one = self._read_next_frame()
        if not isinstance(one, frame.Method):
            return None
        header, body = None, b""
        if isinstance(one.method, spec.Basic.Deliver | spec.Basic.GetOk | spec.Basic.Return):
            header = self._read_next_frame()
            while len(body) < header.body_size:
                body += self._read_next_frame().fragment
        if one.channel_number == channel and isinstance(one.method, kinds):
            return one.method
        if isinstance(one.method, spec.Channel.Close | spec.Connection.Close):
            raise WireError(f"The broker closed: {one.method.reply_code} {one.method.reply_text}")
        if self.heard is not None:
            self.heard(one.channel_number, one.method, header, body)
        return None

    def listen(self, seconds: float) -> bool:
        """Read one method if data arrives within `seconds`, and return whether any did."""
        if not self._frames and not self._decode_frames():
            self._socket.settimeout(max(seconds, 0.001))
            try:
                if not self._fill_buffer():
                    raise WireError("The broker ended the connection.")
            except TimeoutError:
                return False
            finally:
                self._socket.settimeout(_TIMEOUT_S)
            if not self._decode_frames():
                return True
        self.read()
        return True

    def _read_next_frame(self) -> Any:
        while not self._frames and not self._decode_frames():
            if not self._fill_buffer():
                raise WireError("The broker ended the connection.")
        return self._frames.popleft()

    def _fill_buffer(self) -> bool:
        chunk = self._socket.recv(65536)
        self._left += chunk
        return bool(chunk)

    def _decode_frames(self) -> bool:
        """Decode all complete frames in the buffer, and return whether any are queued."""
        while True:
            try:
                used, one = frame.decode_frame(self._left)
            except AMQPError as error:
                raise WireError(str(error)) from error
            if one is None:
                return bool(self._frames)
            self._left = self._left[used:]
            self._frames.append(one)
