"""Sends one message by SMTP."""

from __future__ import annotations

import datetime as dt
import smtplib
import socket
import ssl
from contextlib import suppress
from email.message import EmailMessage
from email.utils import format_datetime
from typing import Any

from brokers.alerts.channels.base import DeliveryError
from brokers.alerts.channels.email.settings import Email
from brokers.alerts.channels.outgoing import call, context, open_socket
from brokers.alerts.message import Message
from brokers.rabbitmq.endpoint import bracketed
from brokers.rabbitmq.errors import clipped

_TITLE_MOST = 200


def send(email: Email, message: Message, key: str) -> str:
    """Hand a message to the SMTP server. Raises DeliveryError."""
    where = f"{bracketed(email.host)}:{email.real_port}"
    to = tuple(address for address in email.recipients if not message.recipients or address in message.recipients)
    if not to:
        return "The recipients who missed this message have been removed from the channel."
    with call(f"smtp://{where}"):
        try:
            server = _server(email)
            try:
                refused = server.send_message(build_email(email, message, key), to_addrs=to)
                # It has the message by now, whatever it answers to this.
                with suppress(smtplib.SMTPException, OSError):
                    server.quit()
            finally:
                server.close()
        except smtplib.SMTPException as error:
            explained = _explained(error, where)
            if message.recipients and isinstance(error, smtplib.SMTPRecipientsRefused):
                explained.missing = to
            raise explained from error
    if refused:
        names = ", ".join(f"{name} ({_reply(*reply)})" for name, reply in refused.items())
        sentence = f"{where} accepted the message, but not for {clipped(names, 500)}."
        if missing := tuple(name for name, (code, _) in refused.items() if code < 500):
            raise DeliveryError(sentence, missing=missing)
        return sentence
    return f"{where} accepted the message."


def build_email(email: Email, message: Message, key: str) -> EmailMessage:
    """Return the e-mail; the same each time, for the same key."""
    mail = EmailMessage()
    mail["Subject"] = clipped(message.title, _TITLE_MOST)
    mail["From"] = email.sender
    mail["To"] = ", ".join(email.recipients)
    mail["Date"] = format_datetime(dt.datetime.fromtimestamp(message.at_ms / 1000, dt.UTC))
    mail["Message-ID"] = f"<{key}@{email.sender.rpartition('@')[2]}>"
    # Nobody's holiday notice answers it.
    mail["Auto-Submitted"] = "auto-generated"
    mail.set_content(f"{message.text}\n")
    return mail


def _server(email: Email) -> smtplib.SMTP:
    secured = context(email.ca_pem)
    server = _Secured(secured) if email.security == "tls" else _Plain()
    try:
        code, greeting = server.connect(email.host, email.real_port)
        if code != 220:
            raise smtplib.SMTPConnectError(code, greeting)
        if email.security == "starttls":
            server.starttls(context=secured)
        if email.username:
            server.login(email.username, email.password)
    except BaseException:
        server.close()
        raise
    return server


class _Plain(smtplib.SMTP):
    """smtplib's client over a guarded socket."""

    def __init__(self) -> None:
        # Python would ask the DNS for this machine's whole name, for as long as that takes.
        super().__init__(local_hostname="localhost")

    def connect(self, host: str = "localhost", port: int = 0, source_address: Any = None) -> tuple[int, bytes]:
        """Connect; TLS checks the certificate for this host."""
        self._host = host
        return super().connect(host, port, source_address)

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        sock = open_socket(host, port)
        own = socket.gethostname()
        address = sock.getsockname()[0]
        self.local_hostname = own if "." in own else f"[IPv6:{address}]" if ":" in address else f"[{address}]"
        return sock


class _Secured(_Plain):
    """The same with TLS from the first byte on."""

    def __init__(self, secured: ssl.SSLContext) -> None:
        super().__init__()
        self._secured = secured

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        return self._secured.wrap_socket(super()._get_socket(host, port, _timeout), server_hostname=host)


def _explained(error: smtplib.SMTPException, where: str) -> DeliveryError:
    if isinstance(error, smtplib.SMTPAuthenticationError):
        # Somebody may set the password right there.
        return DeliveryError(f"{where} rejected the username or password: {_reply(error.smtp_code, error.smtp_error)}")
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        name, refusal = next(iter(error.recipients.items()))
        refused = all(code >= 500 for code, _ in error.recipients.values())
        return DeliveryError(f"{where} rejected mail for {clipped(name)}: {_reply(*refusal)}", refused=refused)
    if isinstance(error, smtplib.SMTPResponseException):
        reply = _reply(error.smtp_code, error.smtp_error)
        return DeliveryError(f"{where} refused the message: {reply}", refused=error.smtp_code >= 500)
    if isinstance(error, smtplib.SMTPNotSupportedError):
        return DeliveryError(f"{where} does not support a required feature: {clipped(str(error))}", refused=True)
    if isinstance(error, smtplib.SMTPServerDisconnected):
        if isinstance(error.__context__, TimeoutError):
            return DeliveryError(f"{where} timed out.")
        return DeliveryError(f"{where} closed the connection without responding.")
    return DeliveryError(f"{where} did not accept the message: {clipped(str(error))}")


def _reply(code: int, reply: bytes | str) -> str:
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    return f"{code} {clipped(text)}"
