"""Proof that an AMQP connection reaches the cluster that the management API describes.

Host and port prove nothing: a broker reports the port inside its container, and two brokers can share their cluster
name, node name and credentials. So each connection is verified when it opens, and no result is cached. The management
API must show something that only this connection can have caused [measured on 3.10 and 4.3]:

| evidence                      | visible    | not available                                          |
|-------------------------------|------------|--------------------------------------------------------|
| both endpoints of the socket  | at once    | behind NAT or a proxy                                  |
| an exclusive marker queue     | at once    | without the configure permission on Warren's own names |
| a nonce in client properties  | within 5 s | if statistics are disabled                             |
"""

from __future__ import annotations

import secrets
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import cached_property
from http import HTTPStatus
from typing import Protocol

from brokers.rabbitmq import refusals
from brokers.rabbitmq.amqp.address import Address
from brokers.rabbitmq.amqp.errors import UnverifiedBrokerError, lost, unverified, wrong_broker
from brokers.rabbitmq.channels import ConnectionRef
from brokers.rabbitmq.decoding import decode_list
from brokers.rabbitmq.endpoint import Endpoint, bracketed
from brokers.rabbitmq.errors import AnswerError, ForbiddenError, NotFoundError
from brokers.rabbitmq.http import Answer, Limits
from brokers.rabbitmq.management import UNNAMEABLE, Management, api_url

NONCE_PROPERTY = "warren_connection_id"
# Also matches `^warren\.safety\.`, the configure permission that existing installations have.
MARKER_PREFIX = "warren.safety.verify."
# RabbitMQ collects client properties this often.
_STATISTICS_INTERVAL_S = 5.0
# The longest that a verification waits.
STATISTICS_WAIT_S = 8.0
# For evidence that is normally visible at once.
_IMMEDIATE_WAIT_S = 3.0
_BRIEF_WAIT_S = 0.1
_MARKER_AFTER_S = 0.5
_SEES_ALL_CONNECTIONS = frozenset({"monitoring", "administrator"})


class ExclusiveQueues(Protocol):
    """A connection of either AMQP version. Each method raises BrokerError; after a refusal the connection is usable."""

    def declare_exclusive(self, name: str) -> None:
        """Declare a classic queue that RabbitMQ deletes when the connection ends."""

    def delete_queue(self, name: str) -> None:
        """Delete a queue, if it exists."""


def open_verified(
    address: Address, sock: socket.socket, handshake: Callable[[str], None], queues: ExclusiveQueues, timeout: float
) -> float:
    """Run `handshake(nonce)` on a connected socket and verify the broker. Return the seconds spent on verifying.

    Raises UnverifiedBrokerError, or the BrokerError of the handshake or of the management API.
    """
    began, nonce = time.perf_counter(), secrets.token_hex(16)
    socket_name = _socket_name(sock, address)
    with ExitStack() as clients:
        api = _Evidence(address, timeout, clients)
        before = api.connection_names()
        handshake_began = time.perf_counter()
        try:
            handshake(nonce)
        except NotFoundError as error:
            # Callers would conclude that the vhost was deleted, with all its queues.
            if api.has_vhost():
                raise wrong_broker(address.where, address.endpoint.address, address.vhost) from error
            raise
        handshake_s = time.perf_counter() - handshake_began
        _await_evidence(api, queues, before, socket_name, nonce)
    return time.perf_counter() - began - handshake_s


def _await_evidence(
    api: _Evidence, queues: ExclusiveQueues, before: set[str] | None, socket_name: str, nonce: str
) -> None:
    began, pause_s, marker = time.monotonic(), 0.005, MARKER_PREFIX + nonce
    # None: not tried yet.
    declared: bool | None = None
    while True:
        waited_s = time.monotonic() - began
        now = api.connection_names()
        # Only a new name counts: in another network namespace an older connection can have the same endpoints.
        new = None if now is None or before is None else now - before
        if new and socket_name in new:
            break
        maybe_translated = new is None or bool(new)
        if declared is None and (maybe_translated or waited_s >= _MARKER_AFTER_S):
            declared = api.vhost_viewer is not None and _declare_marker(queues, marker)
        if api.has_queue(marker) if declared else maybe_translated and api.has_nonce(nonce):
            break
        needs_statistics = maybe_translated and not declared
        if waited_s >= _longest_wait_s(api.timeout, needs_statistics=needs_statistics):
            raise api.failure(needs_marker=needs_statistics)
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, 0.4)
    if declared:
        queues.delete_queue(marker)


