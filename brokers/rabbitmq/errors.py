"""Broker errors. Each has a stable kind, a message and a remedy."""

from __future__ import annotations

import html
import re
import shlex
from collections.abc import Iterable
from enum import StrEnum

from brokers.rabbitmq.secrets import hide_secrets

GRANT_LEVEL = "Grant the permission on the broker. The broker's settings page in Warren has the commands."


class ErrorKind(StrEnum):
    """Short, stable names of failures; stored and counted, so they never change their meaning."""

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
    # The management address leads to another cluster than the one that is watched.
    OTHER_CLUSTER = "other_cluster"


class BrokerError(Exception):
    """A request failed. `sentence` is the error message and `remedy` the fix. Neither contains credentials."""

    def __init__(self, kind: ErrorKind, sentence: str, remedy: str, *, status: int | None = None) -> None:
        super().__init__(sentence)
        self.kind = kind
        self.sentence = sentence
        self.remedy = remedy
        self.status = status

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.kind.value}: {self.sentence})"

    def __reduce__(self) -> tuple[object, ...]:
        return (_rebuild, (type(self), self.__dict__.copy()))


class BadEndpointError(BrokerError):
    """The configured URL or certificates are invalid."""


class UnreachableError(BrokerError):
    """No response, because of DNS, routing, TCP or a timeout."""


class TLSError(UnreachableError):
    """The TCP connection succeeded, but TLS failed."""


class AnswerError(BrokerError):
    """The broker sent an error or an unexpected response."""


class UnauthorisedError(AnswerError):
    """The broker knows no such user, or the password or token is wrong."""


class ForbiddenError(AnswerError):
    """The user is not allowed to make the request. `missing_tag` is the tag that would allow it."""

    def __init__(self, sentence: str, remedy: str, *, missing_tag: str, status: int | None = None) -> None:
        super().__init__(ErrorKind.FORBIDDEN, sentence, remedy, status=status)
        self.missing_tag = missing_tag


class PermissionRefusedError(ForbiddenError):
    """The user lacks a configure, write or read permission. `reason` names it and the vhost, but no host."""

    def __init__(self, username: str, needs: str, resource: str, vhost: str, where: str, *, status: int) -> None:
        self.reason = f"access to {resource} in vhost {quoted(vhost)}: {clipped(username, 80)} needs {needs}."
        super().__init__(f"{where} refused {self.reason}", GRANT_LEVEL, missing_tag="", status=status)


class NotFoundError(AnswerError):
    """The API is reachable, but the object does not exist."""


class RejectedError(AnswerError):
    """RabbitMQ rejected the request. `reason` is its own message, without the host."""

    def __init__(self, where: str, reason: str) -> None:
        super().__init__(
            ErrorKind.REFUSED_REQUEST,
            f"{where} rejected the request: {reason.rstrip('.')}.",
            "Correct the request and try again.",
            status=400,
        )
        self.reason = reason


class NoPermissionRowError(AnswerError):
    """The user has no permission row in the vhost, so it can't list the vhost's objects.

    RabbitMQ 3.10 and 4.0 answer 401, 4.3 answers 404 [measured].
    """

    def __init__(self, vhost: str, username: str, where: str, *, status: int | None = None, remedy: str = "") -> None:
        super().__init__(
            ErrorKind.NO_PERMISSION_ROW,
            f"{username or 'The user'} has no permissions in vhost {quoted(vhost)} on {where}.",
            remedy or f"Run {grant_command(vhost, username)}",
            status=status,
        )
        self.vhost = vhost


class ServerSideError(AnswerError):
    """The broker answered 5xx."""


_WRAPPED = re.compile(r'<<"(.*?)">>', re.DOTALL)
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]+")


def unwrapped(reason: object, limit: int = 200) -> str:
    """Return a broker's error as readable text, on one line and at most `limit` characters long.

    Undoes Erlang's `<<"…">>` and the HTML escaping that 4.0 puts inside it [measured].
    """
    if reason is None:
        return ""
    text = reason if isinstance(reason, str) else str(reason)
    text = html.unescape(text[: limit * 80])
    text = _WRAPPED.sub(lambda match: match[1].replace('\\"', '"').replace("\\\\", "\\"), text)
    if "&lt;" in text or "&gt;" in text or "&amp;" in text or "&quot;" in text:
        text = html.unescape(text)
    return clipped(hide_secrets(text), limit)


def clipped(text: str, limit: int = 200) -> str:
    """Return untrusted text on one line, without control characters, at most `limit` characters long."""
    text = _CONTROL.sub(" ", text).strip()
    return text if len(text) <= limit else text[: limit - 1].rstrip() + "…"


def quoted(name: str, limit: int = 120) -> str:
    """Return an untrusted name in quotation marks, for a sentence."""
    return f"“{clipped(name, limit)}”"


def grant_command(vhost: str, username: str, patterns: Iterable[str] = ("", "", "")) -> str:
    """Return the command that sets configure, write and read. By default it only makes the vhost visible."""
    return f"rabbitmqctl set_permissions -p {' '.join(map(_shell, (vhost, username or 'USER', *patterns)))}"


def set_tags_command(username: str, tags: Iterable[str]) -> str:
    """Return the command that gives a user exactly these tags."""
    return f"rabbitmqctl set_user_tags {_shell(username or 'USER')} {' '.join(_shell(tag) for tag in sorted(tags))}"


def _shell(text: str) -> str:
    # Line ends and the like would break the command out of its line on a page; $'…' keeps it one line and exact.
    if _CONTROL.search(text):
        escaped = "".join(
            char if char.isprintable() and char not in "\\'" else "".join(f"\\x{byte:02x}" for byte in char.encode())
            for char in text
        )
        return f"$'{escaped}'"
    return shlex.quote(text)


def _rebuild(cls: type[BrokerError], state: dict[str, object]) -> BrokerError:
    error = cls.__new__(cls)
    Exception.__init__(error, state.get("sentence", ""))
    error.__dict__.update(state)
    return error
