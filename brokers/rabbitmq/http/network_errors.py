"""Converts exceptions from requests, urllib3, ssl and the operating system to BrokerErrors."""

import errno
import socket
import ssl
from collections.abc import Iterator
from http.client import BadStatusLine, HTTPException
from http.client import IncompleteRead as HalfRead
from urllib.parse import urlsplit

from urllib3.exceptions import ConnectTimeoutError, IncompleteRead, InvalidChunkLength, NewConnectionError

from brokers.rabbitmq.endpoint import format_host_port
from brokers.rabbitmq.errors import BrokerError, ErrorKind, ResponseError, UnreachableError
from brokers.rabbitmq.http.tls import translate_ssl_error
from brokers.rabbitmq.http.wrong_port import diagnose_wrong_protocol

_NO_ROUTE = {errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ENETDOWN, errno.EADDRNOTAVAIL, errno.EHOSTDOWN}
_HALF = (IncompleteRead, HalfRead, InvalidChunkLength)
_RESET = (ConnectionResetError, BrokenPipeError, ConnectionAbortedError)


def translate_network_error(error: BaseException, url: str, seconds: float) -> BrokerError:
    """Convert a network exception to a BrokerError. `seconds` is how long the request ran before it failed."""
    address = format_host_port(url)
    causes = list(_iter_causes(error))
    own = next((cause for cause in causes if isinstance(cause, BrokerError)), None)
    if own is not None:
        return own
    secure = next((cause for cause in causes if isinstance(cause, ssl.SSLError) and not _is_timeout(cause)), None)
    if secure is not None and not isinstance(secure, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return translate_ssl_error(secure, address)
    unreachable = _translate_connect_error(causes, address, urlsplit(url).hostname or "")
    return unreachable or _translate_response_error(causes, address, url, seconds)


def is_connection_reset(error: BaseException) -> bool:
    """Return whether the server closed the connection before sending any response."""
    causes = list(_iter_causes(error))
    if any(isinstance(cause, (*_HALF, TimeoutError)) for cause in causes):
        return False
    return any(isinstance(cause, (*_RESET, ssl.SSLEOFError)) for cause in causes)


def is_certificate_error(error: BaseException) -> bool:
    return any(isinstance(cause, ssl.SSLCertVerificationError) for cause in _iter_causes(error))


def _translate_connect_error(causes: list[BaseException], address: str, host: str) -> UnreachableError | None:
    for cause in causes:
        if isinstance(cause, socket.gaierror) and cause.errno == socket.EAI_AGAIN:
            return UnreachableError(
                ErrorKind.DNS,
                f"The DNS lookup for {host} failed: no response from a DNS server.",
                f"Check this machine's DNS: getent hosts {host}",
            )
    for cause in causes:
        if isinstance(cause, socket.gaierror):
            return UnreachableError(
                ErrorKind.DNS,
                f"The host name {host} can't be resolved.",
                f"Check the spelling and this machine's DNS: getent hosts {host}",
            )
        # urllib3's NewConnectionError is always a ConnectTimeoutError too, whatever its cause.
        if isinstance(cause, ConnectTimeoutError) and not isinstance(cause, NewConnectionError):
            return UnreachableError(
                ErrorKind.CONNECT_TIMEOUT,
                f"The connection to {address} timed out.",
                "Check that the host is up and that no firewall is dropping packets.",
            )
        if isinstance(cause, ConnectionRefusedError):
            return UnreachableError(
                ErrorKind.REFUSED,
                f"{address} refused the connection.",
                "Check the port, and that the broker is running with the management plugin enabled.",
            )
        if isinstance(cause, OSError) and cause.errno in _NO_ROUTE:
            return UnreachableError(
                ErrorKind.NO_ROUTE,
                f"There is no route to {address} ({errno.errorcode[cause.errno or 0]}).",
                "Check routes, VPN and firewalls between the two machines.",
            )
    return None


def _translate_response_error(causes: list[BaseException], address: str, url: str, seconds: float) -> BrokerError:
    if any(_is_timeout(cause) for cause in causes):
        return UnreachableError(
            ErrorKind.TOO_SLOW,
            f"{address} accepted the connection but did not finish responding within {seconds:.1f} s.",
            "Check the node's load and memory.",
        )
    if any(isinstance(cause, _HALF) for cause in causes):
        return ResponseError(
            ErrorKind.TRUNCATED,
            f"The response from {address} was cut off.",
            "Check whether a proxy is truncating responses or the node is restarting.",
        )
    if any(isinstance(cause, (*_RESET, ssl.SSLEOFError, ssl.SSLZeroReturnError)) for cause in causes):
        return UnreachableError(
            ErrorKind.RESET,
            f"{address} closed the connection without responding.",
            "Check that this is the management port (15672 by default; 5672 is AMQP), and whether it requires "
            f"{'https://' if url.startswith('http://') else 'a client certificate'}.",
        )
    for line in (cause.args[0] for cause in causes if isinstance(cause, BadStatusLine) and cause.args):
        wrong_port = diagnose_wrong_protocol(str(line).encode("latin-1", "replace"), address)
        if wrong_port is not None:
            return wrong_port
    if any(isinstance(cause, HTTPException) for cause in causes):
        return ResponseError(
            ErrorKind.NOT_RABBITMQ,
            f"The response from {address} is not HTTP.",
            "Enter the management port (15672 by default), not the AMQP port (5672).",
        )
    return UnreachableError(
        ErrorKind.RESET,
        f"The request to {address} failed: {type(causes[0]).__name__}.",
        "Try again. If the error persists, check the broker's log.",
    )


def _is_timeout(error: BaseException) -> bool:
    if isinstance(error, TimeoutError):
        return True
    return isinstance(error, ssl.SSLError) and "timed out" in str(error)


def _iter_causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and all of its causes, including exceptions that urllib3 wraps in `args`."""
    todo: list[BaseException] = [error]
    visited: set[int] = set()
    while todo:
        cause = todo.pop(0)
        if id(cause) in visited:
            continue
        visited.add(id(cause))
        yield cause
        inside = [cause.__cause__, cause.__context__, getattr(cause, "reason", None), *cause.args]
        todo.extend(inner for inner in inside if isinstance(inner, BaseException))
