"""Verifies that an AMQP connection and the management API belong to the same cluster.

Comparing hosts, ports or names is not enough. A broker in a container reports its internal port, and two brokers can
have the same cluster name, node name and credentials. Instead, Warren looks for each new connection in the management
API, in one of three ways (tested on RabbitMQ 3.10 and 4.3):

- By the connection's socket addresses. This is immediate, but fails behind NAT or a proxy.
- By an exclusive queue that the connection declares. This is immediate, but needs the configure permission.
- By a nonce in the connection's client properties. This takes up to 5 s, and fails if statistics are disabled.
"""

import secrets
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import cached_property
from http import HTTPStatus
from typing import Protocol

from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.errors import (
    UnverifiedBrokerError,
    build_connection_lost_error,
    build_unverified_connection_error,
    build_wrong_broker_error,
)
from brokers.rabbitmq.endpoint import Endpoint, bracket_ipv6
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError, ResponseError
from brokers.rabbitmq.http import response_errors
from brokers.rabbitmq.http.client import BrokerResponse
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.management.channels import ConnectionRef
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.decoding import decode_list
from brokers.rabbitmq.management.urls import UNNAMEABLE, build_api_url

NONCE_PROPERTY = "warren_connection_id"
# This also matches `^warren\.safety\.`, the configure permission that existing installations have.
MARKER_PREFIX = "warren.safety.verify."
# RabbitMQ collects client properties this often.
_STATISTICS_INTERVAL_S = 5.0
# The maximum time that a verification waits.
STATISTICS_WAIT_S = 8.0
# The wait for evidence that is normally visible immediately.
_IMMEDIATE_WAIT_S = 3.0
_BRIEF_WAIT_S = 0.1
_MARKER_AFTER_S = 0.5
_SEES_ALL_CONNECTIONS = frozenset({"monitoring", "administrator"})


class ExclusiveQueues(Protocol):
    """An AMQP 0-9-1 or 1.0 connection that can declare and delete queues.

    Both methods raise BrokerError. The connection remains usable after the broker refuses a request.
    """

    def declare_exclusive_queue(self, name: str) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends."""

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists."""


def sign_in_and_verify_broker(
    address: Address, sock: socket.socket, handshake: Callable[[str], None], queues: ExclusiveQueues, timeout: float
) -> float:
    """Sign in, then verify that the AMQP connection and the management API lead to the same broker.

    `handshake(nonce)` performs the sign-in. It must include the nonce in the client properties, so that the connection
    can be found in the management API.

    Return how long the verification took, in seconds. Raises UnverifiedBrokerError or another BrokerError.
    """
    began, nonce = time.perf_counter(), secrets.token_hex(16)
    socket_name = _predict_connection_name(sock, address)
    with ExitStack() as clients:
        api = _ConnectionFinder(address, timeout, clients)
        before = api.fetch_connection_names()
        handshake_began = time.perf_counter()
        try:
            handshake(nonce)
        except NotFoundError as error:
            # Callers would conclude that the vhost was deleted, with all its queues.
            if api.has_vhost():
                raise build_wrong_broker_error(
                    address.host_and_port, address.endpoint.address, address.vhost
                ) from error
            raise
        handshake_s = time.perf_counter() - handshake_began
        _wait_until_api_shows_connection(api, queues, before, socket_name, nonce)
    return time.perf_counter() - began - handshake_s


def _wait_until_api_shows_connection(
    api: _ConnectionFinder, queues: ExclusiveQueues, before: set[str] | None, socket_name: str, nonce: str
) -> None:
    began, pause_s, marker = clock.monotonic(), 0.005, MARKER_PREFIX + nonce
    # None until declaring the marker queue has been attempted.
    declared: bool | None = None
    while True:
        waited_s = clock.monotonic() - began
        now = api.fetch_connection_names()
        # Only a new name counts, because an older connection in another network namespace can have the same endpoints.
        new = None if now is None or before is None else now - before
        if new and socket_name in new:
            break
        maybe_translated = new is None or bool(new)
        if declared is None and (maybe_translated or waited_s >= _MARKER_AFTER_S):
            declared = api.api_client_with_vhost_access is not None and _try_declare_exclusive_queue(queues, marker)
        if api.has_queue(marker) if declared else maybe_translated and api.has_connection_with_nonce(nonce):
            break
        needs_statistics = maybe_translated and not declared
        if waited_s >= _compute_verification_timeout(api.timeout, needs_statistics=needs_statistics):
            raise api.build_unverified_broker_error(needs_marker=needs_statistics)
        clock.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.4)
    if declared:
        queues.delete_queue(marker)


def _compute_verification_timeout(timeout: float, *, needs_statistics: bool) -> float:
    if not needs_statistics:
        return min(timeout, _IMMEDIATE_WAIT_S)
    # If the timeout is too short to wait for the next statistics update, fail fast instead of using it up.
    return min(timeout, STATISTICS_WAIT_S if timeout >= _STATISTICS_INTERVAL_S else _BRIEF_WAIT_S)


