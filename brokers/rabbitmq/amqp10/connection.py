"""An AMQP 1.0 connection. Every call can raise BrokerError."""

import logging
import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.connection import Connection, connect, open_socket
from brokers.rabbitmq.amqp.errors import (
    ClosedError,
    build_close_error,
    build_connection_lost_error,
    build_reply_timeout_error,
    build_wrong_protocol_error,
)
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.sasl import build_login_refused_error, choose_sasl_login
from brokers.rabbitmq.amqp.transport import FRAME_MAX, Transport
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY, sign_in_and_verify_broker
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.codec import Described, Symbol
from brokers.rabbitmq.amqp10.frames import CLOSE, FRAME, OPEN, build_frame, convert_error, decode_fields
from brokers.rabbitmq.amqp10.sections import PROPERTIES, VALUE, iter_sections
from brokers.rabbitmq.amqp10.session import Session
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError
from brokers.rabbitmq.http.client import get_token_cache
from brokers.rabbitmq.versions import parse_major_minor_version

logger = logging.getLogger(__name__)

_SASL, _AMQP = b"AMQP\x03\x01\x00\x00", b"AMQP\x00\x01\x00\x00"
_SASL_MECHANISMS, _SASL_INIT, _SASL_OUTCOME = 0x40, 0x41, 0x44
_HEARTBEAT_S: Final = 60
# RabbitMQ 4.0 closes the connection when its token expires.
_RENEWS_TOKENS: Final = (4, 1)


def has_amqp10(version: str) -> bool:
    """Before RabbitMQ 4.0, a plugin converts each message to AMQP 0-9-1 when it is published."""
    return parse_major_minor_version(version) >= (4, 0)


def get_companion(connection: Connection) -> Amqp10Connection:
    """Return the AMQP 1.0 connection that shares a connection's I/O, errors and lifetime. The first call opens it."""
    if not isinstance(connection.companion, Amqp10Connection):
        companion = Amqp10Connection(connection.address, connection.timeout)
        try:
            companion.open(connection.name)
        except BaseException:
            companion.abort()
            raise
        connection.companion = companion
    return connection.companion


