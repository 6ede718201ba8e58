"""What a broker says when it closes a channel or a connection, as errors with a sentence and a remedy."""

from __future__ import annotations

from brokers.rabbitmq.errors import (
    AnswerError,
    BrokerError,
    ErrorKind,
    ForbiddenError,
    NotFoundError,
    UnauthorisedError,
    UnreachableError,
    unwrapped,
)


class ClosedError(UnreachableError):
    """The connection ended: what was not confirmed or acknowledged by then is open."""


class ChannelClosedError(AnswerError):
    """The broker closed a channel for what was asked on it; `status` is AMQP's reply code."""


class TooLargeError(AnswerError):
    """A message's headers and properties don't fit into a frame. It was not sent."""


def closed(code: int, text: str, where: str, *, connection: bool) -> BrokerError:
    """Return the error that a channel.close or connection.close stands for."""
    reason = unwrapped(text, 300)
    if code == 403:
        return ForbiddenError(
            f"{where} refuses this: {reason}",
            "Give the acting user the permission in this vhost, or enter another user on the broker's settings.",
            missing_tag="",
            status=code,
        )
    if code == 404:
        return NotFoundError(ErrorKind.NOT_FOUND, f"{where}: {reason}", "Check that it still exists.", status=code)
    if code == 320 or (connection and code in {541, 504}):
        return ClosedError(ErrorKind.RESET, f"{where} closed the connection: {reason}", "Try again.", status=code)
    remedy = "The broker's log has more at this minute."
    if code == 405:
        remedy = "Another consumer has the queue for itself. Stop it first."
    return ChannelClosedError(ErrorKind.REFUSED_REQUEST, f"{where}: {reason}", remedy, status=code)


def lost(where: str, why: str = "the connection ended") -> ClosedError:
    """Return the error for a connection that ended without a word."""
    return ClosedError(
        ErrorKind.RESET, f"{where} is out of reach: {why}.", "Try again once the broker is reachable; look at its log."
    )


def too_slow(where: str, seconds: float) -> UnreachableError:
    """Return the error for an answer that did not come in time."""
    return UnreachableError(
        ErrorKind.TOO_SLOW,
        f"{where} did not answer within {seconds:.0f} s.",
        "Look at the node's load, and whether an alarm blocks its connections.",
    )


def too_large(where: str, size: int, frame_max: int) -> TooLargeError:
    """Return the error for a message whose headers and properties take `size` bytes."""
    return TooLargeError(
        ErrorKind.REFUSED_REQUEST,
        f"{where} takes headers and properties of {frame_max >> 10} KiB at most; this message has {size:,} bytes.",
        "Shorten its headers.",
    )


def too_large_headers(where: str, size: int) -> AnswerError:
    """Return the error for a message whose headers are larger than Warren reads."""
    return AnswerError(
        ErrorKind.TOO_LARGE,
        f"{where} has sent a message with {size >> 20:,} MiB of headers, more than Warren reads.",
        "Take this message out of its queue with another program.",
    )


def no_amqp(where: str) -> AnswerError:
    """Return the error for bytes that are no frames."""
    return AnswerError(
        ErrorKind.NOT_RABBITMQ,
        f"{where} answers something that is not AMQP.",
        "Check the port: 5672 is AMQP's unless it was changed, 5671 with TLS.",
    )


def not_signed_in(where: str, username: str, reason: str) -> UnauthorisedError:
    """Return the error for a sign-in that was refused."""
    return UnauthorisedError(
        ErrorKind.UNAUTHORISED,
        f"{where} does not let {username or 'this user'} sign in by AMQP: {unwrapped(reason)}",
        "Check user name and password. A user without a password, and guest from another machine, can't sign in.",
    )


def no_vhost(where: str, vhost: str, username: str, reason: str) -> NotFoundError:
    """Return the error for a vhost that can't be opened."""
    return NotFoundError(
        ErrorKind.NO_PERMISSION_ROW,
        f"{where} does not let {username} into the vhost {vhost}: {unwrapped(reason)}",
        "Check that the vhost exists, and give the user a permission row in it.",
        status=530,
    )
