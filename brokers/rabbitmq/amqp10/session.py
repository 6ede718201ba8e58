"""An AMQP 1.0 connection with one session, for a few small messages. Each call raises BrokerError."""

from __future__ import annotations

import logging
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import connect, open_socket
from brokers.rabbitmq.amqp.errors import ClosedError, lost, no_amqp, not_signed_in, permission_refused, too_slow
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY, open_verified
from brokers.rabbitmq.amqp10.codec import Described, Symbol, UByte, decode, encode
from brokers.rabbitmq.errors import AnswerError, BrokerError, ErrorKind, unwrapped

logger = logging.getLogger(__name__)

_OPEN, _BEGIN, _ATTACH, _FLOW, _TRANSFER, _DISPOSITION, _DETACH, _END, _CLOSE = range(0x10, 0x19)
_ACCEPTED, _SOURCE, _TARGET = 0x24, 0x28, 0x29
_SASL_MECHANISMS, _SASL_INIT, _SASL_OUTCOME = 0x40, 0x41, 0x44
_HEADER, _PROPERTIES, _DATA, _VALUE = 0x70, 0x73, 0x75, 0x77
_SASL, _AMQP = b"AMQP\x03\x01\x00\x00", b"AMQP\x00\x01\x00\x00"
# Handles of the links. RabbitMQ uses the same numbers for its ends.
_REQUESTS, _RESPONSES, _SENDER, _RECEIVER = range(4)
_MANAGEMENT = "/management"
_FRAME = struct.Struct(">IBBH")
_FRAME_MAX = 131_072
# More than a session here ever transfers, so that neither window nor credit has to be renewed.
_WINDOW = 100
# Sessions rotate through this many channel numbers. RabbitMQ allows 64 per connection by default.
_CHANNELS = 32


