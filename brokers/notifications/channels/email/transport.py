"""Sends notifications over SMTP."""

import datetime as dt
import smtplib
import socket
import ssl
from base64 import b64encode
from contextlib import suppress
from email import policy
from email.message import EmailMessage
from email.utils import format_datetime
from typing import Any

from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.email.settings import Email
from brokers.notifications.channels.outgoing import enforce_request_limits, open_socket
from brokers.notifications.message import Message
from brokers.rabbitmq.endpoint import bracket_ipv6
from brokers.rabbitmq.errors import truncate_as_single_line
from brokers.rabbitmq.http.tls import create_verifying_tls_context

_TITLE_MOST = 200
_CONTINUE, _AUTHENTICATED = 334, 235
# Encode non-ASCII text, because not every server accepts 8-bit messages.
_POLICY = policy.default.clone(cte_type="7bit")


def send_email(email: Email, message: Message, key: str) -> str:
    """Send a message through the SMTP server. Raises DeliveryError."""
    where = f"{bracket_ipv6(email.host)}:{email.effective_port}"
    to = tuple(address for address in email.recipients if not message.recipients or address in message.recipients)
    if not to:
        return "The recipients who missed this message have been removed from the channel."
    with enforce_request_limits(f"smtp://{where}"):
        try:
            server = connect_to_server(email)
            try:
                refused = server.send_message(build_email(email, message, key), to_addrs=to)
                # The server has accepted the message, so errors from QUIT don't matter.
                with suppress(smtplib.SMTPException, OSError):
                    server.quit()
            finally:
                server.close()
        except smtplib.SMTPException as error:
            explained = convert_smtp_error(error, where)
            if message.recipients and isinstance(error, smtplib.SMTPRecipientsRefused):
                explained.missing = to
            raise explained from error
    if refused:
        names = ", ".join(f"{name} ({_format_smtp_reply(*reply)})" for name, reply in refused.items())
        detail = f"{where} accepted the message, but not for {truncate_as_single_line(names, 500)}."
        if missing := tuple(name for name, (code, _) in refused.items() if code < 500):
            raise DeliveryError(detail, missing=missing)
        return detail
    return f"{where} accepted the message."


def build_email(email: Email, message: Message, key: str) -> EmailMessage:
    """Build the email for a notification.

    The Message-ID is derived from `key`, so that it stays the same on every retry.
    """
    mail = EmailMessage(_POLICY)
    mail["Subject"] = truncate_as_single_line(message.title, _TITLE_MOST)
    mail["From"] = email.sender
    mail["To"] = ", ".join(email.recipients)
    mail["Date"] = format_datetime(dt.datetime.fromtimestamp(message.at_ms / 1000, dt.UTC))
    mail["Message-ID"] = f"<{key}@{email.sender.rpartition('@')[2]}>"
    # Suppresses out-of-office replies.
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(f"{message.text}\n")
    return mail


def connect_to_server(email: Email) -> smtplib.SMTP:
    secured = create_verifying_tls_context(email.ca_pem)
    server = _GuardedSMTPS(secured) if email.security == "tls" else _GuardedSMTP()
    try:
        code, greeting = server.connect(email.host, email.effective_port)
        if code != 220:
            raise smtplib.SMTPConnectError(code, greeting)
        if email.security == "starttls":
            server.starttls(context=secured)
        if email.username:
            _log_in(server, email.username, email.password)
    except BaseException:
        server.close()
        raise
    return server


def _log_in(server: smtplib.SMTP, username: str, password: str) -> None:
    """Authenticate with the SMTP server.

    smtplib only supports ASCII credentials, so others are sent manually as UTF-8 (RFC 4616).
    """
    if f"{username}{password}".isascii():
        server.login(username, password)
        return
    server.ehlo_or_helo_if_needed()
    mechanisms = server.esmtp_features.get("auth", "").upper().split()
    if "PLAIN" in mechanisms:
        mechanism, responses = "PLAIN", [f"\0{username}\0{password}"]
    elif "LOGIN" in mechanisms:
        mechanism, responses = "LOGIN", [username, password]
    else:
        raise smtplib.SMTPNotSupportedError("AUTH PLAIN or AUTH LOGIN, for a non-ASCII username or password.")
    code, reply = server.docmd("AUTH", mechanism)
    for response in responses:
        if code == _CONTINUE:
            code, reply = server.docmd(b64encode(response.encode()).decode())
    if code != _AUTHENTICATED:
        raise smtplib.SMTPAuthenticationError(code, reply)


class _GuardedSMTP(smtplib.SMTP):
    """An SMTP client that only connects to allowed IP addresses."""

    def __init__(self) -> None:
        # Without a hostname, smtplib looks up this machine's FQDN with no timeout.
        super().__init__(local_hostname="localhost")

    def connect(self, host: str = "localhost", port: int = 0, source_address: Any = None) -> tuple[int, bytes]:
        """Connect, and remember the host for TLS certificate verification."""
        self._host = host
        return super().connect(host, port, source_address)

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        sock = open_socket(host, port)
        own = socket.gethostname()
        address = sock.getsockname()[0]
        self.local_hostname = own if "." in own else f"[IPv6:{address}]" if ":" in address else f"[{address}]"
        return sock


class _GuardedSMTPS(_GuardedSMTP):
    """A guarded SMTP client that uses implicit TLS."""

    def __init__(self, secured: ssl.SSLContext) -> None:
        super().__init__()
        self._secured = secured

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        return self._secured.wrap_socket(super()._get_socket(host, port, _timeout), server_hostname=host)


def convert_smtp_error(error: smtplib.SMTPException, where: str) -> DeliveryError:
    if isinstance(error, smtplib.SMTPAuthenticationError):
        # Keep retrying, because the password may be fixed on the server.
        return DeliveryError(
            f"{where} rejected the username or password: {_format_smtp_reply(error.smtp_code, error.smtp_error)}"
        )
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        name, refusal = next(iter(error.recipients.items()))
        refused = all(code >= 500 for code, _ in error.recipients.values())
        return DeliveryError(
            f"{where} rejected mail for {truncate_as_single_line(name)}: {_format_smtp_reply(*refusal)}",
            refused=refused,
        )
    if isinstance(error, smtplib.SMTPResponseException):
        reply = _format_smtp_reply(error.smtp_code, error.smtp_error)
        return DeliveryError(f"{where} refused the message: {reply}", refused=error.smtp_code >= 500)
    if isinstance(error, smtplib.SMTPNotSupportedError):
        return DeliveryError(
            f"{where} does not support a required feature: {truncate_as_single_line(str(error))}", refused=True
        )
    if isinstance(error, smtplib.SMTPServerDisconnected):
        if isinstance(error.__context__, TimeoutError):
            return DeliveryError(f"{where} timed out.")
        return DeliveryError(f"{where} closed the connection without responding.")
    return DeliveryError(f"{where} did not accept the message: {truncate_as_single_line(str(error))}")


def _format_smtp_reply(code: int, reply: bytes | str) -> str:
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    return f"{code} {truncate_as_single_line(text)}"
