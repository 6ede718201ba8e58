"""Exceptions for failed broker requests, each with an error code, a message and a suggested fix."""

import html
import re
import shlex
from collections.abc import Iterable
from enum import StrEnum

from brokers.rabbitmq.secrets import hide_secrets

GRANT_LEVEL = "Grant the permission on the broker. The broker's settings page in Warren has the commands."
GRANT_TOPICS = (
    "Topic exchanges also check the routing key. Check the user's topic permissions. With OAuth 2, the scopes need a "
    "third segment, as in rabbitmq.write:*/*/* and rabbitmq.read:*/*/*."
)


class ErrorKind(StrEnum):
    """Error codes for failed broker requests. Codes are stored, so their meanings must never change."""

    BAD_URL = "bad_url"
    BAD_CERTIFICATE_TEXT = "bad_certificate_text"
    DNS = "dns"
    REFUSED = "refused"
    NO_ROUTE = "no_route"
    CONNECT_TIMEOUT = "connect_timeout"
    RESET = "reset"
    TLS = "tls"
    TLS_EXPIRED = "tls_expired"
    TLS_UNTRUSTED = "tls_untrusted"
    TLS_WRONG_HOST = "tls_wrong_host"
    TLS_CLIENT_CERTIFICATE = "tls_client_certificate"
    TLS_NOT_SPOKEN = "tls_not_spoken"
    TLS_EXPECTED = "tls_expected"
    TOO_SLOW = "too_slow"
    TOO_LARGE = "too_large"
    TRUNCATED = "truncated"
    REDIRECTED = "redirected"
    UNAUTHORISED = "unauthorised"
    FORBIDDEN = "forbidden"
    NO_PERMISSION_ROW = "no_permission_row"
    PLUGIN_OFF = "plugin_off"
    NOT_FOUND = "not_found"
    NOT_RABBITMQ = "not_rabbitmq"
    REFUSED_REQUEST = "refused_request"
    PAGE_OUT_OF_RANGE = "page_out_of_range"
    SLASHES_CHANGED = "slashes_changed"
    SERVER_ERROR = "server_error"
    WRONG_NODE = "wrong_node"
    WRONG_CLUSTER = "wrong_cluster"
    # The management URL now points to a different cluster from the one being monitored.
    OTHER_CLUSTER = "other_cluster"
    OAUTH_PROVIDER = "oauth_provider"
    OAUTH_REFUSED = "oauth_refused"


class BrokerError(Exception):
    """A failed request. `detail` is the error message and `remedy` a suggested fix. Neither contains credentials."""

    def __init__(self, kind: ErrorKind, detail: str, remedy: str, *, status: int | None = None) -> None:
        super().__init__(detail)
        self.kind = kind
        self.detail = detail
        self.remedy = remedy
        self.status = status

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.kind.value}: {self.detail})"

    def __reduce__(self) -> tuple[object, ...]:
        return (_unpickle_error, (type(self), self.__dict__.copy()))


class BadEndpointError(BrokerError):
    """The configured URL or certificates are invalid."""


class UnreachableError(BrokerError):
    """The broker did not respond, because of a DNS, routing or TCP failure or a timeout."""


class TLSError(UnreachableError):
    """The TCP connection succeeded, but TLS failed."""


class ResponseError(BrokerError):
    """The broker sent an error or an unexpected response."""


class UnauthorizedError(ResponseError):
    """The user doesn't exist, or the password or token is wrong."""


class ForbiddenError(ResponseError):
    """The user is not allowed to make the request. `missing_tag` is the RabbitMQ user tag required."""

    def __init__(self, detail: str, remedy: str, *, missing_tag: str, status: int | None = None) -> None:
        super().__init__(ErrorKind.FORBIDDEN, detail, remedy, status=status)
        self.missing_tag = missing_tag


class PermissionRefusedError(ForbiddenError):
    """The user lacks a configure, write or read permission. `reason` briefly names the permission and the vhost."""

    def __init__(
        self,
        username: str,
        needs: str,
        resource: str,
        vhost: str,
        where: str,
        *,
        status: int,
        remedy: str = GRANT_LEVEL,
    ) -> None:
        self.reason = (
            f"access to {resource} in vhost {quote_name(vhost)}: {truncate_as_single_line(username, 80)} needs {needs}."
        )
        super().__init__(f"{where} refused {self.reason}", remedy, missing_tag="", status=status)


