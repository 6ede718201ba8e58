"""Makes the network connections that deliver notifications.

Each request is limited to ten seconds and 64 kB of response data, and may only go to an allowed IP address. To keep
that restriction from being bypassed, the hostname is resolved only once, and redirects are ignored. See `proxy_guard`
for requests through the outbound proxy.
"""

from __future__ import annotations

import re
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException, HTTPResponse
from typing import Any
from urllib.parse import urlsplit

from django.conf import settings

from brokers.core import clock
from brokers.core.outbound_proxy.config import OutboundProxy, get_proxy_for
from brokers.notifications.channels.address_guard import explain_why_address_is_blocked
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.proxy_guard import check_proxied_url
from brokers.rabbitmq.endpoint import bracket_ipv6, format_host_port
from brokers.rabbitmq.errors import truncate_as_single_line
from brokers.rabbitmq.http.deadline_sockets import CALL, DeadlineSocket, DeadlineSSLSocket, connect_socket, resolve_host
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.http.tls import create_verifying_tls_context

TOTAL_S = 10.0
CONNECT_S = 5.0
MOST_BYTES = 64 * 1024
# Python 3.14 reads ahead by 128 kB, which would exceed the limit before the status is parsed.
_READ_BYTES = 8 * 1024
# The longest Retry-After delay that is honored.
LONGEST_PAUSE_S = 3600.0
# How much of an error response's body is read for the error message.
_REASON_BYTES = 2000
# The content type isn't enough: Flask and Express label a plain "ok" as HTML.
_WEB_PAGE = re.compile(rb"<(!doctype html|html|head|body|form|meta|script|title)\b", re.IGNORECASE)


class _ResponseSizeLimit(threading.local):
    """Tracks how many response bytes the current thread may still read."""

    left = MOST_BYTES

    def count_received_bytes(self, got: int) -> int:
        self.left -= got
        if self.left < 0:
            raise DeliveryError(f"The response is larger than {MOST_BYTES // 1024} kB.")
        return got


_ANSWER = _ResponseSizeLimit()


class _Socket(DeadlineSocket):
    def recv_into(self, buffer: Any, *args: Any, **kwargs: Any) -> int:
        return _ANSWER.count_received_bytes(super().recv_into(memoryview(buffer)[:_READ_BYTES], *args, **kwargs))


class _TLSSocket(DeadlineSSLSocket):
    def recv_into(self, buffer: Any, *args: Any, **kwargs: Any) -> int:
        return _ANSWER.count_received_bytes(super().recv_into(memoryview(buffer)[:_READ_BYTES], *args, **kwargs))


@contextmanager
def enforce_request_limits(url: str) -> Iterator[None]:
    """Apply the time and size limits within the block, and convert network errors to DeliveryError.

    `url` is only used in error messages.
    """
    began = clock.monotonic()
    CALL.begin(TOTAL_S, TOTAL_S)
    _ANSWER.left = MOST_BYTES
    try:
        yield
    except (OSError, HTTPException) as error:
        raise DeliveryError(translate_network_error(error, url, clock.monotonic() - began).detail) from error


def open_socket(host: str, port: int) -> socket.socket:
    """Connect to a host. Must be called inside `enforce_request_limits`.

    Raises OSError, or DeliveryError if the host's IP addresses are not allowed.
    """
    addresses = resolve_host(host.strip("[]"), port, min(CONNECT_S, CALL.get_remaining_seconds()))
    ips = [str(address[0]) for _, address in addresses]
    refusals = [explain_why_address_is_blocked(ip, settings.WARREN_NOTIFY_NETWORKS, ips) for ip in ips]
    allowed = [address for address, why in zip(addresses, refusals, strict=True) if not why]
    if not allowed:
        raise DeliveryError(
            f"Nothing was sent to {host}: {next(iter(refusals), 'the hostname does not resolve.')}", refused=True
        )
    try:
        return connect_socket(allowed, CONNECT_S, _Socket)
    except TimeoutError as error:
        raise DeliveryError(f"The connection to {host} on port {port} timed out.") from error


def build_tls_context(ca_pem: str = "") -> ssl.SSLContext:
    """Return a TLS context that always verifies certificates. Raises SSLError if `ca_pem` is invalid."""
    tls = create_verifying_tls_context(ca_pem)
    tls.sslsocket_class = _TLSSocket
    return tls


@dataclass(frozen=True, slots=True)
class ReceiverResponse:
    """An HTTP response. `text` is a one-line excerpt of the body."""

    status: int
    reason: str
    text: str = ""
    location: str = ""
    retry_after: str = ""
    is_web_page: bool = False


def check_connection(url: str, tls: ssl.SSLContext | None, *, is_from_settings: bool = False) -> None:
    """Connect to a URL like `post`, without sending a request. Raises DeliveryError."""
    parts, proxy = urlsplit(url), get_proxy_for(url)
    with enforce_request_limits(url):
        if proxy:
            check_proxied_url(url, proxy, is_from_settings=is_from_settings)
        with closing(_GuardedConnection(parts.hostname or "", parts.port, tls, proxy)) as connection:
            connection.connect()


