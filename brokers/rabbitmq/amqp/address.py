"""Where a broker speaks AMQP, and who signs in there."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import urlsplit

from brokers.rabbitmq import tls
from brokers.rabbitmq.deadline_sockets import CALL, connect, resolve
from brokers.rabbitmq.endpoint import AMQP_PORTS, Endpoint, bracketed
from brokers.rabbitmq.errors import AnswerError, ErrorKind, UnauthorisedError, UnreachableError
from brokers.rabbitmq.node_addresses import is_loopback, own_hosts
from brokers.rabbitmq.structs import Listener, Overview

# The broker's names for its listeners.
_SCHEMES = {"amqp": "amqp", "amqp/ssl": "amqps"}
# Seconds to find out which of several listeners accepts connections.
_ACCEPTING_S = 2.0


@dataclass(frozen=True, slots=True, repr=False)
class Address:
    """One AMQP listener, the user that signs in there, and the vhost to open. `repr` holds no password."""

    host: str
    port: int
    # None: the listener speaks no TLS.
    tls: ssl.SSLContext | None
    username: str
    password: str
    vhost: str
    # The management API that must confirm each connection to this listener.
    endpoint: Endpoint

    @property
    def where(self) -> str:
        """`host:port`, as sentences name the broker."""
        return f"{bracketed(self.host)}:{self.port}"

    @property
    def url(self) -> str:
        """The listener's URL, without user and vhost."""
        return f"{'amqps' if self.tls else 'amqp'}://{self.where}"

    def __repr__(self) -> str:
        return f"Address({self.url}, username={self.username!r}, vhost={self.vhost!r})"


def locate(endpoint: Endpoint, overview: Callable[[], Overview], vhost: str, node: str | None = None) -> Address:
    """Return where to go by AMQP as the acting user, else as the watching one. Raises BrokerError.

    The addresses that a person entered go before the listeners that the broker tells. Of several the first that accepts
    connections is taken; those of `node` go first where they are known. A password that goes to the management API by
    TLS goes nowhere without, unless a person entered that address.
    """
    user = endpoint.as_acting()
    if not user.username and not user.token:
        raise UnauthorisedError(
            ErrorKind.UNAUTHORISED,
            f"{endpoint.address} has no management user, so Warren can't connect over AMQP.",
            "Enter a management user on the broker's settings page.",
        )
    urls = list(endpoint.amqp_urls) or _listener_urls(endpoint, overview(), node)
    url = urls[0] if len(urls) == 1 else next((candidate for candidate in urls if _accepts(candidate)), urls[0])
    return address_at(endpoint, url, vhost)


def address_at(endpoint: Endpoint, url: str, vhost: str) -> Address:
    """Return the address of one listener, with the user and the certificates of an endpoint."""
    user = endpoint.as_acting()
    host, port = host_and_port(url)
    return Address(
        host=host,
        port=port,
        tls=_context(endpoint) if url.startswith("amqps:") else None,
        username=user.username,
        # RabbitMQ takes an OAuth 2 token in the place of the password.
        password=user.token or user.password,
        vhost=vhost,
        endpoint=endpoint,
    )


def listening(overview: Overview, endpoint: Endpoint, node: str | None = None) -> list[str]:
    """Return the URLs at which a broker may be reached by AMQP, the likeliest first; empty where it tells none.

    They come from its listeners. Plain AMQP goes first, TLS where the management address is https. The host of the
    management address stands for a node that listens on every interface. With `node` its listeners come first.
    """
    listeners = [listener for listener in overview.listeners or () if listener.protocol in _SCHEMES and listener.port]
    preferred = "amqps" if endpoint.scheme == "https" else "amqp"
    if any(_SCHEMES[listener.protocol] == preferred for listener in listeners):
        listeners = [listener for listener in listeners if _SCHEMES[listener.protocol] == preferred]
    answering = overview.node if len({listener.node for listener in listeners}) > 1 else None
    listeners.sort(key=lambda listener: (listener.node != node if node else False, listener.node != answering))
    return list(
        dict.fromkeys(
            f"{_SCHEMES[listener.protocol]}://{bracketed(host)}:{listener.port}"
            for listener in listeners
            for host in _hosts(listener, endpoint.host, answers=answering in {None, listener.node})
        )
    )


def host_and_port(url: str) -> tuple[str, int]:
    """Return host (without brackets) and port of an AMQP URL."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or AMQP_PORTS[parts.scheme]


def _listener_urls(endpoint: Endpoint, overview: Overview, node: str | None) -> list[str]:
    urls = listening(overview, endpoint, node)
    if not urls and overview.listeners is not None and not overview.disable_stats:
        raise UnreachableError(
            ErrorKind.REFUSED,
            f"{endpoint.address} is not listening for AMQP connections.",
            "The node may still be starting. Try again in a moment.",
        )
    if not urls:
        raise AnswerError(
            ErrorKind.NOT_FOUND,
            f"{endpoint.address} does not report its AMQP port.",
            "Enter the AMQP URL in the broker settings, such as amqp://rabbit.example.org:5672.",
        )
    if endpoint.scheme == "https" and urls[0].startswith("amqp:") and not is_loopback(endpoint.host):
        raise AnswerError(
            ErrorKind.TLS_NOT_SPOKEN,
            f"{endpoint.address} has no TLS listener for AMQP, so the password would be sent unencrypted.",
            f"Add a TLS listener on the broker, or enter {urls[0]} in the broker settings to connect without TLS.",
        )
    return urls


def _accepts(url: str) -> bool:
    CALL.begin(_ACCEPTING_S, 2 * _ACCEPTING_S)
    try:
        connect(resolve(*host_and_port(url), _ACCEPTING_S), _ACCEPTING_S).close()
    except OSError:
        return False
    return True


def _context(endpoint: Endpoint) -> ssl.SSLContext:
    context = tls.context(endpoint)
    # Those of HTTP calls end with the call; an AMQP connection stays and has timeouts of its own.
    context.sslsocket_class = ssl.SSLSocket
    return context


def _hosts(listener: Listener, entered: str, *, answers: bool) -> list[str]:
    """Return hosts at which a listener may be: the management address's, the one it is bound to, the node name's.

    `answers`: this node is the one behind the management address, as far as is known.
    """
    own = own_hosts(listener, entered)[::-1]
    return list(dict.fromkeys([entered, *own] if answers or is_loopback(entered) else [*own, entered]))
