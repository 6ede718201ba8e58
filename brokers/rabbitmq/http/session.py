"""The `requests` session for every request to brokers, notification receivers and identity providers.

Each request has a deadline and a size limit, and never goes to a cloud metadata address. Cookies aren't stored.
"""

import ssl
import zlib
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.cookiejar import DefaultCookiePolicy
from io import BytesIO
from typing import Any
from urllib.parse import urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.exceptions import InvalidHeader
from requests.utils import select_proxy
from urllib3 import BaseHTTPResponse
from urllib3.exceptions import HTTPError
from urllib3.util import parse_url

from brokers.core import clock
from brokers.core.outbound_proxy.config import OutboundProxy, get_configured_proxy, get_proxy_for
from brokers.rabbitmq.endpoint import format_host_port, get_url_port
from brokers.rabbitmq.errors import BadEndpointError, ErrorKind, ResponseError, TLSError, UnreachableError
from brokers.rabbitmq.http.connections import (
    AddressGuard,
    Connection,
    ProxyConnectError,
    TLSConnection,
    build_pool_classes,
)
from brokers.rabbitmq.http.deadline_sockets import CALL, TooLargeError, is_cloud_metadata_address, try_resolve_host
from brokers.rabbitmq.http.network_errors import translate_network_error

_CHUNK = 1 << 18


@dataclass(frozen=True, slots=True)
class Limits:
    """The timeouts (in seconds) and size limit of a request.

    `max_bytes` applies to the response as it is transferred, and to its body after decompression.
    """

    connect: float = 3.0
    read: float = 10.0
    total: float = 20.0
    max_bytes: int = 96 * 1024 * 1024


class ProxyError(UnreachableError):
    """The proxy is unreachable or refused a request."""


class Session(requests.Session):
    """A thread-safe session whose requests raise BrokerError if no complete response arrives.

    - `get_tls_context` is called for each TLS connection. Without it, the environment configures the session, as usual
      in `requests`: REQUESTS_CA_BUNDLE applies, and so does HTTPS_PROXY unless Warren has an outbound proxy.
    - `use_proxy` is whether to use Warren's outbound proxy.
    - `follow_redirects` applies only to GET requests, because the body of another request can contain secrets.
    - `guard` blocks further addresses.
    """

    def __init__(
        self,
        limits: Limits,
        *,
        get_tls_context: Callable[[], ssl.SSLContext] | None = None,
        use_proxy: bool = True,
        follow_redirects: bool = False,
        guard: AddressGuard | None = None,
    ) -> None:
        super().__init__()
        self._limits = limits
        self._follow_redirects = follow_redirects
        self._adapter = _Adapter(guard, get_tls_context, use_proxy=use_proxy)
        self.mount("http://", self._adapter)
        self.mount("https://", self._adapter)
        self.trust_env = get_tls_context is None
        self.headers.update({"User-Agent": "Warren", "Accept-Encoding": "gzip"})
        self.cookies.set_policy(DefaultCookiePolicy(allowed_domains=[]))

    def request(
        self, method: Any, url: Any, *args: Any, limits: Limits | None = None, **options: Any
    ) -> requests.Response:
        """Send a request, and return the response with its `Body` in `raw`, whatever its status.

        With `stream=True`, `raw` is urllib3's unread response. The limits still apply to reading it.
        """
        limits = limits or self._limits
        options["timeout"] = (limits.connect, limits.read)
        with _enforce_limits(url, limits):
            return super().request(method, url, *args, **options)

    def check_connection(self, url: str) -> None:
        """Connect as a request would, without sending one. Requires `get_tls_context`. Raises BrokerError."""
        with _enforce_limits(url, self._limits):
            # This encodes an international host name.
            request = self.prepare_request(requests.Request("HEAD", url))
            self._adapter.check_connection(request.url or "", self._limits.connect)

    def get_redirect_target(self, resp: requests.Response) -> str | None:
        if self._follow_redirects and resp.request.method == "GET":
            return super().get_redirect_target(resp)
        return None


