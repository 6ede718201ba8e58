"""An AMQP 1.0 session with its links: flow control, transfers and their outcomes. Every call can raise BrokerError."""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote_from_bytes

from brokers.rabbitmq.amqp.errors import build_close_error
from brokers.rabbitmq.amqp10 import frames as f
from brokers.rabbitmq.amqp10.codec import Described, Encoded, Symbol
from brokers.rabbitmq.errors import BrokerError

if TYPE_CHECKING:
    from brokers.rabbitmq.amqp10.connection import Amqp10Connection

_SOURCE, _TARGET = 0x28, 0x29
_WINDOW: Final = 1 << 30
# A whole frame header and transfer: the handle, delivery ID, delivery tag, format, settled and more.
_TRANSFER: Final = struct.Struct(">IBBH7sIBI2sIBBB")
_TRANSFER_START: Final = b"\x00\x53\x14\xc0\x14\x06\x70"
_TRUE: Final = frozenset({b"\x41", b"\x56\x01"})
_BLOCKED: Final = "a memory or disk alarm"


def build_address(exchange: bytes, key: bytes) -> str:
    """Return the address for an exchange and a routing key. With the default exchange, the key names a queue."""
    names = [quote_from_bytes(name, safe="") for name in (exchange, key) if name]
    return "/".join(["/exchanges" if exchange else "/queues", *names])


@dataclass(slots=True)
class Link:
    """`count` is the serial number of the next delivery. A sender may transfer until that reaches `limit`."""

    handle: int
    count: int = 0
    limit: int = 0
    is_attached: bool = False
    # How many flow frames RabbitMQ has sent for the link.
    flows: int = 0
    error: BrokerError | None = None


