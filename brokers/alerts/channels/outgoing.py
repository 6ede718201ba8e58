"""Connections of notifications: only to addresses that the guard lets pass, for ten seconds and 64 kB at most.

A name is looked up once, and the connection goes to an address that was checked. No proxy of the environment is used
and no redirect followed: both would lead to places that nobody checked.
"""

from __future__ import annotations

import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from http.client import HTTPConnection, HTTPException
from typing import Any
from urllib.parse import urlsplit

from django.conf import settings

from brokers.alerts.address_guard import refusal
from brokers.alerts.channels.base import DeliveryError
from brokers.rabbitmq.deadline_sockets import CALL, DeadlineSocket, DeadlineSSLSocket, connect, resolve
from brokers.rabbitmq.endpoint import address_of
from brokers.rabbitmq.errors import clipped
from brokers.rabbitmq.network_errors import explain
from brokers.rabbitmq.tls import pem_blocks

TOTAL_S = 10.0
CONNECT_S = 5.0
MOST_BYTES = 64 * 1024
# No receiver can have an alert wait for longer.
LONGEST_PAUSE_S = 3600.0
# So much of an answer's body is read to say why the receiver refused.
_REASON_BYTES = 2000


class _Answer(threading.local):
    """What the calling thread may still read."""

    left = MOST_BYTES

    def count(self, got: int) -> int:
        self.left -= got
        if self.left < 0:
            raise DeliveryError(f"The response is larger than {MOST_BYTES // 1024} kB.")
        return got


_ANSWER = _Answer()


class _Socket(DeadlineSocket):
    def recv_into(self, *args: Any, **kwargs: Any) -> int:
        return _ANSWER.count(super().recv_into(*args, **kwargs))


class _TLSSocket(DeadlineSSLSocket):
    def recv_into(self, *args: Any, **kwargs: Any) -> int:
        return _ANSWER.count(super().recv_into(*args, **kwargs))


@contextmanager
def call(url: str) -> Iterator[None]:
    """Bound what the body does with connections of this module, and say what its failures mean.

    `url` is for sentences alone. Raises DeliveryError.
    """
    began = time.monotonic()
    CALL.begin(TOTAL_S, TOTAL_S)
    _ANSWER.left = MOST_BYTES
    try:
        yield
    except (OSError, HTTPException) as error:
        raise DeliveryError(explain(error, url, time.monotonic() - began).sentence) from error


def open_socket(host: str, port: int) -> socket.socket:
    """Return a connection to a host, within `call`. Raises OSError, and DeliveryError where it may not go there."""
    addresses = resolve(host.strip("[]"), port, min(CONNECT_S, CALL.remaining()))
    refusals = [refusal(str(address[0]), settings.WARREN_NOTIFY_NETWORKS) for _, address in addresses]
    allowed = [address for address, why in zip(addresses, refusals, strict=True) if not why]
    if not allowed:
        raise DeliveryError(
            f"Nothing was sent to {host}: {next(iter(refusals), 'the hostname does not resolve.')}", refused=True
        )
    try:
        return connect(allowed, CONNECT_S, _Socket)
    except TimeoutError:
        raise DeliveryError(f"The connection to {host} on port {port} timed out.") from None


def context(ca_pem: str = "") -> ssl.SSLContext:
    """Return the TLS context for receivers: certificates are always checked. Raises ssl.SSLError for a bad `ca_pem`."""
    tls = ssl.create_default_context(cadata=pem_blocks(ca_pem) or None)
    tls.sslsocket_class = _TLSSocket
    return tls


@dataclass(frozen=True, slots=True)
class Answer:
    """What an HTTP receiver said; `text` is the beginning of the body, on one line."""

    status: int
    reason: str
    text: str = ""
    location: str = ""
    retry_after: str = ""


def post(url: str, body: bytes, headers: Mapping[str, str], ca_pem: str = "") -> Answer:
    """POST to a URL; any status is an answer. Raises DeliveryError."""
    parts = urlsplit(url)
    with call(url):
        connection = _Connection(parts.hostname or "", parts.port, context(ca_pem) if parts.scheme == "https" else None)
        try:
            path = f"{parts.path or '/'}{f'?{parts.query}' if parts.query else ''}"
            connection.request("POST", path, body, {"User-Agent": "Warren", **headers, "Connection": "close"})
            response = connection.getresponse()
            text = b"" if response.status < 300 else _beginning(response)
            excerpt = clipped(text.decode(errors="replace"), 200)
            location, retry_after = response.getheader("Location", ""), response.getheader("Retry-After", "")
            return Answer(response.status, clipped(response.reason, 60), excerpt, location, retry_after)
        finally:
            connection.close()


def check(url: str, answer: Answer) -> str:
    """Return what a receiver that took a message said. Raises DeliveryError where it did not take it."""
    summary = f"{address_of(url)} returned {f'{answer.status} {answer.reason}'.strip()}"
    if answer.status < 300:
        return f"{summary}."
    if answer.status < 400:
        target = urlsplit(answer.location)
        place = f" to {clipped(f'{target.scheme}://{target.netloc}', 100)}" if target.netloc else ""
        raise DeliveryError(f"{summary}: the URL redirects{place}. Enter the final URL instead.", refused=True)
    sentence = f"{summary}{f': {answer.text}' if answer.text else '.'}"
    raise DeliveryError(sentence, refused=is_refusal(answer.status), again_ms=pause_ms(answer.retry_after))


def is_refusal(status: int) -> bool:
    """Tell whether a receiver will answer the same next time, as all 4xx do but those that ask for another try."""
    return 300 <= status < 500 and status not in {408, 425, 429}


def pause_ms(retry_after: str) -> int:
    """Return for how long a receiver wants to be left alone, by its header `Retry-After`: seconds or a date."""
    if retry_after.strip().isdecimal():
        seconds = float(retry_after)
    else:
        try:
            seconds = parsedate_to_datetime(retry_after).timestamp() - time.time()
        except (ValueError, TypeError):
            return 0
    return int(min(max(seconds, 1.0), LONGEST_PAUSE_S) * 1000)


def _beginning(response: Any) -> bytes:
    try:
        excerpt: bytes = response.read1(_REASON_BYTES)
    except (OSError, HTTPException, DeliveryError):
        return b""  # the status alone says enough
    return excerpt


class _Connection(HTTPConnection):
    """http.client's connection over a guarded socket."""

    def __init__(self, host: str, port: int | None, secured: ssl.SSLContext | None) -> None:
        self.default_port = 443 if secured else 80
        super().__init__(host, port or self.default_port)
        self._secured = secured

    def connect(self) -> None:
        """Connect, with TLS where the URL says so."""
        self.sock = open_socket(self.host, self.port)
        if self._secured:
            self.sock = self._secured.wrap_socket(self.sock, server_hostname=self.host)
