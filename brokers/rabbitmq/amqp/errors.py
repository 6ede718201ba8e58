"""What a broker says when it closes a channel or a connection, as errors with a sentence and a remedy."""

from __future__ import annotations

import re

from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    AnswerError,
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NoPermissionRowError,
    NotFoundError,
    PermissionRefusedError,
    UnauthorisedError,
    UnreachableError,
    quoted,
    unwrapped,
)

# 3.10 doesn't name the permission. AMQP cuts the text at 255 bytes.
_REFUSED = re.compile(
    r"(?:(?P<permission>configure|write|read) )?access to (?P<kind>queue|exchange|topic) '(?P<name>.*?)' "
    r"(?:in exchange '.*?' )?in vhost '(?P<vhost>.*)' refused for user '(?P<user>.*)'",
    re.DOTALL,
)
# The permission that a method needs on a queue and on an exchange, by class and method ID.
_NEEDED: dict[tuple[int, ...], dict[str, str]] = {
    (40, 10): {"exchange": "configure"},  # exchange.declare
    (40, 20): {"exchange": "configure"},  # exchange.delete
    (50, 10): {"queue": "configure", "exchange": "write"},  # queue.declare, with a dead-letter exchange
    (50, 20): {"queue": "write", "exchange": "read"},  # queue.bind
    (50, 30): {"queue": "read"},  # queue.purge
    (50, 40): {"queue": "configure"},  # queue.delete
    (60, 20): {"queue": "read"},  # basic.consume
    (60, 40): {"exchange": "write", "topic": "write"},  # basic.publish
    (60, 70): {"queue": "read"},  # basic.get
}
_DENIED = "denied the operation: "
_ENTER_URL = "Enter the AMQP URL in the broker settings, such as amqp://rabbit.example.org:5673."


class ClosedError(UnreachableError):
    """The connection ended: what was not confirmed or acknowledged by then is open."""


class ChannelClosedError(AnswerError):
    """The broker closed a channel for what was asked on it; `status` is AMQP's reply code."""


class TooLargeError(AnswerError):
    """A message's headers and properties don't fit into a frame. It was not sent."""


class UnverifiedBrokerError(AnswerError):
    """The connection may lead to another broker than the management API. No message was touched."""


def closed(code: int, text: str, where: str, *, connection: bool, method: tuple[int, ...] = ()) -> BrokerError:
    """Return the error for a channel.close or connection.close. `method` has the class and method ID that failed."""
    reason = unwrapped(text, 300)
    if code == 403:
        return permission_refused(text, where, method) or ForbiddenError(
            f"{where} {_DENIED}{reason}",
            "Check the management user's permissions in this vhost, and the broker's log.",
            missing_tag="",
            status=code,
        )
    if code == 404:
        return NotFoundError(
            ErrorKind.NOT_FOUND, f"{where}: {reason}", "Check that the queue or exchange still exists.", status=code
        )
    if code == 320 or (connection and code in {541, 504}):
        return ClosedError(ErrorKind.RESET, f"{where} closed the connection: {reason}", "Try again.", status=code)
    remedy = "Check the broker's log for details."
    if code == 405:
        remedy = "Another connection has exclusive use of the queue. Close that connection first."
    return ChannelClosedError(ErrorKind.REFUSED_REQUEST, f"{where}: {reason}", remedy, status=code)


def permission_refused(text: str, where: str, method: tuple[int, ...] = ()) -> PermissionRefusedError | None:
    """Return the error for RabbitMQ's "access to … refused", or None for any other text."""
    match = _REFUSED.search(text)
    if match is None:
        return None
    permission = match["permission"] or _NEEDED.get(method, {}).get(match["kind"], "required")
    needs, resource = f"the {permission} permission", f"{match['kind']} {quoted(match['name'])}"
    return PermissionRefusedError(match["user"], needs, resource, match["vhost"], where, status=403)


