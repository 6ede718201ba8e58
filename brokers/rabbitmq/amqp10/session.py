"""A single-session AMQP 1.0 connection, designed for sending and receiving a few small messages.

Every call can raise BrokerError.
"""

import logging
import re
import struct
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect, open_socket
from brokers.rabbitmq.amqp.errors import (
    ClosedError,
    build_connection_lost_error,
    build_reply_timeout_error,
    build_wrong_protocol_error,
    parse_permission_error,
)
from brokers.rabbitmq.amqp.sasl import build_login_refused_error, choose_sasl_login
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY, sign_in_and_verify_broker
from brokers.rabbitmq.amqp10.codec import Described, Symbol, UByte, decode, encode
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError, clean_broker_error_text

logger = logging.getLogger(__name__)

_OPEN, _BEGIN, _ATTACH, _FLOW, _TRANSFER, _DISPOSITION, _DETACH, _END, _CLOSE = range(0x10, 0x19)
_ACCEPTED, _SOURCE, _TARGET = 0x24, 0x28, 0x29
_SASL_MECHANISMS, _SASL_INIT, _SASL_OUTCOME = 0x40, 0x41, 0x44
_HEADER, _PROPERTIES, _DATA, _VALUE = 0x70, 0x73, 0x75, 0x77
_SASL, _AMQP = b"AMQP\x03\x01\x00\x00", b"AMQP\x00\x01\x00\x00"
# Link handles. RabbitMQ uses the same numbers for its ends of the links.
_REQUESTS, _RESPONSES, _SENDER, _RECEIVER = range(4)
_MANAGEMENT = "/management"
_FRAME = struct.Struct(">IBBH")
_FRAME_MAX = 131_072
# More than a session ever transfers here, so the window and the credit never need renewal.
_WINDOW = 100
# Sessions rotate through this many channel numbers. RabbitMQ allows 64 per connection by default.
_CHANNELS = 32


