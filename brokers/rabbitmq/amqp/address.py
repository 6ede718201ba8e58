"""Finds a broker's AMQP listener and the credentials to use with it."""

import ssl
from collections.abc import Callable
from dataclasses import dataclass
from urllib.parse import urlsplit

from brokers.rabbitmq.endpoint import AMQP_PORTS, Endpoint, bracket_ipv6
from brokers.rabbitmq.errors import ErrorKind, ResponseError, UnauthorizedError, UnreachableError
from brokers.rabbitmq.hosting import detect_hosting_provider
from brokers.rabbitmq.http import tls
from brokers.rabbitmq.http.deadline_sockets import CALL, connect_socket, resolve_host
from brokers.rabbitmq.management.structs import Listener, Overview
from brokers.rabbitmq.node_addresses import get_listener_hosts, is_loopback

# Maps the broker's listener protocol names to URL schemes.
_SCHEMES = {"amqp": "amqp", "amqp/ssl": "amqps"}
# The timeout for testing whether a listener accepts connections.
_ACCEPTING_S = 2.0


@dataclass(frozen=True, slots=True, repr=False)
class Address:
    """An AMQP listener, with the credentials and vhost to use. `repr` omits the password."""

    host: str
    port: int
    # None if the listener doesn't use TLS.
    tls: ssl.SSLContext | None
    username: str
    password: str
    vhost: str
    # The management API that must confirm each connection to this listener.
    endpoint: Endpoint

    @property
    def host_and_port(self) -> str:
        """The `host:port` string that identifies the broker in error messages."""
        return f"{bracket_ipv6(self.host)}:{self.port}"

    @property
    def url(self) -> str:
        """The listener's URL, without the user and vhost."""
        return f"{'amqps' if self.tls else 'amqp'}://{self.host_and_port}"

    def __repr__(self) -> str:
        return f"Address({self.url}, username={self.username!r}, vhost={self.vhost!r})"


def find_amqp_address(
    endpoint: Endpoint, overview: Callable[[], Overview], vhost: str, node: str | None = None
) -> Address:
    """Return the address of the first AMQP listener that accepts connections. Raises BrokerError.

    The candidates are the AMQP URLs configured in Warren or else the broker's reported listeners, starting with those
    on `node`. If the management API uses TLS, reported listeners that are remote and unencrypted are skipped. The
    credentials are the management user's, if one is configured.
    """
    user = endpoint.with_management_user()
    if not user.username and not user.uses_token and not endpoint.amqp_external:
        raise UnauthorizedError(
            ErrorKind.UNAUTHORISED,
            f"{endpoint.address} has no management user, so Warren can't connect over AMQP.",
            "Enter a management user on the broker's settings page.",
        )
    urls = list(endpoint.amqp_urls) or _get_usable_listener_urls(endpoint, overview(), node)
    url = urls[0]
    if len(urls) > 1:
        url = next(filter(_is_accepting_connections, urls), url)
    return build_address_from_url(endpoint, url, vhost)


def build_address_from_url(endpoint: Endpoint, url: str, vhost: str) -> Address:
    """Return an Address for an AMQP URL, using the endpoint's credentials and certificates."""
    user = endpoint.with_management_user()
    host, port = parse_host_and_port(url)
    if endpoint.amqp_external and not url.startswith("amqps:"):
        raise ResponseError(
            ErrorKind.TLS_NOT_SPOKEN,
            f"Signing in with the client certificate requires TLS, but {url} has no TLS.",
            "Enter an amqps:// URL in the broker settings. The default port is 5671.",
        )
    return Address(
        host=host,
        port=port,
        tls=_build_tls_context(endpoint) if url.startswith("amqps:") else None,
        # With a certificate or a token, only the broker knows the username.
        username="" if endpoint.amqp_external else user.username,
        password="" if endpoint.amqp_external else user.password,
        vhost=vhost,
        endpoint=endpoint,
    )