class Session:
    """Connects when it is made. `blocked` has a reason while the broker takes no transfers."""

    def __init__(self, address: Address, timeout: float) -> None:
        self._address, self._timeout = address, timeout
        self._socket = open_socket(address, timeout)
        self._deadline = 0.0
        self._sent = self._first_incoming = self._channel = 0
        self._credited: set[int] = set()
        self._active = False
        self.blocked = ""

    def open(self, name: str) -> float:
        """Sign in, open the vhost and verify the broker. Return the seconds spent on verifying."""
        return open_verified(self._address, self._socket, partial(self._handshake, name), self, self._timeout)

    def declare_exclusive(self, name: str) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends."""
        with self._session():
            self.manage("PUT", f"/queues/{name}", {"exclusive": True, "arguments": {"x-queue-type": "classic"}})

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists."""
        with self._session():
            self.manage("DELETE", f"/queues/{name}")

    @contextmanager
    def _session(self) -> Iterator[None]:
        """Run the body in a session. Afterwards a session is active only if one was before, even after a refusal."""
        was_active = self._active
        if not was_active:
            self.begin()
        try:
            yield
        except AnswerError:
            self._end()
            if was_active:
                self.begin()
            raise
        if not was_active:
            self._end()

    def _end(self) -> None:
        self._send(_END, [])
        # The broker may have ended the session first.
        if self._active:
            self._expect(_END)
        # RabbitMQ 4.0 routes a channel's frames to its old session for a moment, and would never answer a new begin.
        self._channel = (self._channel + 1) % _CHANNELS

    def _handshake(self, name: str, nonce: str) -> None:
        address = self._address
        self._greet(_SASL)
        self._expect(_SASL_MECHANISMS)
        self._send(_SASL_INIT, [Symbol("PLAIN"), f"\0{address.username}\0{address.password}".encode()])
        if self._expect(_SASL_OUTCOME)[0].field(0) != 0:
            raise not_signed_in(address.where, address.username, "authentication failed")
        self._greet(_AMQP)
        properties = {Symbol(NONCE_PROPERTY): nonce}
        self._send(_OPEN, [name, f"vhost:{address.vhost}", _FRAME_MAX, *[None] * 6, properties])
        try:
            self._expect(_OPEN)
        except (AnswerError, ClosedError):
            # RabbitMQ can hang up without a reason if the vhost is missing or forbidden. AMQP 0-9-1 raises the reason.
            connect(address, name, self._timeout).close()
            raise

    def begin(self) -> None:
        """Begin the session, and attach the pair of links for `manage`."""
        self._sent, self._credited, self._active = 0, set(), True
        self._send(_BEGIN, [None, 0, _WINDOW, _WINDOW])
        self._first_incoming = self._number(self._expect(_BEGIN)[0], 1)
        self._attach(_REQUESTS, _MANAGEMENT)
        self._attach(_RESPONSES, _MANAGEMENT)

    def manage(self, method: str, path: str, body: dict[str, Any] | None = None) -> None:
        """Declare, bind or delete by RabbitMQ's management node."""
        properties = Described(_PROPERTIES, [str(self._sent), None, path, method, "$me"])
        self._transfer(_REQUESTS, properties, Described(_VALUE, body))
        sections = {section.code: section for section in self._expect(_TRANSFER)}
        if _PROPERTIES not in sections or not str(sections[_PROPERTIES].field(3)).startswith("2"):
            raise self._refusal(sections[_VALUE].value if _VALUE in sections else None)

    def publish(self, target: str, body: bytes) -> None:
        """Attach a sender, and send one durable message."""
        self._attach(_SENDER, target)
        self._transfer(_SENDER, Described(_HEADER, [True]), Described(_DATA, body))

    def is_accepted(self) -> bool:
        """Wait for the outcome of the published message."""
        outcome = self._expect(_DISPOSITION)[0].field(4)
        return isinstance(outcome, Described) and outcome.code == _ACCEPTED

    def receive(self, source: str) -> int:
        """Attach a receiver, wait for a message, and return its delivery id."""
        self._attach(_RECEIVER, source)
        return self._number(self._expect(_TRANSFER)[0], 1)

    def accept(self, delivery: int) -> None:
        """Settle a delivery and detach both links. The answer to that shows that the broker has read it."""
        self._send(_DISPOSITION, [True, delivery, None, True, Described(_ACCEPTED, [])])
        for handle in (_RECEIVER, _SENDER):
            self._send(_DETACH, [handle, True])
            self._expect(_DETACH)

    def close(self) -> None:
        """Close in order. A connection that is gone already is dropped."""
        try:
            self._send(_CLOSE, [])
            self._expect(_CLOSE)
        except BrokerError as error:
            logger.debug("A connection did not close cleanly: %s", error.sentence)
        self.drop()

    def drop(self) -> None:
        """Cut the connection."""
        self._socket.close()

    def _attach(self, handle: int, address: str) -> None:
        receives, paired = handle in {_RESPONSES, _RECEIVER}, address == _MANAGEMENT
        source = Described(_SOURCE, [address if receives or paired else None])
        target = Described(_TARGET, [address if not receives or paired else None])
        # Management messages are sent settled, the others unsettled.
        link = [address, handle, receives, UByte(paired), UByte(0), source, target, None, None, None if receives else 0]
        self._send(_ATTACH, [*link, None, None, None, {Symbol("paired"): True} if paired else None])
        answer = self._expect(_ATTACH)[0]
        if answer.field(5 if receives else 6) is None:
            # The link is refused. The detach that follows says why.
            self._expect(_DETACH)
        if receives:
            window = [self._first_incoming, _WINDOW, self._sent, _WINDOW]
            self._send(_FLOW, [*window, handle, self._number(answer, 9), _WINDOW])

    def _transfer(self, handle: int, *sections: Described) -> None:
        while self.blocked or handle not in self._credited:
            self._expect(_FLOW)
        self._send(_TRANSFER, [handle, self._sent, self._sent.to_bytes(4), 0, handle == _REQUESTS], *sections)
        self._sent += 1

    def _greet(self, header: bytes) -> None:
        self._write(header)
        if self._read(len(header)) != header:
            sentence = f"{self._address.where} does not support AMQP 1.0."
            raise AnswerError(ErrorKind.PLUGIN_OFF, sentence, "This feature requires RabbitMQ 4.0 or later.")

    def _send(self, code: int, fields: list[Any], *sections: Described) -> None:
        body = b"".join(map(encode, (Described(code, fields), *sections)))
        channel = 0 if code == _CLOSE else self._channel
        self._write(_FRAME.pack(_FRAME.size + len(body), 2, code == _SASL_INIT, channel) + body)

    def _expect(self, code: int) -> list[Described]:
        """Read up to a performative; return it with the sections of its message."""
        while True:
            frame = self._frame()
            if not frame:
                continue  # a heartbeat
            performative = frame[0]
            if performative.code in {_BEGIN, _FLOW}:
                window = performative.field(2 if performative.code == _BEGIN else 1)
                self.blocked = "" if window else "the broker closed the session window, probably because of an alarm"
            if performative.code == _FLOW and performative.field(6):
                self._credited.add(self._number(performative, 4))
            if performative.code in {_DETACH, _END, _CLOSE}:
                self._active = self._active and performative.code == _DETACH
                error = performative.field(2 if performative.code == _DETACH else 0)
                if error or performative.code != code:
                    raise self._refusal((error.field(1) or error.field(0)) if isinstance(error, Described) else None)
            if performative.code == code:
                return frame

    def _frame(self) -> list[Described]:
        size, offset, _, _ = _FRAME.unpack(self._read(_FRAME.size))
        if not _FRAME.size <= 4 * offset <= size <= _FRAME_MAX:
            raise no_amqp(self._address.where)
        try:
            values = decode(self._read(size - _FRAME.size)[4 * offset - _FRAME.size :])
        except ValueError as error:
            raise no_amqp(self._address.where) from error
        return [value for value in values if isinstance(value, Described)]

    def _number(self, performative: Described, index: int) -> int:
        number = performative.field(index)
        if not isinstance(number, int) or number >> 32:
            raise no_amqp(self._address.where)
        return number

    def _refusal(self, reason: object) -> AnswerError:
        return permission_refused(str(reason), self._address.where) or AnswerError(
            ErrorKind.REFUSED_REQUEST,
            f"{self._address.where} denied the operation: {unwrapped(str(reason or 'no reason given'), 300)}",
            "Check the vhost, the management user's permissions and the broker's log.",
        )

    def _write(self, data: bytes) -> None:
        self._deadline = time.monotonic() + self._timeout
        with self._in_time():
            self._socket.sendall(data)

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            with self._in_time():
                part = self._socket.recv(size - len(data))
            if not part:
                raise lost(self._address.where)
            data += part
        return data

    @contextmanager
    def _in_time(self) -> Iterator[None]:
        """Bound a call of the socket by the timeout, counted from the last write."""
        left = self._deadline - time.monotonic()
        if left <= 0:
            raise too_slow(self._address.where, self._timeout)
        self._socket.settimeout(left)
        try:
            yield
        except TimeoutError as error:
            raise too_slow(self._address.where, self._timeout) from error
        except OSError as error:
            raise lost(self._address.where) from error
