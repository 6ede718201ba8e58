"""Passes the frames of an AMQP 0-9-1 connection to their channels."""

import socket
import struct
from collections.abc import Iterable
from typing import Protocol

from brokers.core import clock
from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.errors import (
    build_close_error,
    build_headers_too_large_error,
    build_reply_timeout_error,
    build_wrong_protocol_error,
)
from brokers.rabbitmq.amqp.transport import Transport
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError

_FRAME = struct.Struct(">BHI")
# RabbitMQ sends a message's headers in one frame, however large. Its x-death headers can double their size for each
# queue that dead-letters the message (measured on 3.10, 4.0 and 4.3).
_HEADER_MAX = 16 << 20
_KINDS = frozenset({f.METHOD, f.HEADER, f.BODY, f.HEARTBEAT})


class FrameReceiver(Protocol):
    """Receives the frames for one channel. `error` is set when the broker closes the channel."""

    error: BrokerError | None

    def handle_frame(self, kind: int, payload: bytes) -> None:
        """Process one incoming frame."""


class FrameTransport(Transport):
    heartbeat_frame = f.HEARTBEAT_FRAME

    def __init__(self, sock: socket.socket, where: str, timeout: float) -> None:
        super().__init__(sock, where, timeout)
        self.takers: dict[int, FrameReceiver] = {}
        self._answer: tuple[int, bytes] | None = None

    def call(self, data: bytes, expected: Iterable[int], channel: FrameReceiver | None = None) -> tuple[int, bytes]:
        """Send an AMQP method and return the reply's method number and arguments. Raises BrokerError."""
        self._answer = None
        if data:
            self.write(data)
        end = clock.monotonic() + self.timeout
        replies = tuple(expected)
        while True:
            if channel is not None and channel.error is not None:
                raise channel.error
            if self._answer is not None:
                number, arguments = self._answer
                self._answer = None
                if number in replies:
                    return number, arguments
            left = end - clock.monotonic()
            if left <= 0:
                raise build_reply_timeout_error(self.where, self.timeout)
            self.process_events(min(left, 1.0))

    def _dispatch_frames(self, data: bytes) -> None:
        position, length = 0, len(data)
        unpack, channels = _FRAME.unpack_from, self.takers
        while position + 8 <= length:
            kind, number, size = unpack(data, position)
            end = position + 7 + size
            if kind == 0x41 and data[position : position + 4] == b"AMQP":
                self.error = ResponseError(
                    ErrorKind.NOT_RABBITMQ, f"{self.where} does not support AMQP 0-9-1.", "Check the port."
                )
                return
            if size > (_HEADER_MAX if kind == f.HEADER else self.frame_max) or kind not in _KINDS:
                if kind == f.HEADER:
                    self.error = build_headers_too_large_error(self.where, size)
                else:
                    self.error = build_wrong_protocol_error(self.where)
                return
            if end >= length:
                break
            payload = data[position + 7 : end]
            position = end + 1
            if number:
                channel = channels.get(number)
                if channel is not None:
                    channel.handle_frame(kind, payload)
            elif kind == f.METHOD:
                self._handle_connection_method(payload)
        self._in = data[position:]

    def store_reply(self, number: int, arguments: bytes) -> None:
        self._answer = (number, arguments)

    def _handle_connection_method(self, payload: bytes) -> None:
        number = int.from_bytes(payload[:4], "big")
        if number == f.CONNECTION_CLOSE:
            code = int.from_bytes(payload[4:6], "big")
            text = payload[7 : 7 + payload[6]].decode(errors="replace")
            self.error = build_close_error(code, text, self.where, connection=True)
            self.write(f.build_method_frame(0, f.CONNECTION_CLOSE_OK))
            self._socket.setblocking(False)
            try:
                self._socket.send(b"".join(self._out))
            except OSError:
                self._out = []  # the broker has already disconnected; keep its close reason
        elif number == f.CONNECTION_BLOCKED:
            self.blocked = payload[5 : 5 + payload[4]].decode(errors="replace") or "an alarm"
        elif number == f.CONNECTION_UNBLOCKED:
            self.blocked = ""
        elif number != f.CONNECTION_UPDATE_SECRET_OK:
            self._answer = (number, payload[4:])
