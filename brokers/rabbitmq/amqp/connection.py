"""A synchronous AMQP 0-9-1 connection, without threads or callbacks.

Open one with `connect()` and use it as a context manager. Methods that expect a reply block until it arrives. Incoming
deliveries, confirms and returned messages are buffered on their channel. They are received only during a blocking call
or a call to `process_events()` or `process_io()`.
"""

import socket
import struct
from contextlib import suppress
from functools import cached_property, partial
from types import TracebackType

from brokers.core import clock
from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.errors import ClosedError, build_tls_disconnect_error, build_vhost_refused_error
from brokers.rabbitmq.amqp.fields import Field, Table, decode_table, encode_table, find_field
from brokers.rabbitmq.amqp.sasl import build_login_refused_error, choose_sasl_login
from brokers.rabbitmq.amqp.transport import FRAME_MAX
from brokers.rabbitmq.amqp.verification import NONCE_PROPERTY, sign_in_and_verify_broker
from brokers.rabbitmq.amqp.wire import FrameTransport
from brokers.rabbitmq.errors import BrokerError, ErrorKind, UnreachableError
from brokers.rabbitmq.http import deadline_sockets
from brokers.rabbitmq.http.client import get_token_cache
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.http.token_cache import TokenCache

_HEARTBEAT_S = 60
_CHANNEL_MAX = 65535
_EXCLUSIVE = b"\x04"
_ABILITIES = (
    "publisher_confirms",
    "consumer_cancel_notify",
    "basic.nack",
    "connection.blocked",
    "authentication_failure_close",
)


def connect(
    address: Address, name: str, timeout: float = 10.0, *, heartbeat_s: int = _HEARTBEAT_S, properties: Table = ()
) -> Connection:
    """Open an AMQP connection and sign in. RabbitMQ lists the connection under `name`, with its `properties`.

    Raises UnverifiedBrokerError if Warren can't confirm that the AMQP listener and the management API belong to the
    same broker. Raises UnreachableError if the listener or the API is unreachable, and BrokerError for other failures.
    """
    connection = open_unauthenticated_connection(address, timeout)
    connection.longest_heartbeat_s = heartbeat_s
    connection.extra_properties = properties
    try:
        connection.open(name)
    except BaseException:
        connection.abort()
        raise
    return connection


def open_unauthenticated_connection(address: Address, timeout: float = 10.0) -> Connection:
    """Open the TCP or TLS connection without signing in. Raises BrokerError."""
    return Connection(open_socket(address, timeout), address, timeout)


