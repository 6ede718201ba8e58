"""Sends a batch to a syslog server, and detects whether the server refused it.

Syslog has no acknowledgments, and a receiver refuses by closing the connection. So a batch is delivered only if the
receiver was responding just before, kept the connection open until Warren closed it, and still responds afterward.
"""

import socket
import ssl
from contextlib import closing, suppress

from django.conf import settings

from brokers.core import clock
from brokers.notifications.channels import outgoing
from brokers.notifications.channels.base import DeliveryError
from brokers.rabbitmq.http.deadline_sockets import CALL
from dashboard.audit_log.tls import CERT_FILE, KEY_FILE, build_forwarding_tls_context
from dashboard.core.config.audit_destination import Destination

# How long the receiver has to refuse a batch. A retry waits longer, because it is likely to be refused again.
REFUSAL_WAIT_S = 0.5
RETRY_REFUSAL_WAIT_S = 3.0


def send_frames(destination: Destination, frames: bytes, *, is_retry: bool) -> None:
    """Deliver framed messages over TCP or TLS. Raises DeliveryError."""
    context = build_forwarding_tls_context() if destination.uses_tls else None
    with outgoing.enforce_request_limits(destination.label):
        began = clock.monotonic()
        if context is None:
            # The kernel accepts connections for a stalled receiver. With TLS, the handshake detects that.
            _exchange(destination, context)
        wait_s = RETRY_REFUSAL_WAIT_S if is_retry else REFUSAL_WAIT_S
        _exchange(destination, context, frames, min(wait_s + clock.monotonic() - began, RETRY_REFUSAL_WAIT_S))
        # A receiver that crashes also closes its side, but then it refuses the next connection.
        _exchange(destination, context)


def check_connection(destination: Destination) -> None:
    """Connect without sending an entry. Raises DeliveryError."""
    with outgoing.enforce_request_limits(destination.label):
        _exchange(destination, build_forwarding_tls_context() if destination.uses_tls else None)


def _exchange(destination: Destination, context: ssl.SSLContext | None, frames: bytes = b"", wait_s: float = 0) -> None:
    plain = outgoing.open_socket(destination.host, destination.port)
    try:
        with closing(context.wrap_socket(plain, server_hostname=destination.host) if context else plain) as connection:
            if frames:
                connection.sendall(frames)
                if _is_closed_within(connection, wait_s):
                    raise DeliveryError(_describe_refusal(destination))
            _close_and_wait(connection)
    except TimeoutError, ssl.SSLCertVerificationError:
        raise
    except OSError as error:
        raise DeliveryError(_describe_refusal(destination, getattr(error, "reason", None) or "")) from error


def _is_closed_within(connection: socket.socket, seconds: float) -> bool:
    connection.settimeout(seconds)
    try:
        # This also raises TLS alerts. In TLS 1.3, a client certificate is refused after the handshake.
        _reject_response(len(connection.recv(1)))
    except TimeoutError:
        return False
    return True


def _close_and_wait(connection: socket.socket) -> None:
    if isinstance(connection, ssl.SSLSocket):
        connection.settimeout(CALL.get_socket_timeout())
        # Many receivers close the connection without a TLS close_notify alert of their own.
        with suppress(ssl.SSLEOFError):
            connection.unwrap()
    else:
        connection.shutdown(socket.SHUT_WR)
        _reject_response(connection.recv_into(bytearray(1)))


def _reject_response(size: int) -> None:
    if size:
        raise DeliveryError(
            "The receiver sent a response, which syslog servers don't. Check the port, and whether it requires TLS."
        )


def _describe_refusal(destination: Destination, tls_reason: str = "") -> str:
    alert = tls_reason.partition("_ALERT_")[2].lower().replace("_", " ")
    advice = [f"The receiver closed the connection without accepting the entries{f' ({alert})' if alert else ''}."]
    if destination.uses_tls and getattr(settings, CERT_FILE):
        advice.append(f"Check that the receiver trusts the certificate in {CERT_FILE}.")
    elif destination.uses_tls:
        advice.append(f"If the receiver requires a client certificate, set {CERT_FILE} and {KEY_FILE}.")
    if not alert:
        if not destination.counts_octets:
            advice.append("For syslog-ng's syslog() source, add ?framing=octet-counted to WARREN_AUDIT_FORWARD.")
        size = f"{destination.max_size:,} bytes (max_size)"
        advice.append(f"Check the receiver's connection limit, whether the port uses TLS, and that it accepts {size}.")
    return " ".join(advice)