@dataclass(frozen=True, slots=True)
class Body:
    """A complete, decompressed response body. Unlike a file, it becomes `Response.content` without a copy."""

    content: bytes
    wire_bytes: int

    def stream(self, *_args: Any, **_options: Any) -> Iterator[bytes]:
        yield self.content

    def close(self) -> None:
        """Do nothing, because the connection is back in its pool."""


class _Adapter(HTTPAdapter):
    """Chooses the proxy, checks the destination and reads the body, for each request and redirect."""

    def __init__(
        self, guard: AddressGuard | None, get_tls_context: Callable[[], ssl.SSLContext] | None, *, use_proxy: bool
    ) -> None:
        super().__init__(pool_connections=16, pool_maxsize=8)
        self._guard = guard
        self._get_tls_context = get_tls_context
        self._use_proxy = use_proxy
        self.poolmanager.pool_classes_by_scheme = build_pool_classes(guard, get_tls_context)

    def send(self, request: requests.PreparedRequest, *args: Any, **options: Any) -> requests.Response:
        url = request.url or ""
        proxy = self._get_proxy(url)
        if self._use_proxy and get_configured_proxy():
            options["proxies"] = {"all": proxy.url} if proxy else {}
            # After a redirect, `requests` adds the credentials from HTTP_PROXY.
            request.headers.pop("Proxy-Authorization", None)
        if select_proxy(url, options["proxies"]):
            self._check_proxied_url(url, proxy)
        with _explain_proxy_failure(url, proxy):
            response = super().send(request, *args, **options)
            if proxy and response.status_code == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
                response.close()
                raise ProxyConnectError(response.status_code)
        if not options["stream"]:
            # If the body isn't read to its end, closing discards the connection.
            with closing(response):
                body = _read_body(response.raw, url)
            response.raw = body
        return response

    def check_connection(self, url: str, timeout: float) -> None:
        parts = urlsplit(url)
        host = parts.hostname or ""
        port = get_url_port(parts)
        options: dict[str, Any] = {"host": host, "port": port, "timeout": timeout, "guard": self._guard}
        if proxy := self._get_proxy(url):
            self._check_proxied_url(url, proxy)
            options |= {"host": proxy.host, "port": proxy.port, "proxy": parse_url(proxy.url)}
        if parts.scheme == "https":
            connection: Connection = TLSConnection(**options, get_tls_context=self._get_tls_context)
            if proxy:
                connection.set_tunnel(host, port, proxy.headers)
        else:
            connection = Connection(**options)
        with _explain_proxy_failure(url, proxy), closing(connection):
            connection.connect()

    def proxy_manager_for(self, proxy: str, **options: Any) -> Any:
        manager = super().proxy_manager_for(proxy, **options)
        # HTTPS_PROXY can name an https:// or SOCKS proxy, which only urllib3's own connections can use.
        if proxy.lower().startswith("http:"):
            manager.pool_classes_by_scheme = self.poolmanager.pool_classes_by_scheme
        return manager

    def proxy_headers(self, proxy: str) -> dict[str, str]:
        configured = get_configured_proxy()
        return configured.headers if configured else super().proxy_headers(proxy)

    def cert_verify(self, conn: Any, url: str, verify: Any, cert: Any) -> None:
        if self._get_tls_context:
            return
        try:
            super().cert_verify(conn, url, verify, cert)  # type: ignore[no-untyped-call]
        except OSError as error:
            raise TLSError(ErrorKind.TLS_UNTRUSTED, f"{error}.", "Check REQUESTS_CA_BUNDLE.") from None

    def _get_proxy(self, url: str) -> OutboundProxy | None:
        return get_proxy_for(url) if self._use_proxy else None

    def _check_proxied_url(self, url: str, proxy: OutboundProxy | None) -> None:
        """The proxy resolves the host itself, and may choose any of its addresses."""
        host = urlsplit(url).hostname or ""
        addresses = try_resolve_host(host)
        if self._guard and proxy:
            self._guard.check_proxied_url(url, addresses, proxy)
        if any(map(is_cloud_metadata_address, addresses)):
            raise UnreachableError(ErrorKind.NO_ROUTE, f"{host} is a cloud metadata service.", "Check the URL.")