def _longest_wait_s(timeout: float, *, needs_statistics: bool) -> float:
    if not needs_statistics:
        return min(timeout, _IMMEDIATE_WAIT_S)
    # A page view that can't wait for the next statistics should not use up its timeout either.
    return min(timeout, STATISTICS_WAIT_S if timeout >= _STATISTICS_INTERVAL_S else _BRIEF_WAIT_S)


def _declare_marker(queues: ExclusiveQueues, name: str) -> bool:
    try:
        queues.declare_exclusive(name)
    except AnswerError:
        return False  # no permission, or the vhost is at its queue limit
    return True


def _socket_name(sock: socket.socket, address: Address) -> str:
    """Return RabbitMQ's name for the connection, if no address is translated on the way."""
    try:
        ends = sock.getsockname(), sock.getpeername()
    except OSError as error:
        raise lost(address.where) from error
    return " -> ".join(f"{bracketed(end[0])}:{end[1]}" for end in ends)


class _Evidence:
    """Queries to the management API about one new connection. Each raises BrokerError."""

    def __init__(self, address: Address, timeout: float, clients: ExitStack) -> None:
        self.timeout = timeout
        self._address, self._clients = address, clients
        endpoint = address.endpoint
        self._monitoring = self._client(endpoint)
        user = self._monitoring.whoami()
        # With a token, only the broker knows the username.
        self._username = endpoint.acting_username or user.name
        self._viewer = self._monitoring if user.tag_set & _SEES_ALL_CONNECTIONS else self._own
        self._connections_url = api_url(endpoint, ["connections", "username", self._username])

    @cached_property
    def vhost_viewer(self) -> Management | None:
        """The client of a user that can see the vhost's queues."""
        vhost = self._address.vhost
        if vhost in UNNAMEABLE:
            return None
        if self._monitoring.get(["policies", vhost]).status == HTTPStatus.OK:
            return self._monitoring
        return self._own if self._own.get(["policies", vhost]).status == HTTPStatus.OK else None

    def connection_names(self) -> set[str] | None:
        """Return the names in RabbitMQ's connection tracking, which needs no statistics. None: not available."""
        answer = self._viewer.client.get(self._connections_url)
        if answer.status == HTTPStatus.INTERNAL_SERVER_ERROR:
            # 3.10 fails without the monitoring tag, but has the same data in its list without statistics.
            self._connections_url = api_url(self._viewer.endpoint, ["connections"], {"disable_stats": "true"})
            answer = self._viewer.client.get(self._connections_url)
        if answer.status != HTTPStatus.OK:
            return None
        with refusals.decoding(answer, self._viewer.endpoint):
            return {connection.name or "" for connection in decode_list(answer.body, ConnectionRef)}

    def has_queue(self, name: str) -> bool:
        viewer, segments = self.vhost_viewer, ["queues", self._address.vhost, name]
        return viewer is not None and _contains(viewer.get(segments, {"disable_stats": "true"}), name)

    def has_nonce(self, nonce: str) -> bool:
        return _contains(self._viewer.get(["connections"], {"columns": f"client_properties.{NONCE_PROPERTY}"}), nonce)

    def has_vhost(self) -> bool:
        return any(vhost.name == self._address.vhost for vhost in self._viewer.vhosts())

    def failure(self, *, needs_marker: bool) -> UnverifiedBrokerError:
        address = self._address
        return unverified(
            address.where, address.endpoint.address, self._username, address.vhost, needs_marker=needs_marker
        )

    @cached_property
    def _own(self) -> Management:
        """The client of the connection's own user, unless that user has no tag for the management API."""
        if not self._address.endpoint.acting_username:
            return self._monitoring
        client = self._client(self._address.endpoint.as_acting())
        try:
            client.whoami()
        except ForbiddenError:
            return self._monitoring
        return client

    def _client(self, endpoint: Endpoint) -> Management:
        limits = Limits(connect=min(3.0, self.timeout), read=self.timeout, total=self.timeout)
        return self._clients.enter_context(closing(Management(endpoint, limits)))


def _contains(answer: Answer, text: str) -> bool:
    """Return whether a successful response has `text` as a JSON string. An error page may repeat the URL."""
    return answer.status == HTTPStatus.OK and f'"{text}"'.encode() in answer.body