class Session:
    """Creating an instance begins the session. `refusal` is RabbitMQ's text for the last error."""

    def __init__(self, connection: Amqp10Connection) -> None:
        self.connection = connection
        self.refusal = ""
        self._error: BrokerError | None = None
        self._links: dict[int, Link] = {}
        self._max_handle = 0
        self._is_begun = False
        self._is_ending = False
        # The serial numbers of the next transfer frames, and of the first one that RabbitMQ can't take yet.
        self._next_in = 0
        self._next_out = 0
        self._limit_out = 0
        self._next_delivery = 0
        self._parts: list[bytes] = []
        self._partial_id = 0
        self._channel = connection.add_session(self)
        self._send(f.BEGIN, [None, 0, _WINDOW, _WINDOW])
        self.wait_until(lambda: self._is_begun)

    @property
    def error(self) -> BrokerError | None:
        return self._error or self.connection.error

    def wait_until(self, is_done: Callable[[], object]) -> None:
        self.connection.wait_until(lambda: is_done() or self._error)
        if self._error and not is_done():
            raise self._error

    def close(self) -> None:
        """End the session. RabbitMQ requeues the unsettled messages."""
        if self.error is None:
            self._is_ending = True
            self._send(f.END, [])
            self.connection.wait_until(lambda: self._error)

    def attach(
        self, address: str, *, receives: bool, filters: dict[Symbol, Any] | None = None, handle: int | None = None
    ) -> Link:
        """Request a link, without waiting for the reply."""
        link = Link(len(self._links) if handle is None else handle)
        self._links[link.handle] = link
        is_paired = address == "/management"
        source = Described(_SOURCE, [address if receives or is_paired else None, *[None] * 6, filters])
        target = Described(_TARGET, [None if receives and not is_paired else address])
        # Management messages are sent settled, the others unsettled.
        modes = Encoded(b"\x50%c" % is_paired), Encoded(b"\x50\x00")
        name = address if is_paired else f"warren-{link.handle}"
        request = [name, link.handle, receives, *modes, source, target, None, None, None if receives else 0]
        self._send(f.ATTACH, [*request, None, None, None, {Symbol("paired"): True} if is_paired else None])
        return link

    def wait_for_link(self, link: Link) -> None:
        self.wait_until(lambda: link.is_attached or link.error)
        if link.error:
            raise link.error

    def grant_credit(self, link: Link, credit: int, *, echo: bool = False, drain: bool = False) -> None:
        window = [self._next_in, _WINDOW, self._next_out, _WINDOW]
        self._send(f.FLOW, [*window, link.handle, link.count, credit, None, drain, echo])

    def settle(self, first_id: int, last_id: int, outcome: int) -> None:
        self._send(f.DISPOSITION, [True, first_id, last_id, True, Described(outcome, [])])

    def can_transfer(self, link: Link) -> bool:
        return f.subtract_serials(link.limit, link.count) > 0 and not self._must_wait

    def transfer(self, link: Link, payload: bytes, *, is_settled: bool = False) -> int:
        """Send a message once `can_transfer` allows it, and return its delivery ID."""
        delivery_id = self._next_delivery
        self._next_delivery += 1
        link.count += 1
        room = self.connection.frame_max - _TRANSFER.size
        for start in range(0, len(payload), room):
            # RabbitMQ ends the session if a large message's frames exceed its window.
            if self._must_wait:
                self.wait_until(lambda: not self._must_wait)
            part = payload[start : start + room]
            frame = _TRANSFER.size + len(part), 2, 0, self._channel, _TRANSFER_START
            ids = link.handle, 0x70, delivery_id, b"\xa0\x04", delivery_id, 0x43
            flags = 0x42 - is_settled, 0x42 - (start + room < len(payload))
            self.connection.write(_TRANSFER.pack(*frame, *ids, *flags) + part)
            self._next_out += 1
        return delivery_id

    @property
    def max_links(self) -> int:
        return self._max_handle + 1

    @property
    def _must_wait(self) -> bool:
        return f.subtract_serials(self._limit_out, self._next_out) <= 0

    def _send(self, code: int, fields: list[Any]) -> None:
        if self.error:
            raise self.error
        self.connection.write(f.build_frame(self._channel, code, fields))

    # Incoming frames

    def handle_message(self, delivery_id: int, payload: bytes) -> None:
        """Receive a complete message."""

    def handle_outcome(self, first_id: int, last_id: int, outcome: int) -> None:
        """Receive the outcome of sent messages."""

    def handle_frame(self, code: int, encoded: list[bytes], payload: bytes) -> None:
        if code == f.TRANSFER:
            self._handle_transfer(encoded, payload)
            return
        fields = f.decode_fields(encoded)
        if code == f.BEGIN:
            self._is_begun = True
            self._next_in = fields[1]
            self._max_handle = _WINDOW if fields[4] is None else fields[4]
            self._update_window(0, fields[2])
        elif code == f.ATTACH:
            link = self._links[fields[1]]
            link.count = fields[9] or 0
            # A refused link lacks its terminus, and a detach with the reason follows.
            link.is_attached = fields[6 if fields[2] else 5] is not None
        elif code == f.FLOW:
            self._handle_flow(fields)
        elif code == f.DISPOSITION and fields[0]:
            self.handle_outcome(fields[1], fields[2] or fields[1], fields[4][0])
        elif code == f.DETACH:
            self._links[fields[0]].error = self._convert_error(fields[2])
            if not self._is_ending:
                self._send(f.DETACH, [fields[0], True])
        elif code == f.END:
            if not self._is_ending:
                self._send(f.END, [])
            self._error = self._convert_error(fields[0])
            del self.connection.sessions[self._channel]

    def _handle_transfer(self, fields: list[bytes], payload: bytes) -> None:
        self._next_in += 1
        if not self._parts:
            self._partial_id = int.from_bytes(fields[1][1:])
        self._parts.append(payload)
        if len(fields) <= 5 or fields[5] not in _TRUE:
            self._links[int.from_bytes(fields[0][1:])].count += 1
            payload = b"".join(self._parts)
            self._parts = []
            self.handle_message(self._partial_id, payload)

    def _handle_flow(self, fields: list[Any]) -> None:
        self._update_window(fields[0] or 0, fields[1])
        if fields[4] is not None:
            link = self._links[fields[4]]
            link.limit = fields[5] + fields[6]
            link.flows += 1
            if fields[8]:
                # Draining uses up the credit that the queue had no messages for.
                link.count = fields[5]

    def _update_window(self, next_id: int, window: int) -> None:
        self._limit_out = next_id + window
        self.connection.blocked = "" if window else _BLOCKED

    def _convert_error(self, error: Described | None) -> BrokerError:
        if error is None:
            return build_close_error(200, "the session or link was closed", self.connection.where, connection=False)
        self.refusal = f.describe_error(error)
        return f.convert_error(error, self.connection.where)