@contextmanager
def _enforce_limits(url: str, limits: Limits) -> Iterator[None]:
    """Apply the limits to this thread's sockets, and convert the block's network errors to BrokerError."""
    began = clock.monotonic()
    CALL.begin(limits.read, limits.total, limits.max_bytes)
    try:
        yield
    except TooLargeError:
        raise _build_size_limit_error(url, "sent too much data") from None
    except (OSError, HTTPError, ValueError) as error:
        if isinstance(error, ValueError) and not isinstance(error, ssl.SSLError | InvalidHeader):
            # The exception's message has the whole URL, which can contain a token.
            raise BadEndpointError(ErrorKind.BAD_URL, "The URL or a header is invalid.", "Check the URL.") from None
        raise translate_network_error(error, url, clock.monotonic() - began) from error


@contextmanager
def _explain_proxy_failure(url: str, proxy: OutboundProxy | None) -> Iterator[None]:
    try:
        yield
    except ProxyConnectError as error:
        host = urlsplit(url).hostname or ""
        detail = f"The proxy in HTTPS_PROXY or HTTP_PROXY did not connect to {host}."
        if proxy:
            detail = proxy.describe_failure(host, error.status)
        raise ProxyError(ErrorKind.NO_ROUTE, detail, "Check the proxy.") from None


def _read_body(raw: BaseHTTPResponse, url: str) -> Body:
    """Read and decompress a body. urllib3's own decompression would accept a truncated one."""
    announced = _parse_content_length(raw.headers.get("Content-Length", ""))
    if announced > CALL.max_bytes:
        raise _build_size_limit_error(url, f"announced {announced:,} bytes")
    coding = raw.headers.get("Content-Encoding", "").strip().lower()
    unpack = zlib.decompressobj(31) if coding in {"gzip", "x-gzip"} else None
    # BytesIO returns its buffer without copying it. Joining chunks would double the memory for a large response.
    content = BytesIO()
    wire_bytes = 0
    for chunk in raw.stream(_CHUNK, decode_content=False):
        wire_bytes += len(chunk)
        try:
            content.write(unpack.decompress(chunk, CALL.max_bytes + 1 - content.tell()) if unpack else chunk)
        except zlib.error:
            raise _build_incomplete_response_error(url, "the gzip data is corrupt") from None
        if content.tell() > CALL.max_bytes:
            raise TooLargeError
        CALL.get_remaining_seconds()
    if unpack and wire_bytes and not unpack.eof:
        raise _build_incomplete_response_error(url, "the gzip data is truncated")
    return Body(content.getvalue(), wire_bytes)


def _parse_content_length(text: str) -> int:
    """Parse a Content-Length header, or return 0 if it is invalid. Only the first 18 digits are read."""
    return int(text[:18]) if text.isascii() and text.isdecimal() else 0


def _build_size_limit_error(url: str, how: str) -> ResponseError:
    return ResponseError(
        ErrorKind.TOO_LARGE,
        f"{format_host_port(url)} {how}. The limit is {CALL.max_bytes:,} bytes.",
        "Check that the URL points to RabbitMQ, and check any proxy in between.",
    )


def _build_incomplete_response_error(url: str, why: str) -> ResponseError:
    return ResponseError(
        ErrorKind.TRUNCATED,
        f"The response from {format_host_port(url)} is incomplete: {why}.",
        "Check whether a proxy is truncating responses or the node is restarting.",
    )
