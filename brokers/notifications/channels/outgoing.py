"""Makes the network connections that deliver notifications.

Each request is limited to ten seconds and 64 kB of response data, and may only go to an allowed IP address. To keep
that restriction from being bypassed, the hostname is resolved only once, and redirects are ignored.
"""

import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

from requests import Response
from urllib3 import BaseHTTPResponse, Retry
from urllib3.exceptions import HTTPError, InvalidHeader

from brokers.core import clock
from brokers.core.outbound_proxy.config import get_proxy_for
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.receiver_guard import ReceiverGuard
from brokers.rabbitmq.endpoint import format_host_port
from brokers.rabbitmq.errors import BrokerError, truncate_as_single_line
from brokers.rabbitmq.http.deadline_sockets import CALL, TooLargeError, connect_socket, resolve_host
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.http.session import Limits, Session
from brokers.rabbitmq.http.tls import create_verifying_tls_context

LIMITS = Limits(connect=5.0, read=10.0, total=10.0, max_bytes=64 * 1024)
# The longest Retry-After delay that is honored.
LONGEST_PAUSE_S = 3600.0
# How much of an error response's body is read for the error message.
_REASON_BYTES = 2000
# The content type isn't enough: Flask and Express label a plain "ok" as HTML.
_WEB_PAGE = re.compile(rb"<(!doctype html|html|head|body|form|meta|script|title)\b", re.IGNORECASE)


@contextmanager
def enforce_request_limits(url: str) -> Iterator[None]:
    """Apply the time and size limits to an SMTP or syslog connection, and convert network errors to DeliveryError.

    `url` is only used in error messages.
    """
    began = clock.monotonic()
    restart_request_limits()
    try:
        yield
    except TooLargeError:
        raise DeliveryError(f"The response is larger than {LIMITS.max_bytes // 1024} kB.") from None
    except OSError as error:
        raise DeliveryError(translate_network_error(error, url, clock.monotonic() - began).detail) from error


def restart_request_limits() -> None:
    CALL.begin(LIMITS.read, LIMITS.total, LIMITS.max_bytes)


def open_socket(host: str, port: int) -> socket.socket:
    """Call this only inside `enforce_request_limits`. Raises OSError, or DeliveryError if no IP address is allowed."""
    addresses = resolve_host(host.strip("[]"), port, min(LIMITS.connect, CALL.get_remaining_seconds()))
    try:
        return connect_socket(ReceiverGuard().select_addresses(host, addresses), LIMITS.connect)
    except TimeoutError as error:
        raise DeliveryError(f"The connection to {host} on port {port} timed out.") from error


def check_connection(url: str, tls: str | ssl.SSLContext = "", *, is_from_settings: bool = False) -> None:
    """Connect to a URL like `post`, without sending a request. Raises DeliveryError."""
    with _open_session(tls, is_from_settings=is_from_settings) as session:
        session.check_connection(url)


def post(
    url: str,
    body: bytes,
    headers: Mapping[str, str],
    tls: str | ssl.SSLContext = "",
    *,
    is_from_settings: bool = False,
    allow_web_page: bool = False,
) -> str:
    """Send a POST request and summarize its 2xx response. Raises DeliveryError for any other, and for a web page.

    `tls` is either CA certificates in PEM format or a TLS context. `is_from_settings` means that the URL comes from the
    environment, so no member chose it.
    """
    # `requests` rejects a value that starts with a space.
    sent = {"Accept-Encoding": "identity"} | {name: value.strip() for name, value in headers.items()}
    with (
        _open_session(tls, is_from_settings=is_from_settings) as session,
        session.post(url, data=body, headers=sent, stream=True) as response,
    ):
        is_html = "html" in response.headers.get("Content-Type", "").lower()
        excerpt = _read_body_excerpt(response.raw) if is_html or response.status_code >= 300 else b""
    return _summarize_or_raise(url, response, excerpt, allow_web_page=allow_web_page)


@contextmanager
def _open_session(tls: str | ssl.SSLContext, *, is_from_settings: bool) -> Iterator[Session]:
    def get_tls_context() -> ssl.SSLContext:
        return create_verifying_tls_context(tls) if isinstance(tls, str) else tls

    try:
        with Session(LIMITS, get_tls_context=get_tls_context, guard=ReceiverGuard(is_from_settings)) as session:
            yield session
    except BrokerError as error:
        raise DeliveryError(error.detail) from error


def _summarize_or_raise(url: str, response: Response, excerpt: bytes, *, allow_web_page: bool) -> str:
    status, is_web_page = response.status_code, _WEB_PAGE.search(excerpt)
    summary = f"{format_host_port(url)} returned {status} {truncate_as_single_line(response.reason, 60)}".strip()
    if url.startswith("http:") and (proxy := get_proxy_for(url)):
        # Without a tunnel, the response may be the proxy's own.
        summary += f" through the proxy {proxy.url}"
    if 200 <= status < 300:
        if not is_web_page:
            return f"{summary}."
        warning = f"{summary} with a web page, which may be a sign-in page. Check the URL and the credentials."
        if allow_web_page:
            return warning
        raise DeliveryError(warning)
    if 300 <= status < 400:
        target = urlsplit(response.headers.get("Location", ""))
        place = f" to {truncate_as_single_line(f'{target.scheme}://{target.netloc}', 100)}" if target.netloc else ""
        raise DeliveryError(f"{summary}: the URL redirects{place}. Enter the final URL instead.")
    text = "" if is_web_page else truncate_as_single_line(excerpt.decode(errors="replace"), 200)
    raise build_response_error(f"{summary}: {text}" if text else f"{summary}.", response)


def build_response_error(detail: str, response: Response) -> DeliveryError:
    """Return the error for a failed response. A timeout or rate limit concerns the receiver, not this one message."""
    refused = 400 <= response.status_code < 500 and response.status_code not in {408, 425, 429}
    again_ms = parse_retry_after(response.headers.get("Retry-After", ""))
    return DeliveryError(detail, is_refused=refused, again_ms=again_ms)


def parse_retry_after(retry_after: str) -> int:
    """Convert a `Retry-After` header (seconds or a date) to a delay in milliseconds, or 0 if it is invalid."""
    try:
        seconds = Retry().parse_retry_after(retry_after)
    except InvalidHeader, ValueError, OverflowError:
        return 0
    return int(min(max(seconds, 1.0), LONGEST_PAUSE_S) * 1000)


def _read_body_excerpt(response: BaseHTTPResponse) -> bytes:
    excerpt = b""
    with suppress(HTTPError, TooLargeError):  # the status is enough
        excerpt = response.read1(_REASON_BYTES)
        # A web page's first chunk can be only whitespace or a comment.
        while response.status < 300 and (more := response.read1(_REASON_BYTES)):
            excerpt += more
    return excerpt