class Amqp10Connection(Transport):
    """Creating an instance connects to the broker. Call `open` to sign in."""

    heartbeat_frame = FRAME.pack(FRAME.size, 2, 0, 0)

    def __init__(self, address: Address, timeout: float) -> None:
        super().__init__(open_socket(address, timeout), address.host_and_port, timeout)
        self.sessions: dict[int, Session] = {}
        self._address = address
        self._replies: dict[int, list[Any]] = {}
        self._expected_header = b""
        self._last_channel = -1
        self._channel_max = 0
        self._management: ManagementSession | None = None
        # Set if the token can be renewed.
        self._token = ""

    def open(self, name: str) -> float:
        """Sign in, and verify that the management API leads to the same broker. Return how long that check took."""
        handshake = partial(self._perform_handshake, name)
        return sign_in_and_verify_broker(self._address, self._socket, handshake, self, self.timeout)

    @property
    def management(self) -> ManagementSession:
        """RabbitMQ ends the session when it refuses a request, so this can begin another."""
        if self._management is None or self._management.error:
            self._management = ManagementSession(self)
        return self._management

    def declare_exclusive_queue(self, name: str) -> None:
        self.management.request("PUT", f"/queues/{name}", {"exclusive": True, "arguments": {"x-queue-type": "classic"}})

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists."""
        self.management.request("DELETE", f"/queues/{name}")

    def add_session(self, session: Session) -> int:
        """Return its channel. RabbitMQ 4.0 ignores a begin on a channel that has just ended, so the numbers rotate."""
        for _ in range(self._channel_max + 1):
            self._last_channel = (self._last_channel + 1) % (self._channel_max + 1)
            if self._last_channel not in self.sessions:
                self.sessions[self._last_channel] = session
                return self._last_channel
        raise ResponseError(
            ErrorKind.REFUSED_REQUEST, f"{self.where} allows too few sessions.", "Raise session_max_per_connection."
        )

    def wait_until(self, is_done: Callable[[], object]) -> None:
        """Process events until the broker has replied."""
        end = clock.monotonic() + self.timeout
        while not is_done():
            left = end - clock.monotonic()
            if left <= 0:
                raise build_reply_timeout_error(self.where, self.timeout)
            self.process_events(min(left, 1.0))

    def process_io(self) -> bool:
        """Send and receive pending data, after any renewed OAuth 2 token."""
        client = self._address.endpoint.oauth_client
        # The request is a message, which an alarm would block.
        can_renew = self._token and self.error is None and not self.blocked
        if client and can_renew and (token := get_token_cache(client).get()) != self._token:
            self._token = token
            self.management.request("PUT", "/auth/tokens", token.encode())
        return super().process_io()

    def close(self) -> None:
        """Close the connection gracefully. If it has already failed, only close the socket."""
        try:
            if self.error is None:
                self.timeout = min(self.timeout, 5.0)
                self.write(build_frame(0, CLOSE, []))
                self.wait_until(lambda: CLOSE in self._replies)
        except BrokerError as error:
            logger.debug("A connection did not close cleanly: %s", error.detail)
        self.abort()

    def _perform_handshake(self, name: str, nonce: str) -> None:
        address = self._address
        self._expected_header = _SASL
        offered = self._call(_SASL, _SASL_MECHANISMS)[0]
        login = choose_sasl_login(address, [str(one) for one in (offered if isinstance(offered, list) else [offered])])
        sign_in = build_frame(0, _SASL_INIT, [Symbol(login.mechanism), login.response], kind=1)
        try:
            is_refused = self._call(sign_in, _SASL_OUTCOME)[0] != 0
        except ClosedError:
            is_refused = _SASL_OUTCOME in self._replies
            if not is_refused:
                raise
        if is_refused:
            raise build_login_refused_error(address, login, "authentication failed")
        self._expected_header = _AMQP
        properties = {Symbol(NONCE_PROPERTY): nonce, Symbol("connection_name"): name}
        request = [name, f"vhost:{address.vhost}", FRAME_MAX, None, _HEARTBEAT_S * 1000, *[None] * 4, properties]
        try:
            reply = self._call(_AMQP + build_frame(0, OPEN, request), OPEN)
        except ResponseError, ClosedError:
            # RabbitMQ can hang up without a reason if the vhost is missing or forbidden. AMQP 0-9-1 raises the reason.
            connect(address, name, self.timeout).close()
            raise
        try:
            self._apply_limits(reply, login.token)
        except (TypeError, AttributeError) as error:
            raise build_wrong_protocol_error(self.where) from error

    def _apply_limits(self, reply: Sequence[Any], token: str) -> None:
        frame_max, channel_max, idle_ms = reply[2:5]
        self.frame_max = max(512, min(frame_max or FRAME_MAX, FRAME_MAX))
        self._channel_max = min(63, 63 if channel_max is None else channel_max)
        self.heartbeat = _HEARTBEAT_S
        self.heartbeat_every_s = min(_HEARTBEAT_S, (idle_ms or 0) / 1000 or _HEARTBEAT_S) / 2
        if parse_major_minor_version(str((reply[9] or {}).get("version"))) >= _RENEWS_TOKENS:
            self._token = token

    def _call(self, data: bytes, reply: int) -> list[Any]:
        self.write(data)
        self.wait_until(lambda: reply in self._replies)
        return self._replies[reply]

    def _dispatch_frames(self, data: bytes) -> None:
        at = 0
        try:
            while at + FRAME.size <= len(data) and self.error is None:
                if self._expected_header:
                    self._check_header(data[at : at + FRAME.size])
                    at += FRAME.size
                    continue
                size, offset, _, channel = FRAME.unpack_from(data, at)
                if not FRAME.size <= 4 * offset <= size <= FRAME_MAX:
                    self.error = build_wrong_protocol_error(self.where)
                elif at + size > len(data):
                    break
                elif size > 4 * offset:
                    self._handle_frame(channel, data[at + 4 * offset : at + size])
                at += size
        except CodecError, IndexError, KeyError, TypeError, struct.error:
            # Only a peer that isn't RabbitMQ sends fields of the wrong type.
            self.error = build_wrong_protocol_error(self.where)
        self._in = data[at:]

    def _check_header(self, header: bytes) -> None:
        if header != self._expected_header:
            detail = f"{self.where} does not support AMQP 1.0."
            self.error = ResponseError(ErrorKind.PLUGIN_OFF, detail, "This feature requires RabbitMQ 4.0 or later.")
        self._expected_header = b""

    def _handle_frame(self, channel: int, body: bytes) -> None:
        code = body[2]
        end = codec.find_end(body, 3)
        fields = codec.list_items(body[3:end])
        if OPEN < code < CLOSE:
            if session := self.sessions.get(channel):
                session.handle_frame(code, fields, body[end:])
            return
        self._replies[code] = reply = decode_fields(fields)
        if code == CLOSE:
            reason = reply[0]
            self.error = convert_error(reason, self.where, is_connection=True) if reason else None
            self.error = self.error or build_connection_lost_error(self.where)


class ManagementSession(Session):
    """A pair of links to RabbitMQ's management address. Every call can raise BrokerError."""

    def __init__(self, connection: Amqp10Connection) -> None:
        super().__init__(connection)
        self._responses: list[tuple[str, object]] = []
        self._sender = self.attach("/management", receives=False)
        self._receiver = self.attach("/management", receives=True)
        self.wait_for_link(self._receiver)

    def request(self, method: str, path: str, body: object = None) -> None:
        self.grant_credit(self._receiver, 1)
        self.wait_until(lambda: self.can_transfer(self._sender))
        sections = Described(PROPERTIES, [str(self._sender.count), None, path, method, "$me"]), Described(VALUE, body)
        self.transfer(self._sender, b"".join(map(codec.encode, sections)), is_settled=True)
        self.wait_until(lambda: self._responses)
        status, reason = self._responses.pop()
        if not status.startswith("2"):
            code = {"403": 403, "404": 404}.get(status, 406)
            raise build_close_error(code, str(reason), self.connection.where, connection=False)

    def handle_message(self, delivery_id: int, payload: bytes) -> None:
        del delivery_id
        sections = {section.code: codec.decode(section.value) for section in iter_sections(payload)}
        self._responses.append((str(sections[PROPERTIES][3]), sections.get(VALUE)))
