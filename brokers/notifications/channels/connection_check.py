"""Checks whether an HTTP receiver is reachable, without sending a request, and names the setting to change."""

from collections.abc import Mapping
from typing import Final

from brokers.core.outbound_proxy.config import PROXY, get_configured_proxy
from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.outgoing import check_connection
from brokers.rabbitmq.errors import ErrorKind
from brokers.rabbitmq.http.network_errors import translate_network_error
from brokers.rabbitmq.http.session import ProxyError

TLS_ADVICE: Final = {
    ErrorKind.TLS_UNTRUSTED: "Paste its CA certificate into “CA certificates”.",
    ErrorKind.TLS_WRONG_HOST: "Use a host name that the certificate covers.",
}
_URL_ADVICE: Final = {
    **TLS_ADVICE,
    ErrorKind.REFUSED: "Check the URL's port, and that the receiver is running.",
    ErrorKind.TLS_NOT_SPOKEN: "Start the URL with http://, or change its port.",
}
_BLOCKED_BY_NETWORK: Final = (ErrorKind.DNS, ErrorKind.NO_ROUTE, ErrorKind.CONNECT_TIMEOUT, ErrorKind.TOO_SLOW)


def check_url(url: str, ca_pem: str) -> None:
    """Connect to a URL's host in the same way as a notification does. Raises DeliveryError."""
    try:
        check_connection(url, ca_pem)
    except DeliveryError as error:
        raise add_advice(error, url, _URL_ADVICE | get_proxy_advice()) from None


def get_proxy_advice() -> dict[ErrorKind, str]:
    """Return the advice for the errors that a missing outbound proxy can cause."""
    advice = f"If this network requires a proxy, set {PROXY}=http://HOST:PORT and restart Warren."
    return {} if get_configured_proxy() else dict.fromkeys(_BLOCKED_BY_NETWORK, advice)


def add_advice(error: DeliveryError, url: str, advice: Mapping[ErrorKind, str]) -> DeliveryError:
    """Append the advice for the network error that caused `error`. A proxy's errors already have their own."""
    cause = error.__cause__
    if cause is None or isinstance(cause, ProxyError):
        return error
    return DeliveryError(f"{error.detail} {advice.get(translate_network_error(cause, url, 0).kind, '')}".strip())