def post(
    url: str, body: bytes, headers: Mapping[str, str], tls: str | ssl.SSLContext = "", *, is_from_settings: bool = False
) -> ReceiverResponse:
    """Send a POST request and return the response, whatever its status. Raises DeliveryError.

    `tls` is either CA certificates in PEM format or a context from `build_tls_context`. `is_from_settings` means that
    the URL comes from the environment, so no member chose it.
    """
    parts, proxy = urlsplit(url), get_proxy_for(url)
    with enforce_request_limits(url):
        if proxy:
            check_proxied_url(url, proxy, is_from_settings=is_from_settings)
        context = None if parts.scheme != "https" else build_tls_context(tls) if isinstance(tls, str) else tls
        connection = _GuardedConnection(parts.hostname or "", parts.port, context, proxy)
        try:
            path = f"{parts.path or '/'}{f'?{parts.query}' if parts.query else ''}"
            if proxy and not context:
                path, headers = f"http://{connection.authority.removesuffix(':80')}{path}", {**headers, **proxy.headers}
            connection.request("POST", path, body, {"User-Agent": "Warren", **headers, "Connection": "close"})
            response = connection.getresponse()
            if proxy and response.status == 407:
                raise DeliveryError(proxy.describe_failure(connection.host, response.status))
            is_html = "html" in response.getheader("Content-Type", "").lower()
            text = _read_body_excerpt(response) if is_html or response.status >= 300 else b""
            excerpt = truncate_as_single_line(text.decode(errors="replace"), 200)
            location, retry_after = response.getheader("Location", ""), response.getheader("Retry-After", "")
            reason, is_web_page = truncate_as_single_line(response.reason, 60), bool(_WEB_PAGE.search(text))
            return ReceiverResponse(response.status, reason, excerpt, location, retry_after, is_web_page)
        finally:
            connection.close()


def summarize_response_or_raise(url: str, answer: ReceiverResponse, *, allow_web_page: bool = False) -> str:
    """Return a summary of a 2xx response. Raises DeliveryError for any other status, and for a web page."""
    summary = f"{format_host_port(url)} returned {f'{answer.status} {answer.reason}'.strip()}"
    if url.startswith("http:") and (proxy := get_proxy_for(url)):
        # Without a tunnel, the response may be the proxy's own.
        summary += f" through the proxy {proxy.url}"
    if 200 <= answer.status < 300:
        if not answer.is_web_page:
            return f"{summary}."
        warning = f"{summary} with a web page, which may be a sign-in page. Check the URL and the credentials."
        if allow_web_page:
            return warning
        raise DeliveryError(warning)
    if 300 <= answer.status < 400:
        target = urlsplit(answer.location)
        place = f" to {truncate_as_single_line(f'{target.scheme}://{target.netloc}', 100)}" if target.netloc else ""
        raise DeliveryError(f"{summary}: the URL redirects{place}. Enter the final URL instead.", refused=True)
    detail = f"{summary}{f': {answer.text}' if answer.text and not answer.is_web_page else '.'}"
    raise DeliveryError(
        detail, refused=is_permanent_failure(answer.status), again_ms=parse_retry_after(answer.retry_after)
    )


def is_permanent_failure(status: int) -> bool:
    """Return whether an HTTP status means that retrying won't help."""
    return 300 <= status < 500 and status not in {408, 425, 429}


def parse_retry_after(retry_after: str) -> int:
    """Convert a `Retry-After` header (seconds or a date) to a delay in milliseconds."""
    if retry_after.strip().isdecimal():
        seconds = float(retry_after)
    else:
        try:
            seconds = parsedate_to_datetime(retry_after).timestamp() - clock.now_s()
        except (ValueError, TypeError):
            return 0
    return int(min(max(seconds, 1.0), LONGEST_PAUSE_S) * 1000)


def _read_body_excerpt(response: Any) -> bytes:
    excerpt = b""
    with suppress(OSError, HTTPException, DeliveryError):  # the status is enough
        excerpt = response.read1(_REASON_BYTES)
        # A web page's first chunk can be only whitespace or a comment.
        while response.status < 300 and (more := response.read1(_REASON_BYTES)):
            excerpt += more
    return excerpt


class _GuardedConnection(HTTPConnection):
    """An HTTP connection that only connects to allowed IP addresses."""

    def __init__(
        self, host: str, port: int | None, secured: ssl.SSLContext | None, proxy: OutboundProxy | None
    ) -> None:
        self.default_port = 443 if secured else 80
        super().__init__(host, port or self.default_port)
        self._secured, self._proxy = secured, proxy

    @property
    def authority(self) -> str:
        try:
            return f"{bracket_ipv6(self.host.encode('idna').decode())}:{self.port}"
        except UnicodeError:
            raise DeliveryError("The URL's host name is invalid.", refused=True) from None

    def connect(self) -> None:
        if self._proxy:
            self._connect_to_proxy(self._proxy)
        else:
            self.sock = open_socket(self.host, self.port)
        if self._secured:
            self.sock = self._secured.wrap_socket(self.sock, server_hostname=self.host)

    def _connect_to_proxy(self, proxy: OutboundProxy) -> None:
        try:
            self.sock = connect_socket(resolve_host(proxy.host, proxy.port, CONNECT_S), CONNECT_S, _Socket)
            if not self._secured:
                return
            headers = "".join(f"{name}: {value}\r\n" for name, value in proxy.headers.items())
            self.sock.sendall(f"CONNECT {self.authority} HTTP/1.1\r\nHost: {self.authority}\r\n{headers}\r\n".encode())
            with HTTPResponse(self.sock, method="CONNECT") as response:
                response.begin()
        except (OSError, HTTPException) as error:
            raise DeliveryError(proxy.describe_failure(self.host, error)) from error
        if response.status != 200:
            raise DeliveryError(proxy.describe_failure(self.host, response.status))