def unverified(where: str, management: str, username: str, vhost: str, *, needs_marker: bool) -> UnverifiedBrokerError:
    """Return the error for a connection that the management API doesn't show."""
    grant = (
        f" If the URL is correct and NAT or a proxy is in between, grant {username} the configure permission "
        f"^warren\\. in vhost {quoted(vhost)}."
    )
    return UnverifiedBrokerError(
        ErrorKind.WRONG_CLUSTER,
        f"AMQP at {where} may be a different broker: the management API at {management} doesn't show Warren's "
        "connection.",
        _ENTER_URL + (grant if needs_marker else ""),
    )


def wrong_broker(where: str, management: str, vhost: str) -> UnverifiedBrokerError:
    """Return the error for a listener that lacks a vhost of the management API."""
    return UnverifiedBrokerError(
        ErrorKind.WRONG_CLUSTER,
        f"AMQP at {where} is a different broker: it has no vhost {quoted(vhost)}, but the management API at "
        f"{management} does.",
        _ENTER_URL,
    )


def lost(where: str, why: str = "the connection ended") -> ClosedError:
    """Return the error for a connection that ended without a word."""
    return ClosedError(
        ErrorKind.RESET,
        f"{where} is unreachable: {why}.",
        "Check the broker's log, and try again when the broker is reachable.",
    )


def too_slow(where: str, seconds: float) -> UnreachableError:
    """Return the error for an answer that did not come in time."""
    return UnreachableError(
        ErrorKind.TOO_SLOW,
        f"{where} did not respond within {seconds:.0f} s.",
        "Check the node's load, and whether an alarm is blocking connections.",
    )


def too_large(where: str, size: int, frame_max: int) -> TooLargeError:
    """Return the error for a message whose headers and properties take `size` bytes."""
    return TooLargeError(
        ErrorKind.REFUSED_REQUEST,
        f"{where} accepts at most {frame_max >> 10} KiB of headers and properties. This message has {size:,} bytes.",
        "Shorten the message's headers.",
    )


def too_large_headers(where: str, size: int) -> AnswerError:
    """Return the error for a message whose headers are larger than Warren reads."""
    return AnswerError(
        ErrorKind.TOO_LARGE,
        f"{where} sent a message with {size >> 20:,} MiB of headers, which exceeds Warren's limit.",
        "Remove this message from the queue with another client.",
    )


def no_amqp(where: str) -> AnswerError:
    """Return the error for bytes that are no frames."""
    return AnswerError(
        ErrorKind.NOT_RABBITMQ,
        f"The response from {where} is not AMQP.",
        "Check the port. The default AMQP port is 5672, or 5671 with TLS.",
    )


def not_signed_in(where: str, username: str, reason: str) -> UnauthorisedError:
    """Return the error for a sign-in that was refused."""
    reason = reason.removeprefix(f"{where} {_DENIED}")
    return UnauthorisedError(
        ErrorKind.UNAUTHORISED,
        f"{where} refused the AMQP login of {username or 'this user'}: {unwrapped(reason)}",
        "Check the username and password. Users without a password can't sign in, and guest can sign in from "
        "localhost only. If this port belongs to a different broker, enter the AMQP URL in the broker settings.",
    )


def vhost_refused(where: str, vhost: str, username: str, reason: str) -> AnswerError:
    """Return the error for a vhost that can't be opened: NotFoundError only if it doesn't exist."""
    if "refused for user" in reason and "limit" not in reason.rpartition("refused for user")[2].partition(":")[2]:
        return NoPermissionRowError(vhost, username, where, status=530, remedy=GRANT_LEVEL)
    sentence = f"{username or 'The user'} can't open vhost {quoted(vhost)}: {unwrapped(reason)}"
    if reason.endswith("not found"):
        return NotFoundError(ErrorKind.NO_PERMISSION_ROW, sentence, "Check that the vhost exists.", status=530)
    remedy = "Check the user's permissions, and the connection limits of the user and the vhost."
    return AnswerError(ErrorKind.REFUSED_REQUEST, sentence, remedy, status=530)
