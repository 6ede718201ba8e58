"""Builds errors, each with a message and a suggested fix, for AMQP channel and connection failures."""

import re

from brokers.rabbitmq.errors import (
    GRANT_LEVEL,
    GRANT_TOPICS,
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    NoVhostPermissionsError,
    PermissionRefusedError,
    ResponseError,
    TLSError,
    UnauthorizedError,
    UnreachableError,
    clean_broker_error_text,
    quote_name,
)

# RabbitMQ 3.10 doesn't name the permission. AMQP truncates the text to 255 bytes.
_REFUSED = re.compile(
    r"(?:(?P<permission>configure|write|read) )?access to (?P<kind>queue|exchange|topic) '(?P<name>.*?)' "
    r"(?:in exchange '(?P<exchange>.*?)' )?in vhost '(?P<vhost>.*)' refused for user '(?P<user>.*)'",
    re.DOTALL,
)
# The permission that a method needs on a queue and on an exchange, by class and method ID.
_NEEDED: dict[tuple[int, ...], dict[str, str]] = {
    (40, 10): {"exchange": "configure"},  # exchange.declare
    (40, 20): {"exchange": "configure"},  # exchange.delete
    (50, 10): {"queue": "configure", "exchange": "write"},  # queue.declare, with a dead-letter exchange
    (50, 20): {"queue": "write", "exchange": "read", "topic": "read"},  # queue.bind
    (50, 30): {"queue": "read"},  # queue.purge
    (50, 40): {"queue": "configure"},  # queue.delete
    (60, 20): {"queue": "read"},  # basic.consume
    (60, 40): {"exchange": "write", "topic": "write"},  # basic.publish
    (60, 70): {"queue": "read"},  # basic.get
}
_DENIED = "denied the operation: "
_ENTER_URL = "Enter the AMQP URL in the broker settings, such as amqp://rabbit.example.org:5673."

# The reply code for a queue that another connection has exclusive use of.
RESOURCE_LOCKED = 405


class ClosedError(UnreachableError):
    """The connection was closed. The outcome of unconfirmed publishes and pending acks is unknown."""


class ChannelClosedError(ResponseError):
    """The broker closed a channel in response to a request. `status` is the AMQP reply code."""


class TooLargeError(ResponseError):
    """A message was not sent because its headers and properties don't fit in one frame."""


class UnverifiedBrokerError(ResponseError):
    """The AMQP listener and the management API may be different brokers. No message has been read or published."""


