"""A `requests` session that enforces deadlines and uses the broker's TLS settings.

The session doesn't follow redirects or store cookies.
"""

from __future__ import annotations

from dataclasses import dataclass
from http.cookiejar import DefaultCookiePolicy
from typing import Any

import requests
from requests.adapters import HTTPAdapter

from brokers.core.outbound_proxy.adapter import ProxyAdapter, ProxyError
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.rabbitmq.http import tls
from brokers.rabbitmq.http.deadline_sockets import DeadlinePools, is_cloud_metadata_address, try_resolve_host


@dataclass(frozen=True, slots=True)
class Limits:
    """The timeouts (in seconds) and size limit of a request.

    `max_bytes` applies to the body both before and after decompression.
    """

    connect: float = 3.0
    read: float = 10.0
    total: float = 20.0
    max_bytes: int = 96 * 1024 * 1024


def open_session(endpoint: Endpoint, *, proxied: bool = False) -> requests.Session:
    """Return a session for the endpoint. Raises BadEndpointError if a certificate or key is invalid."""
    session = _Session()
    # A proxy or netrc from the environment could send credentials to hosts that the user didn't configure.
    session.trust_env = False
    session.headers.clear()
    adapter = _ProxiedAdapter(endpoint) if proxied else _Adapter(endpoint)
    session.mount("http://", adapter)
    session.mount("https://", adapter)
    return session


class _Session(requests.Session):
    """A session that ignores redirects and cookies.

    Passing `allow_redirects=False` isn't enough, because `requests` would still read the body of a redirect response
    without any size limit.
    """

    def __init__(self) -> None:
        super().__init__()
        self.cookies.set_policy(DefaultCookiePolicy(allowed_domains=[]))

    def get_redirect_target(self, resp: requests.Response) -> None:
        """Return None so that `requests` never follows a redirect. `Client` handles redirects itself."""


class _Adapter(HTTPAdapter):
    """An HTTP adapter that enforces request deadlines and uses the endpoint's TLS settings."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        # The context is normally created on the first TLS request, because loading the system's CA certificates takes
        # 20 ms of CPU. Configured certificates are loaded immediately, so that invalid ones fail before any request.
        entered = endpoint.ca_pem or endpoint.client_cert_pem
        self._context = tls.create_broker_tls_context(endpoint) if entered else None
        super().__init__(pool_connections=16, pool_maxsize=8, max_retries=0)

    def init_poolmanager(self, connections: int, maxsize: int, block: bool = False, **settings: Any) -> None:
        self.poolmanager = DeadlinePools(num_pools=connections, maxsize=maxsize, block=block, **settings)

    def build_connection_pool_key_attributes(
        self, request: requests.PreparedRequest, verify: Any, cert: Any = None
    ) -> Any:
        host, _ = super().build_connection_pool_key_attributes(request, verify, cert)
        if host["scheme"] != "https":
            return host, {}
        # A broker with an http:// management URL may still serve Prometheus over TLS.
        self._context = self._context or tls.create_broker_tls_context(self._endpoint)
        return host, {"ssl_context": self._context}

    def cert_verify(self, conn: Any, url: Any, verify: Any, cert: Any) -> None:
        """Do nothing, because the TLS context already holds all certificate settings."""


class _ProxiedAdapter(ProxyAdapter, _Adapter):
    """Applies the same deadlines, TLS settings and blocked addresses through the outbound proxy."""

    def send(self, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
        host = self._endpoint.host
        if any(map(is_cloud_metadata_address, try_resolve_host(host))):
            raise UnreachableError(ErrorKind.NO_ROUTE, f"{host} is a cloud metadata service.", "Check the URL.")
        try:
            return super().send(request, *args, **options)
        except ProxyError as error:
            raise UnreachableError(ErrorKind.NO_ROUTE, str(error), "Check the proxy.") from None

    def proxy_manager_for(self, proxy: str, **settings: Any) -> Any:
        manager = super().proxy_manager_for(proxy, **settings)
        manager.pool_classes_by_scheme = self.poolmanager.pool_classes_by_scheme
        return manager
