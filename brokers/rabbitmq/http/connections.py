"""urllib3 connections that use deadline sockets, and connect only to the addresses that a guard has checked.

urllib3 has no public hook for opening the socket, so these classes implement all of `connect`, including the tunnel.
"""

import socket
import ssl
from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from typing import Any, Protocol, cast

from urllib3 import HTTPConnectionPool, HTTPSConnectionPool
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError, NewConnectionError
from urllib3.util import create_urllib3_context, resolve_cert_reqs

from brokers.core.outbound_proxy.config import OutboundProxy
from brokers.rabbitmq.endpoint import bracket_ipv6
from brokers.rabbitmq.http.deadline_sockets import CALL, Address, DeadlineSSLSocket, connect_socket, resolve_host


class AddressGuard(Protocol):
    """Restricts where a session connects. Its exceptions reach the session's caller unchanged."""

    def select_addresses(self, host: str, addresses: list[Address]) -> list[Address]:
        """Return the host's addresses that may be used, or raise an exception if there are none."""

    def check_proxied_url(self, url: str, addresses: list[str], proxy: OutboundProxy) -> None:
        """Raise an exception unless the proxy may be sent to the URL. `addresses` is empty if the lookup failed."""


class ProxyConnectError(Exception):
    """The proxy is unreachable, or refused the request with the HTTP status `status`."""

    def __init__(self, status: int | None = None) -> None:
        super().__init__(status)
        self.status = status


class Connection(HTTPConnection):
    """A connection to a host, or to a proxy if `proxy` is set."""

    def __init__(self, host: str, port: int, *, guard: AddressGuard | None, **options: Any) -> None:
        super().__init__(host, port, **options)
        # `self.host` lacks the trailing dot of a fully qualified name.
        self._dns_name = host.strip("[]")
        self._guard = guard

    @property
    def has_connected_to_proxy(self) -> bool:
        """Keep urllib3 from blaming the proxy for other errors. `connect` raises ProxyConnectError instead."""
        return True

    def connect(self) -> None:
        CALL.connected = True
        try:
            self.sock = self._open_socket()
        except OSError as error:
            if self.proxy:
                raise ProxyConnectError from error
            if isinstance(error, TimeoutError):
                raise ConnectTimeoutError(self, f"connecting to {self.host} timed out") from error
            raise NewConnectionError(self, str(error)) from error

    def _open_socket(self) -> socket.socket:
        timeout = min(cast("float", self.timeout), CALL.get_remaining_seconds())
        addresses = resolve_host(self._dns_name, self.port, timeout)
        if self._guard and not self.proxy:
            addresses = self._guard.select_addresses(self._dns_name, addresses)
        return connect_socket(addresses, timeout)


class TLSConnection(Connection, HTTPSConnection):
    """Without `get_tls_context`, the connection trusts the CA certificates that `requests` has chosen."""

    def __init__(
        self, host: str, port: int, *, get_tls_context: Callable[[], ssl.SSLContext] | None, **options: Any
    ) -> None:
        super().__init__(host, port, **options)
        self._get_tls_context = get_tls_context or self._create_default_tls_context
        self._server_name = self.host.strip("[]")
        self._tunnel_request = b""

    def set_tunnel(
        self, host: str, port: int | None = None, headers: Mapping[str, str] | None = None, scheme: str = "http"
    ) -> None:
        super().set_tunnel(host, port, headers, scheme)
        self._server_name = host.strip("[]").rstrip(".")
        authority = f"{bracket_ipv6(host.strip('[]'))}:{port}"
        lines = [f"CONNECT {authority} HTTP/1.1", f"Host: {authority}"]
        lines += [f"{name}: {value}" for name, value in (headers or {}).items()]
        self._tunnel_request = "\r\n".join([*lines, "", ""]).encode()

    def connect(self) -> None:
        context = self._get_tls_context()
        context.sslsocket_class = DeadlineSSLSocket
        context.set_alpn_protocols(["http/1.1"])
        super().connect()
        if self.proxy:
            self._open_tunnel()
        # A certificate's IPv6 address has no zone.
        self.sock = context.wrap_socket(self.sock, server_hostname=self._server_name.partition("%")[0])
        # Otherwise, urllib3 warns on every request. If a user disables verification, the connection test warns once.
        self.is_verified = True

    def _open_tunnel(self) -> None:
        try:
            self.sock.sendall(self._tunnel_request)
            with HTTPResponse(self.sock, method="CONNECT") as response:
                response.begin()
        except (OSError, HTTPException) as error:
            raise ProxyConnectError from error
        if response.status != HTTPStatus.OK:
            raise ProxyConnectError(response.status)

    def _create_default_tls_context(self) -> ssl.SSLContext:
        context = create_urllib3_context(cert_reqs=resolve_cert_reqs(self.cert_reqs))
        if self.ca_certs or self.ca_cert_dir:
            context.load_verify_locations(self.ca_certs, self.ca_cert_dir)
        return context


class _Pool(HTTPConnectionPool):
    ConnectionCls = Connection


class _TLSPool(HTTPSConnectionPool):
    ConnectionCls = TLSConnection


def build_pool_classes(
    guard: AddressGuard | None, get_tls_context: Callable[[], ssl.SSLContext] | None
) -> dict[str, Any]:
    """Return the value for a pool manager's `pool_classes_by_scheme`."""
    return {
        "http": partial(_Pool, guard=guard),
        "https": partial(_TLSPool, guard=guard, get_tls_context=get_tls_context),
    }