def _try_declare_exclusive_queue(queues: ExclusiveQueues, name: str) -> bool:
    try:
        queues.declare_exclusive_queue(name)
    except ResponseError:
        return False  # no permission, or the vhost is at its queue limit
    return True


def _predict_connection_name(sock: socket.socket, address: Address) -> str:
    """Return the name that RabbitMQ gives the connection if there is no NAT or proxy in between."""
    try:
        ends = sock.getsockname(), sock.getpeername()
    except OSError as error:
        raise build_connection_lost_error(address.host_and_port) from error
    return " -> ".join(f"{bracket_ipv6(end[0])}:{end[1]}" for end in ends)


class _ConnectionFinder:
    """Looks for a new AMQP connection in the management API. All methods can raise BrokerError."""

    def __init__(self, address: Address, timeout: float, clients: ExitStack) -> None:
        self.timeout = timeout
        self._address, self._clients = address, clients
        endpoint = address.endpoint
        self._monitoring = self._open_api_client(endpoint)
        user = self._monitoring.whoami()
        # With a token, only the broker knows the username.
        self._username = endpoint.acting_username or user.name
        self._viewer = self._monitoring if user.tag_set & _SEES_ALL_CONNECTIONS else self._api_client_for_amqp_user
        self._connections_url = build_api_url(endpoint, ["connections", "username", self._username])
        if endpoint.amqp_external:
            # The broker's configuration decides which part of the certificate is the username.
            self._username = "the certificate's user"
            self._connections_url = build_api_url(
                endpoint, ["connections"], {"disable_stats": "true", "columns": "name"}
            )

    @cached_property
    def api_client_with_vhost_access(self) -> Management | None:
        """A management API client that is allowed to see the vhost's queues, or None if there is none."""
        vhost = self._address.vhost
        if vhost in UNNAMEABLE:
            return None
        if self._monitoring.get(["policies", vhost]).status == HTTPStatus.OK:
            return self._monitoring
        if self._api_client_for_amqp_user.get(["policies", vhost]).status == HTTPStatus.OK:
            return self._api_client_for_amqp_user
        return None

    def fetch_connection_names(self) -> set[str] | None:
        """Return the names of the broker's open connections, or None if they are unavailable.

        This uses RabbitMQ's connection tracking, which works even if statistics are disabled.
        """
        answer = self._viewer.client.get(self._connections_url)
        if answer.status == HTTPStatus.INTERNAL_SERVER_ERROR:
            # On 3.10 this request fails without the monitoring tag, but the plain connection list has the same data.
            self._connections_url = build_api_url(self._viewer.endpoint, ["connections"], {"disable_stats": "true"})
            answer = self._viewer.client.get(self._connections_url)
        if answer.status != HTTPStatus.OK:
            return None
        with response_errors.translate_decode_errors(answer, self._viewer.endpoint):
            return {connection.name or "" for connection in decode_list(answer.body, ConnectionRef)}

    def has_queue(self, name: str) -> bool:
        viewer, segments = self.api_client_with_vhost_access, ["queues", self._address.vhost, name]
        return viewer is not None and _contains_json_string(viewer.get(segments, {"disable_stats": "true"}), name)

    def has_connection_with_nonce(self, nonce: str) -> bool:
        return _contains_json_string(
            self._viewer.get(["connections"], {"columns": f"client_properties.{NONCE_PROPERTY}"}), nonce
        )

    def has_vhost(self) -> bool:
        return any(vhost.name == self._address.vhost for vhost in self._viewer.list_vhosts())

    def build_unverified_broker_error(self, *, needs_marker: bool) -> UnverifiedBrokerError:
        address = self._address
        return build_unverified_connection_error(
            address.host_and_port, address.endpoint.address, self._username, address.vhost, needs_marker=needs_marker
        )

    @cached_property
    def _api_client_for_amqp_user(self) -> Management:
        """A client that signs in as the AMQP user, or as the monitoring user if the AMQP user has no API access."""
        if not self._address.endpoint.acting_username:
            return self._monitoring
        client = self._open_api_client(self._address.endpoint.with_management_user())
        try:
            client.whoami()
        except ForbiddenError:
            return self._monitoring
        return client

    def _open_api_client(self, endpoint: Endpoint) -> Management:
        limits = Limits(connect=min(3.0, self.timeout), read=self.timeout, total=self.timeout)
        return self._clients.enter_context(closing(Management(endpoint, limits)))


def _contains_json_string(answer: BrokerResponse, text: str) -> bool:
    """An error response doesn't count, because it may echo the request URL, which can contain `text`."""
    return answer.status == HTTPStatus.OK and f'"{text}"'.encode() in answer.body