def build_close_error(
    code: int, text: str, where: str, *, connection: bool, method: tuple[int, ...] = ()
) -> BrokerError:
    """Return the error for channel.close or connection.close. `method` is the failed (class ID, method ID)."""
    reason = clean_broker_error_text(text, 300)
    if code == 403 and "token has expired" in text:
        # A new connection gets a new token, so callers treat this like any lost connection.
        return ClosedError(ErrorKind.RESET, f"The token for {where} expired during the operation.", "Try again.")
    if code == 403:
        return parse_permission_error(text, where, method) or ForbiddenError(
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
    if code == RESOURCE_LOCKED:
        remedy = "Another connection has exclusive use of the queue. Close that connection first."
    return ChannelClosedError(ErrorKind.REFUSED_REQUEST, f"{where}: {reason}", remedy, status=code)


def parse_permission_error(text: str, where: str, method: tuple[int, ...] = ()) -> PermissionRefusedError | None:
    """Convert RabbitMQ's "access to … refused" message to an error. Return None for any other text."""
    match = _REFUSED.search(text)
    if match is None:
        return None
    permission = match["permission"] or _NEEDED.get(method, {}).get(match["kind"], "required")
    if match["exchange"] is not None:
        # The routing key is left out, because it is message content that may be masked.
        needs = f"the {permission} topic permission for the routing key"
        resource = f"exchange {quote_name(match['exchange'])}"
        return PermissionRefusedError(
            match["user"], needs, resource, match["vhost"], where, status=403, remedy=GRANT_TOPICS
        )
    needs, resource = f"the {permission} permission", f"{match['kind']} {quote_name(match['name'])}"
    return PermissionRefusedError(match["user"], needs, resource, match["vhost"], where, status=403)


def build_unverified_connection_error(
    where: str, management: str, username: str, vhost: str, *, needs_marker: bool
) -> UnverifiedBrokerError:
    """Return the error for a connection that the management API doesn't show, and may have reached another broker."""
    grant = (
        f" If the URL is correct and NAT or a proxy is in between, grant {username} the configure permission "
        f"^warren\\. in vhost {quote_name(vhost)}."
    )
    return UnverifiedBrokerError(
        ErrorKind.WRONG_CLUSTER,
        f"AMQP at {where} may be a different broker: the management API at {management} doesn't show Warren's "
        "connection.",
        _ENTER_URL + (grant if needs_marker else ""),
    )


def build_wrong_broker_error(where: str, management: str, vhost: str) -> UnverifiedBrokerError:
    return UnverifiedBrokerError(
        ErrorKind.WRONG_CLUSTER,
        f"AMQP at {where} is a different broker: it has no vhost {quote_name(vhost)}, but the management API at "
        f"{management} does.",
        _ENTER_URL,
    )


def build_connection_lost_error(where: str, why: str = "the connection ended") -> ClosedError:
    """Return the error for a connection that ended without a close frame."""
    return ClosedError(
        ErrorKind.RESET,
        f"{where} is unreachable: {why}.",
        "Check the broker's log, and try again when the broker is reachable.",
    )


def build_tls_disconnect_error(where: str, *, has_certificate: bool) -> TLSError:
    """Return the error for a listener that disconnects after the TLS handshake without giving a reason."""
    remedy = "The listener may require a client certificate. Enter a certificate and its key in the broker settings."
    if has_certificate:
        remedy = "Check that the broker trusts the CA that signed the client certificate."
    return TLSError(ErrorKind.TLS_CLIENT_CERTIFICATE, f"{where} closed the connection after the TLS handshake.", remedy)


def build_reply_timeout_error(where: str, seconds: float) -> UnreachableError:
    return UnreachableError(
        ErrorKind.TOO_SLOW,
        f"{where} did not respond within {seconds:.0f} s.",
        "Check the node's load, and whether an alarm is blocking connections.",
    )


def build_frame_too_large_error(where: str, size: int, frame_max: int) -> TooLargeError:
    return TooLargeError(
        ErrorKind.REFUSED_REQUEST,
        f"{where} accepts at most {frame_max >> 10} KiB of headers and properties. This message has {size:,} bytes.",
        "Shorten the message's headers.",
    )


def build_headers_too_large_error(where: str, size: int) -> ResponseError:
    return ResponseError(
        ErrorKind.TOO_LARGE,
        f"{where} sent a message with {size >> 20:,} MiB of headers, which exceeds Warren's limit.",
        "Remove this message from the queue with another client.",
    )


def build_wrong_protocol_error(where: str) -> ResponseError:
    return ResponseError(
        ErrorKind.NOT_RABBITMQ,
        f"The response from {where} is not AMQP.",
        "Check the port. The default AMQP port is 5672, or 5671 with TLS.",
    )


def build_password_refused_error(where: str, username: str, reason: str) -> UnauthorizedError:
    reason = reason.removeprefix(f"{where} {_DENIED}")
    return UnauthorizedError(
        ErrorKind.UNAUTHORISED,
        f"{where} refused the AMQP login of {username or 'this user'}: {clean_broker_error_text(reason)}",
        "Check the username and password. Users without a password can't sign in, and guest can sign in from "
        "localhost only. If this port belongs to a different broker, enter the AMQP URL in the broker settings.",
    )


def build_vhost_refused_error(where: str, vhost: str, username: str, reason: str) -> ResponseError:
    """Return the error for a vhost that the broker refused to open. It is a NotFoundError if the vhost is missing."""
    if "refused for user" in reason and "limit" not in reason.rpartition("refused for user")[2].partition(":")[2]:
        return NoVhostPermissionsError(vhost, username, where, status=530, remedy=GRANT_LEVEL)
    detail = f"{username or 'The user'} can't open vhost {quote_name(vhost)}: {clean_broker_error_text(reason)}"
    if reason.endswith("not found"):
        return NotFoundError(ErrorKind.NO_PERMISSION_ROW, detail, "Check that the vhost exists.", status=530)
    remedy = "Check the user's permissions, and the connection limits of the user and the vhost."
    return ResponseError(ErrorKind.REFUSED_REQUEST, detail, remedy, status=530)
