"""A pooled HTTP client for brokers, with limits on duration, response size and redirects."""

import re
import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cache, lru_cache, partial
from typing import cast
from urllib.parse import urljoin, urlsplit

from brokers.rabbitmq.endpoint import Endpoint, format_host_port
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError
from brokers.rabbitmq.http.deadline_sockets import CALL
from brokers.rabbitmq.http.network_errors import is_connection_reset
from brokers.rabbitmq.http.oauth import OAuthClient, request_token
from brokers.rabbitmq.http.session import Body, Limits, Session
from brokers.rabbitmq.http.tls import create_broker_tls_context
from brokers.rabbitmq.http.token_cache import TokenCache

_REDIRECTS = {301, 302, 303, 307, 308}
# RabbitMQ also returns 401 for a missing permission. These reasons mean that the sign-in itself failed.
_SIGN_IN_FAILED = re.compile(rb"Not_Authorized|Login failed|^$")
_TOKEN_LIMITS = Limits(connect=3.0, read=5.0, total=6.0, max_bytes=1 << 20)


@dataclass(frozen=True, slots=True)
class BrokerResponse:
    """An HTTP response. `seconds` is the time until the last byte, and `wire_bytes` the size before decompression."""

    status: int
    body: bytes = field(repr=False)
    content_type: str
    seconds: float
    wire_bytes: int
    url: str
    location: str = ""

    @property
    def body_size(self) -> int:
        """The size of the decompressed body."""
        return len(self.body)


@dataclass(frozen=True, slots=True)
class RequestStats:
    """One request's path, duration and response size: `bytes` after decompression, and `wire_bytes` before."""

    what: str
    seconds: float
    bytes: int
    wire_bytes: int