class Session:
    """An AMQP 1.0 session. Creating an instance connects to the broker.

    While the broker is refusing messages, `blocked` holds the reason.
    """

    def __init__(self, address: Address, timeout: float) -> None:
        self._address, self._timeout = address, timeout
        self._socket = open_socket(address, timeout)
        self._deadline = 0.0
        self._sent = self._first_incoming = self._channel = 0
        self._credited: set[int] = set()
        self._active = False
        self.blocked = ""

    def open(self, name: str) -> float:
        """Sign in, then verify that this connection and the management API lead to the same broker.

        Return how long the verification took, in seconds.
        """
        return sign_in_and_verify_broker(
            self._address, self._socket, partial(self._perform_handshake, name), self, self._timeout
        )

    def declare_exclusive_queue(self, name: str) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends."""
        with self._ensure_session():
            self.send_management_request(
                "PUT", f"/queues/{name}", {"exclusive": True, "arguments": {"x-queue-type": "classic"}}
            )

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists."""
        with self._ensure_session():
            self.send_management_request("DELETE", f"/queues/{name}")

    @contextmanager
    def _ensure_session(self) -> Iterator[None]:
        """Run the `with` block in an AMQP session, starting a temporary one if none is open.

        The broker ends the session whenever it refuses a request. If that happens to a session that was open before the
        block, a new session is started to replace it.
        """
        was_active = self._active
        if not was_active:
            self.begin()
        try:
            yield
        except ResponseError:
            self._end_session()
            if was_active:
                self.begin()
            raise
        if not was_active:
            self._end_session()

    def _end_session(self) -> None:
        self._send_performative(_END, [])
        # The broker may have ended the session first.
        if self._active:
            self._wait_for_performative(_END)
        # RabbitMQ 4.0 routes a channel's frames to its old session for a moment, and would never answer a new begin.
        self._channel = (self._channel + 1) % _CHANNELS

    def _perform_handshake(self, name: str, nonce: str) -> None:
        address = self._address
        self._exchange_protocol_headers(_SASL)
        offered = self._wait_for_performative(_SASL_MECHANISMS)[0].get_field(0)
        # One symbol, or an array of symbols that the codec leaves as bytes.
        names = offered.decode("latin-1") if isinstance(offered, bytes) else str(offered or "")
        login = choose_sasl_login(address, re.findall(r"[A-Z][A-Z0-9_-]{2,}", names))
        self._send_performative(_SASL_INIT, [Symbol(login.mechanism), login.response])
        if self._wait_for_performative(_SASL_OUTCOME)[0].get_field(0) != 0:
            raise build_login_refused_error(address, login, "authentication failed")
        self._exchange_protocol_headers(_AMQP)
        properties = {Symbol(NONCE_PROPERTY): nonce, Symbol("connection_name"): name}
        self._send_performative(_OPEN, [name, f"vhost:{address.vhost}", _FRAME_MAX, *[None] * 6, properties])
        try:
            self._wait_for_performative(_OPEN)
        except ResponseError, ClosedError:
            # RabbitMQ can hang up without a reason if the vhost is missing or forbidden. AMQP 0-9-1 raises the reason.
            connect(address, name, self._timeout).close()
            raise

    def begin(self) -> None:
        """Begin the AMQP session and attach a sender and a receiver for management requests."""
        self._sent, self._credited, self._active = 0, set(), True
        self._send_performative(_BEGIN, [None, 0, _WINDOW, _WINDOW])
        self._first_incoming = self._get_uint_field(self._wait_for_performative(_BEGIN)[0], 1)
        self._attach_link(_REQUESTS, _MANAGEMENT)
        self._attach_link(_RESPONSES, _MANAGEMENT)

    def send_management_request(self, method: str, path: str, body: dict[str, Any] | None = None) -> None:
        """Send a declare, bind or delete request to the `/management` address and wait for the response."""
        properties = Described(_PROPERTIES, [str(self._sent), None, path, method, "$me"])
        self._send_transfer(_REQUESTS, properties, Described(_VALUE, body))
        sections = {section.code: section for section in self._wait_for_performative(_TRANSFER)}
        if _PROPERTIES not in sections or not str(sections[_PROPERTIES].get_field(3)).startswith("2"):
            raise self._build_refusal_error(sections[_VALUE].value if _VALUE in sections else None)

    def publish(self, target: str, body: bytes) -> None:
        """Attach a sender, and send one durable message."""
        self._attach_link(_SENDER, target)
        self._send_transfer(_SENDER, Described(_HEADER, [True]), Described(_DATA, body))

    def is_publish_accepted(self) -> bool:
        """Wait for the published message's outcome and return whether the broker accepted it."""
        outcome = self._wait_for_performative(_DISPOSITION)[0].get_field(4)
        return isinstance(outcome, Described) and outcome.code == _ACCEPTED

    def receive(self, source: str) -> int:
        """Attach a receiver, wait for a message and return its delivery ID."""
        self._attach_link(_RECEIVER, source)
        return self._get_uint_field(self._wait_for_performative(_TRANSFER)[0], 1)

    def accept_delivery(self, delivery: int) -> None:
        """Acknowledge a delivery, then detach the sender and the receiver.

        Waiting for the detach replies ensures that the broker has read the acknowledgment.
        """
        self._send_performative(_DISPOSITION, [True, delivery, None, True, Described(_ACCEPTED, [])])
        for handle in (_RECEIVER, _SENDER):
            self._send_performative(_DETACH, [handle, True])
            self._wait_for_performative(_DETACH)

    def close(self) -> None:
        """Close the connection gracefully. If it has already failed, only close the socket."""
        try:
            self._send_performative(_CLOSE, [])
            self._wait_for_performative(_CLOSE)
        except BrokerError as error:
            logger.debug("A connection did not close cleanly: %s", error.detail)
        self.abort()

    def abort(self) -> None:
        """Close the socket without a closing handshake."""
        self._socket.close()

    def _attach_link(self, handle: int, address: str) -> None:
        receives, paired = handle in {_RESPONSES, _RECEIVER}, address == _MANAGEMENT
        source = Described(_SOURCE, [address if receives or paired else None])
        target = Described(_TARGET, [address if not receives or paired else None])
        # Management messages are sent settled, the others unsettled.
        link = [address, handle, receives, UByte(paired), UByte(0), source, target, None, None, None if receives else 0]
        self._send_performative(_ATTACH, [*link, None, None, None, {Symbol("paired"): True} if paired else None])
        answer = self._wait_for_performative(_ATTACH)[0]
        if answer.get_field(5 if receives else 6) is None:
            # The link was refused. The detach that follows gives the reason.
            self._wait_for_performative(_DETACH)
        if receives:
            window = [self._first_incoming, _WINDOW, self._sent, _WINDOW]
            self._send_performative(_FLOW, [*window, handle, self._get_uint_field(answer, 9), _WINDOW])

    def _send_transfer(self, handle: int, *sections: Described) -> None:
        while self.blocked or handle not in self._credited:
            self._wait_for_performative(_FLOW)
        self._send_performative(
            _TRANSFER, [handle, self._sent, self._sent.to_bytes(4), 0, handle == _REQUESTS], *sections
        )
        self._sent += 1

    def _exchange_protocol_headers(self, header: bytes) -> None:
        self._write(header)
        if self._read_exactly(len(header)) != header:
            detail = f"{self._address.host_and_port} does not support AMQP 1.0."
            raise ResponseError(ErrorKind.PLUGIN_OFF, detail, "This feature requires RabbitMQ 4.0 or later.")

    def _send_performative(self, code: int, fields: list[Any], *sections: Described) -> None:
        body = b"".join(map(encode, (Described(code, fields), *sections)))
        channel = 0 if code == _CLOSE else self._channel
        self._write(_FRAME.pack(_FRAME.size + len(body), 2, code == _SASL_INIT, channel) + body)

    def _wait_for_performative(self, code: int) -> list[Described]:
        """Wait for a frame with the given performative code, and return the frame's contents.

        The list holds the performative first, then any message sections.
        """
        while True:
            frame = self._read_frame()
            if not frame:
                continue  # a heartbeat
            performative = frame[0]
            if performative.code in {_BEGIN, _FLOW}:
                window = performative.get_field(2 if performative.code == _BEGIN else 1)
                self.blocked = "" if window else "the broker closed the session window, probably because of an alarm"
            if performative.code == _FLOW and performative.get_field(6):
                self._credited.add(self._get_uint_field(performative, 4))
            if performative.code in {_DETACH, _END, _CLOSE}:
                self._active = self._active and performative.code == _DETACH
                error = performative.get_field(2 if performative.code == _DETACH else 0)
                if error or performative.code != code:
                    raise self._build_refusal_error(
                        (error.get_field(1) or error.get_field(0)) if isinstance(error, Described) else None
                    )
            if performative.code == code:
                return frame

    def _read_frame(self) -> list[Described]:
        size, offset, _, _ = _FRAME.unpack(self._read_exactly(_FRAME.size))
        if not _FRAME.size <= 4 * offset <= size <= _FRAME_MAX:
            raise build_wrong_protocol_error(self._address.host_and_port)
        try:
            values = decode(self._read_exactly(size - _FRAME.size)[4 * offset - _FRAME.size :])
        except ValueError as error:
            raise build_wrong_protocol_error(self._address.host_and_port) from error
        return [value for value in values if isinstance(value, Described)]

    def _get_uint_field(self, performative: Described, index: int) -> int:
        number = performative.get_field(index)
        if not isinstance(number, int) or number >> 32:
            raise build_wrong_protocol_error(self._address.host_and_port)
        return number

    def _build_refusal_error(self, reason: object) -> ResponseError:
        return parse_permission_error(str(reason), self._address.host_and_port) or ResponseError(
            ErrorKind.REFUSED_REQUEST,
            f"{self._address.host_and_port} denied the operation: "
            f"{clean_broker_error_text(str(reason or 'no reason given'), 300)}",
            "Check the vhost, the management user's permissions and the broker's log.",
        )

    def _write(self, data: bytes) -> None:
        self._deadline = clock.monotonic() + self._timeout
        with self._enforce_deadline():
            self._socket.sendall(data)

    def _read_exactly(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            with self._enforce_deadline():
                part = self._socket.recv(size - len(data))
            if not part:
                raise build_connection_lost_error(self._address.host_and_port)
            data += part
        return data

    @contextmanager
    def _enforce_deadline(self) -> Iterator[None]:
        """Apply the reply timeout to the socket call in the `with` block.

        The timeout is measured from the last time that data was sent.
        """
        left = self._deadline - clock.monotonic()
        if left <= 0:
            raise build_reply_timeout_error(self._address.host_and_port, self._timeout)
        self._socket.settimeout(left)
        try:
            yield
        except TimeoutError as error:
            raise build_reply_timeout_error(self._address.host_and_port, self._timeout) from error
        except OSError as error:
            raise build_connection_lost_error(self._address.host_and_port) from error