class NotFoundError(ResponseError):
    """The API is reachable, but the object does not exist."""


class RejectedError(ResponseError):
    """RabbitMQ rejected the request. `reason` holds RabbitMQ's own error message."""

    def __init__(self, where: str, reason: str) -> None:
        super().__init__(
            ErrorKind.REFUSED_REQUEST,
            f"{where} rejected the request: {reason.rstrip('.')}.",
            "Correct the request and try again.",
            status=400,
        )
        self.reason = reason


class NoVhostPermissionsError(ResponseError):
    """The user has no permissions in the vhost, so can't list its objects. HTTP 401 on 3.10 and 4.0, 404 on 4.3."""

    def __init__(self, vhost: str, username: str, where: str, *, status: int | None = None, remedy: str) -> None:
        super().__init__(
            ErrorKind.NO_PERMISSION_ROW,
            f"{username or 'The user'} has no permissions in vhost {quote_name(vhost)} on {where}.",
            remedy,
            status=status,
        )
        self.vhost = vhost


class ServerSideError(ResponseError):
    """The broker responded with a 5xx status."""


_WRAPPED = re.compile(r'<<"(.*?)">>', re.DOTALL)
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]+")


def clean_broker_error_text(reason: object, limit: int = 200) -> str:
    """Return a broker's error message as one readable line of at most `limit` characters.

    This masks secrets, removes Erlang's `<<"…">>` quoting and decodes HTML entities.
    """
    if reason is None:
        return ""
    text = reason if isinstance(reason, str) else str(reason)
    text = html.unescape(text[: limit * 80])
    text = _WRAPPED.sub(lambda match: match[1].replace('\\"', '"').replace("\\\\", "\\"), text)
    if "&lt;" in text or "&gt;" in text or "&amp;" in text or "&quot;" in text:
        text = html.unescape(text)
    return truncate_as_single_line(hide_secrets(text), limit)


def truncate_as_single_line(text: str, limit: int = 200) -> str:
    """Replace newlines and other control characters with spaces, and truncate to `limit` characters."""
    text = _CONTROL.sub(" ", text).strip()
    return text if len(text) <= limit else text[: limit - 1].rstrip() + "…"


def quote_name(name: str, limit: int = 120) -> str:
    """Return an untrusted name, truncated and in quotation marks, for use in an error message."""
    return f"“{truncate_as_single_line(name, limit)}”"


def build_grant_command(vhost: str, username: str, patterns: Iterable[str] = ("", "", "")) -> str:
    """Return the rabbitmqctl command that sets a user's configure, write and read permissions.

    By default, all three patterns are empty, which lets the user see the vhost but not use its queues or exchanges.
    """
    return f"rabbitmqctl set_permissions -p {' '.join(map(_quote_for_shell, (vhost, username or 'USER', *patterns)))}"


def build_set_tags_command(username: str, tags: Iterable[str]) -> str:
    """Return the rabbitmqctl command that replaces a user's tags."""
    return (
        f"rabbitmqctl set_user_tags {_quote_for_shell(username or 'USER')} "
        f"{' '.join(_quote_for_shell(tag) for tag in sorted(tags))}"
    )


def build_tracing_command(vhost: str, *, enable: bool) -> str:
    """Return the rabbitmqctl command that enables or disables a vhost's firehose on one node."""
    return f"rabbitmqctl {'trace_on' if enable else 'trace_off'} -p {_quote_for_shell(vhost)}"


def _quote_for_shell(text: str) -> str:
    # Control characters would break the command across lines on a page. $'…' quoting keeps it exact and on one line.
    if _CONTROL.search(text):
        escaped = "".join(
            char if char.isprintable() and char not in "\\'" else "".join(f"\\x{byte:02x}" for byte in char.encode())
            for char in text
        )
        return f"$'{escaped}'"
    return shlex.quote(text)


def _unpickle_error(cls: type[BrokerError], state: dict[str, object]) -> BrokerError:
    error = cls.__new__(cls)
    Exception.__init__(error, state.get("detail", ""))
    error.__dict__.update(state)
    return error