class Client:
    """A thread-safe HTTP client for one broker, with connection pooling.

    Pass `signed_in=False` to send requests without credentials, or a function that decides this for each URL.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        limits: Limits | None = None,
        *,
        signed_in: bool | Callable[[str], bool] = True,
        proxied: bool = False,
    ) -> None:
        self.endpoint = endpoint
        self.limits = limits or Limits()
        # Loading the system's CA certificates takes 20 ms of CPU, so it waits for the first TLS connection.
        get_tls_context = cache(partial(create_broker_tls_context, endpoint))
        if endpoint.ca_pem or endpoint.client_cert_pem:
            # An invalid certificate must fail before any request.
            get_tls_context()
        self._session = Session(self.limits, get_tls_context=get_tls_context, use_proxy=proxied)
        self._signed_in = signed_in
        self._tokens = get_token_cache(endpoint.oauth_client) if signed_in and endpoint.oauth_client else None

    def __repr__(self) -> str:
        return f"Client({self.endpoint!r})"

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def sends_credentials_to(self, url: str) -> bool:
        return self._signed_in(url) if callable(self._signed_in) else self._signed_in

    def close(self) -> None:
        self._session.close()

    def get(
        self, url: str, *, accept: str = "application/json", limits: Limits | None = None, packed: bool = True
    ) -> BrokerResponse:
        """Send a GET request and return the response, even if it has an error status.

        Up to three same-origin redirects are followed. If the broker has closed the pooled connection, the request is
        retried once. Raises BrokerError if no complete response arrives.

        Pass `packed=False` to disable gzip, which uses more bandwidth but less CPU time on the broker.
        """
        return self.request("GET", url, accept=accept, limits=limits, packed=packed)

    def request(
        self,
        method: str,
        url: str,
        *,
        body: bytes | None = None,
        accept: str = "application/json",
        limits: Limits | None = None,
        packed: bool = True,
        headers: Mapping[str, str] | None = None,
    ) -> BrokerResponse:
        """`body` is JSON. Only a GET follows redirects, or is retried if the connection was closed."""
        limits = limits or self.limits
        sent = {"Accept": accept, "Accept-Encoding": "gzip" if packed else "identity"}
        if body is not None:
            sent["Content-Type"] = "application/json"
        sent |= headers or {}
        if not self.sends_credentials_to(url):
            return self._send_following_redirects(method, url, body, sent, limits, "")
        sent = _build_basic_auth_header(self.endpoint) | sent
        token = self._tokens.get() if self._tokens else self.endpoint.token
        answer = self._send_following_redirects(method, url, body, sent, limits, token)
        if self._tokens and answer.status == 401 and _SIGN_IN_FAILED.search(answer.body):
            # The provider may have a new signing key. The broker did not run the request, so it is safe to repeat.
            replacement = self._tokens.replace_rejected_token(token)
            if replacement != token:
                return self._send_following_redirects(method, url, body, sent, limits, replacement)
        return answer

    def _send_following_redirects(
        self, method: str, url: str, body: bytes | None, headers: dict[str, str], limits: Limits, token: str
    ) -> BrokerResponse:
        sent = headers | {"Authorization": f"Bearer {token}"} if token else headers
        began = time.perf_counter()
        for _ in range(4):
            answer = _send_with_retry(partial(self._send_once, method, url, body, sent, limits, began), method)
            if answer.status not in _REDIRECTS or not answer.location:
                return answer
            url = _resolve_same_origin_redirect(url, answer.location, answer.status)
            if method != "GET":
                break
        raise ResponseError(
            ErrorKind.REDIRECTED,
            f"{format_host_port(url)} redirects too many times.",
            "Enter the URL at which you open the RabbitMQ management UI.",
        )

    def _send_once(
        self, method: str, url: str, body: bytes | None, headers: dict[str, str], limits: Limits, began: float
    ) -> BrokerResponse:
        # Redirects and the retry share one deadline.
        remaining = replace(limits, total=began + limits.total - time.perf_counter())
        response = self._session.request(method, url, data=body, headers=headers, limits=remaining)
        return BrokerResponse(
            status=response.status_code,
            body=response.content,
            content_type=response.headers.get("Content-Type", ""),
            seconds=time.perf_counter() - began,
            wire_bytes=cast("Body", response.raw).wire_bytes,
            url=url,
            location=response.headers.get("Location", ""),
        )


def _send_with_retry(send: Callable[[], BrokerResponse], method: str) -> BrokerResponse:
    """Send a request, retrying a GET once if the broker had closed the pooled connection. Raises BrokerError."""
    try:
        return send()
    except BrokerError as error:
        if method != "GET" or CALL.connected or not is_connection_reset(error):
            raise
    return send()


def _resolve_same_origin_redirect(url: str, location: str, status: int) -> str:
    old, destination = urlsplit(url), "another URL"
    try:
        target = urljoin(url, location)
        new = urlsplit(target)
        if (old.scheme, old.hostname, old.port) == (new.scheme, new.hostname, new.port):
            return target
        if new.hostname:
            destination = f"{new.scheme}://{format_host_port(target)}"
    except ValueError:
        pass  # an invalid URL is never the same origin
    raise ResponseError(
        ErrorKind.REDIRECTED,
        f"{format_host_port(url)} redirects to {destination} (HTTP {status}). Warren does not send credentials there.",
        f"If {destination} is the broker, enter that URL instead.",
        status=status,
    )


def get_bearer_token(endpoint: Endpoint) -> str:
    """Return the endpoint's current bearer token, or "" if it uses a password. Raises TokenError."""
    client = endpoint.oauth_client
    return get_token_cache(client).get() if client else endpoint.token


@lru_cache(maxsize=256)
def get_token_cache(client: OAuthClient) -> TokenCache:
    """Return the process-wide token cache for these OAuth 2 credentials."""

    def send_token_request(headers: Mapping[str, str], form: bytes) -> tuple[int, bytes]:
        parts = urlsplit(client.url)
        endpoint = Endpoint(f"{parts.scheme}://{parts.netloc}", ca_pem=client.ca_pem)
        with Client(endpoint, _TOKEN_LIMITS, proxied=True) as provider:
            answer = provider.request("POST", client.url, body=form, headers=headers)
        return answer.status, answer.body

    return TokenCache(partial(request_token, client, send_token_request))


def _build_basic_auth_header(endpoint: Endpoint) -> dict[str, str]:
    if endpoint.username or endpoint.password:
        pair = f"{endpoint.username}:{endpoint.password}".encode()
        return {"Authorization": f"Basic {b64encode(pair).decode()}"}
    return {}