def list_listener_urls(overview: Overview, endpoint: Endpoint, node: str | None = None) -> list[str]:
    """Return the URLs at which a broker's AMQP listeners may be reachable, most likely first.

    Listeners on `node` come first. TLS listeners are preferred if the management API uses HTTPS or Warren authenticates
    with a certificate. Otherwise, plain listeners are preferred. For a listener that is bound to all interfaces, the
    management API's host name is used.
    """
    listeners = [listener for listener in overview.listeners or () if listener.protocol in _SCHEMES and listener.port]
    preferred = "amqps" if endpoint.scheme == "https" or endpoint.amqp_external else "amqp"
    if any(_SCHEMES[listener.protocol] == preferred for listener in listeners):
        listeners = [listener for listener in listeners if _SCHEMES[listener.protocol] == preferred]
    answering = overview.node if len({listener.node for listener in listeners}) > 1 else None
    listeners.sort(key=lambda listener: (listener.node != node if node else False, listener.node != answering))
    return list(
        dict.fromkeys(
            f"{_SCHEMES[listener.protocol]}://{bracket_ipv6(host)}:{listener.port}"
            for listener in listeners
            for host in _list_candidate_hosts(listener, endpoint.host, answers=answering in {None, listener.node})
        )
    )


def parse_host_and_port(url: str) -> tuple[str, int]:
    """Return the host (without IPv6 brackets) and port of an AMQP URL."""
    parts = urlsplit(url)
    return parts.hostname or "", parts.port or AMQP_PORTS[parts.scheme]


def _get_usable_listener_urls(endpoint: Endpoint, overview: Overview, node: str | None) -> list[str]:
    if detect_hosting_provider(endpoint.host) and endpoint.scheme == "https":
        # These providers serve AMQP with TLS at the management host. Their nodes have private names.
        return [f"amqps://{endpoint.host}:{AMQP_PORTS['amqps']}"]
    urls = list_listener_urls(overview, endpoint, node)
    if not urls and overview.listeners is not None and not overview.disable_stats:
        raise UnreachableError(
            ErrorKind.REFUSED,
            f"{endpoint.address} is not listening for AMQP connections.",
            "The node may still be starting. Try again in a moment.",
        )
    if not urls:
        scheme = "amqps" if endpoint.scheme == "https" else "amqp"
        raise ResponseError(
            ErrorKind.NOT_FOUND,
            f"{endpoint.address} does not report its AMQP port.",
            "Enter the AMQP URL in the broker settings, such as "
            f"{scheme}://{bracket_ipv6(endpoint.host)}:{AMQP_PORTS[scheme]}.",
        )
    if endpoint.scheme == "https" and urls[0].startswith("amqp:") and not is_loopback(endpoint.host):
        raise ResponseError(
            ErrorKind.TLS_NOT_SPOKEN,
            f"{endpoint.address} has no TLS listener for AMQP, so the password would be sent unencrypted.",
            f"Add a TLS listener on the broker, or enter {urls[0]} in the broker settings to connect without TLS.",
        )
    return urls


def _is_accepting_connections(url: str) -> bool:
    CALL.begin(_ACCEPTING_S, 2 * _ACCEPTING_S)
    try:
        connect_socket(resolve_host(*parse_host_and_port(url), _ACCEPTING_S), _ACCEPTING_S).close()
    except OSError:
        return False
    return True


def _build_tls_context(endpoint: Endpoint) -> ssl.SSLContext:
    context = tls.create_broker_tls_context(endpoint)
    # The deadline sockets used for HTTP expire with the request. An AMQP connection stays open and has its own
    # timeouts.
    context.sslsocket_class = ssl.SSLSocket
    return context


def _list_candidate_hosts(listener: Listener, entered: str, *, answers: bool) -> list[str]:
    """Return the hosts at which a listener may be reachable, most likely first.

    `entered` is the host in the management URL. `answers` says whether the listener seems to run on the same node as
    the management API.
    """
    own = get_listener_hosts(listener, entered)[::-1]
    return list(dict.fromkeys([entered, *own] if answers or is_loopback(entered) else [*own, entered]))