class Connection(FrameTransport):
    """An AMQP 0-9-1 connection. Call `open()` to sign in before using it."""

    def __init__(self, sock: socket.socket, address: Address, timeout: float) -> None:
        super().__init__(sock, address.host_and_port, timeout)
        self.longest_heartbeat_s = _HEARTBEAT_S
        self.extra_properties: Table = ()
        self.address = address
        self.name = ""
        # Set once the connection is open, if its token must be renewed.
        self._tokens: TokenCache | None = None
        self._token = ""
        self._channel_max = _CHANNEL_MAX
        self._request_channel: Channel | None = None
        self._server_properties = b""

    def __enter__(self) -> Connection:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        if kind is None:
            self.close()
        else:
            self.abort()

    def process_io(self) -> bool:
        """A renewed OAuth 2 token is sent first, so that the broker keeps the connection open."""
        if self._tokens is not None and self.error is None:
            try:
                token = self._tokens.get()
            except BrokerError as error:
                self.error = error
                raise
            if token != self._token:
                self._token = token
                self.write(
                    f.build_method_frame(
                        0,
                        f.CONNECTION_UPDATE_SECRET,
                        f.encode_longstr(token.encode()) + f.encode_shortstr(b"token renewal"),
                    )
                )
        return super().process_io()

    @cached_property
    def server_version(self) -> str:
        """The version of the node that this connection leads to, or an empty string."""
        found = find_field(decode_table(self._server_properties), b"version")
        return found.value.decode(errors="replace") if found and isinstance(found.value, bytes) else ""

    def channel(self) -> Channel:
        number = max(self.takers, default=0) + 1
        closed = self._list_closed_channels() if number > self._channel_max else []
        channel = Channel(self, closed[0].number if closed else number)
        self.takers[channel.number] = channel
        channel.call(f.CHANNEL_OPEN, b"\x00", f.CHANNEL_OPEN_OK)
        return channel

    def get_request_channel(self) -> Channel:
        """Return the channel that all counts, lookups and declarations share. Raises BrokerError.

        RabbitMQ closes a channel after each refusal, so never consume or enable confirms on this one.
        """
        if self._request_channel is None or self._request_channel.error is not None:
            self._request_channel = self.channel()
        return self._request_channel

    def count_free_channels(self) -> int:
        """Return how many more channels the broker allows on this connection."""
        return self._channel_max - len(self.takers) + len(self._list_closed_channels())

    def _list_closed_channels(self) -> list[Channel]:
        return [each for each in self.takers.values() if isinstance(each, Channel) and each.error is not None]

    def open(self, name: str) -> float:
        """Sign in, then verify that this connection and the management API lead to the same broker.

        Return how long the verification took, in seconds. Raises BrokerError.
        """
        self.name = name
        return sign_in_and_verify_broker(
            self.address, self._socket, partial(self._perform_handshake, name), self, self.timeout
        )

    def declare_exclusive_queue(self, name: str, arguments: Table = ()) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends. Raises BrokerError."""
        channel = self.channel()
        table = encode_table(((b"x-queue-type", Field("S", b"classic")), *arguments))
        request = b"\x00\x00" + f.encode_shortstr(name.encode()) + _EXCLUSIVE + f.encode_longstr(table)
        channel.call(f.QUEUE_DECLARE, request, f.QUEUE_DECLARE_OK)
        channel.close()

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists. Raises BrokerError."""
        channel = self.channel()
        channel.delete_queue(name.encode(), only_empty=False)
        channel.close()

    def _perform_handshake(self, name: str, nonce: str) -> None:
        login = choose_sasl_login(self.address, self._send_protocol_header())
        sign_in = (
            f.encode_shortstr(login.mechanism.encode()) + f.encode_longstr(login.response) + f.encode_shortstr(b"en_US")
        )
        self.write(
            f.build_method_frame(
                0,
                f.CONNECTION_START_OK,
                f.encode_longstr(encode_table(_build_client_properties(name, nonce) + self.extra_properties)) + sign_in,
            )
        )
        try:
            limits = self._wait_for_method(f.CONNECTION_TUNE)
        except BrokerError as error:
            if error.status == 403 or (isinstance(error, UnreachableError) and error.kind is ErrorKind.RESET):
                raise build_login_refused_error(self.address, login, error.detail) from error
            raise
        channels, frame_max, heartbeat = struct.unpack(">HIH", limits)
        self._channel_max = channels or _CHANNEL_MAX
        self.frame_max = min(frame_max or FRAME_MAX, FRAME_MAX)
        beats = min(heartbeat or self.longest_heartbeat_s, self.longest_heartbeat_s)
        self.write(f.build_method_frame(0, f.CONNECTION_TUNE_OK, struct.pack(">HIH", channels, self.frame_max, beats)))
        self.heartbeat = float(beats)
        self.heartbeat_every_s = beats / 2
        self.write(
            f.build_method_frame(0, f.CONNECTION_OPEN, f.encode_shortstr(self.address.vhost.encode()) + b"\x00\x00")
        )
        try:
            self._wait_for_method(f.CONNECTION_OPEN_OK)
        except BrokerError as error:
            if error.status in {530, 403, 404}:
                vhost, user_name = self.address.vhost, self.address.username
                raise build_vhost_refused_error(self.where, vhost, user_name, error.detail) from error
            raise
        client = self.address.endpoint.oauth_client
        if login.token and client:
            self._token, self._tokens = login.token, get_token_cache(client)

    def _send_protocol_header(self) -> list[str]:
        """Send the protocol header, and return the SASL mechanisms that the listener offers."""
        self.write(f.PROTOCOL)
        try:
            start = self._wait_for_method(f.CONNECTION_START)
        except ClosedError as error:
            if self.address.tls is None:
                raise
            raise build_tls_disconnect_error(
                self.where, has_certificate=bool(self.address.endpoint.client_cert_pem)
            ) from error
        # Two version bytes, the server's properties, and then the mechanisms.
        at = 6 + int.from_bytes(start[2:6], "big")
        self._server_properties = start[6:at]
        return start[at + 4 : at + 4 + int.from_bytes(start[at : at + 4], "big")].decode(errors="replace").split()

    def close(self) -> None:
        """Close gracefully, so that the broker processes everything sent. After a failure, only close the socket."""
        if companion := self.companion:
            self.companion = None
            companion.close()
        if self.error is None:
            self.timeout = min(self.timeout, 5.0)
            # Ignore errors, because every reply that matters has already arrived.
            with suppress(BrokerError):
                self.call(
                    f.build_method_frame(0, f.CONNECTION_CLOSE, b"\x00\xc8\x00\x00\x00\x00\x00"),
                    (f.CONNECTION_CLOSE_OK,),
                )
        self.abort()

    def _wait_for_method(self, number: int) -> bytes:
        """Wait for an AMQP method and return its arguments."""
        return self.call(b"", (number,))[1]


def _build_client_properties(name: str, nonce: str) -> Table:
    return (
        (b"product", Field("S", b"Warren")),
        (b"connection_name", Field("S", name.encode())),
        (NONCE_PROPERTY.encode(), Field("S", nonce.encode())),
        (b"capabilities", Field("F", tuple((ability.encode(), Field("t", True)) for ability in _ABILITIES))),
    )


def open_socket(address: Address, timeout: float) -> socket.socket:
    """Connect and return a non-blocking socket, using TLS if configured. Raises BrokerError."""
    url = f"{'https' if address.tls else 'http'}://{address.host_and_port}"
    started = clock.monotonic()
    deadline_sockets.CALL.begin(timeout, 2 * timeout)
    try:
        guarded = deadline_sockets.connect_socket(
            deadline_sockets.resolve_host(address.host, address.port, timeout), timeout
        )
    except OSError as error:
        raise translate_network_error(error, url, clock.monotonic() - started) from error
    # Convert to a plain socket, because an AMQP connection outlives the deadline of the call that opened it.
    sock = socket.socket(fileno=guarded.detach())
    try:
        sock.settimeout(timeout)
        if address.tls is not None:
            sock = address.tls.wrap_socket(sock, server_hostname=address.host)
    except OSError as error:
        sock.close()
        raise translate_network_error(error, url, clock.monotonic() - started) from error
    sock.setblocking(False)
    return sock
