"""An SMTP client that only connects to allowed IP addresses, and the error messages for its failures."""

import selectors
import smtplib
import socket
import ssl
from base64 import b64encode
from typing import cast, override

from brokers.notifications.channels.base import ON_WAIT, DeliveryError
from brokers.notifications.channels.outgoing import open_socket, restart_request_limits
from brokers.rabbitmq.errors import truncate_as_single_line

_CONTINUE, _AUTHENTICATED, _START_MESSAGE = 334, 235, 354
WAIT_S = 5


class UnconfirmedError(smtplib.SMTPException):
    """The server got the whole message, but didn't reply in time."""


class GuardedSMTP(smtplib.SMTP):
    """Connects when it is created, with implicit TLS if `tls` is given. Use it inside `enforce_request_limits`."""

    # How long to wait for the reply to a message.
    reply_s: float = 0
    _last_code = 0

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        try:
            # Without a hostname, smtplib looks up this machine's FQDN with no timeout.
            super().__init__(host, port, local_hostname="localhost")
        except BaseException:
            self.close()
            raise
        own, address = socket.gethostname(), self._own_address
        self.local_hostname = own if "." in own else f"[IPv6:{address}]" if ":" in address else f"[{address}]"

    def _get_socket(self, host: str, port: int, _timeout: float) -> socket.socket:
        sock = open_socket(host, port)
        self._own_address: str = sock.getsockname()[0]
        return self._tls.wrap_socket(sock, server_hostname=host) if self._tls else sock

    @override
    def getreply(self) -> tuple[int, bytes]:
        if self._last_code == _START_MESSAGE:
            self._wait_for_reply()
        self._last_code, text = super().getreply()
        return self._last_code, text

    def _wait_for_reply(self) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(cast("socket.socket", self.sock), selectors.EVENT_READ)
            for _ in range(round(self.reply_s / WAIT_S)):
                ON_WAIT.get()(WAIT_S)
                if selector.select(WAIT_S):
                    restart_request_limits()
                    return
        raise UnconfirmedError(f"did not confirm the message within {self.reply_s:g} s. It may still arrive.")

    def sign_in(self, username: str, password: str) -> None:
        """smtplib only supports ASCII credentials, so others are sent manually as UTF-8 (RFC 4616)."""
        if f"{username}{password}".isascii():
            self.login(username, password)
            return
        self.ehlo_or_helo_if_needed()
        mechanisms = self.esmtp_features.get("auth", "").upper().split()
        if "PLAIN" in mechanisms:
            mechanism, responses = "PLAIN", [f"\0{username}\0{password}"]
        elif "LOGIN" in mechanisms:
            mechanism, responses = "LOGIN", [username, password]
        else:
            raise smtplib.SMTPNotSupportedError("AUTH PLAIN or AUTH LOGIN, for a non-ASCII username or password.")
        code, reply = self.docmd("AUTH", mechanism)
        for response in responses:
            if code == _CONTINUE:
                code, reply = self.docmd(b64encode(response.encode()).decode())
        if code != _AUTHENTICATED:
            raise smtplib.SMTPAuthenticationError(code, reply)


def convert_smtp_error(error: smtplib.SMTPException, where: str) -> DeliveryError:
    if isinstance(error, UnconfirmedError):
        return DeliveryError(f"{where} {error}", is_unconfirmed=True)
    if isinstance(error, smtplib.SMTPRecipientsRefused):
        name, refusal = next(iter(error.recipients.items()))
        detail = f"{where} rejected mail for {truncate_as_single_line(name)}: {format_smtp_reply(*refusal)}"
        return DeliveryError(detail, is_refused=all(code >= 500 for code, _ in error.recipients.values()))
    if isinstance(error, smtplib.SMTPResponseException):
        reply = format_smtp_reply(error.smtp_code, error.smtp_error)
        if isinstance(error, smtplib.SMTPAuthenticationError):
            return DeliveryError(f"{where} rejected the username or password: {reply}")
        return DeliveryError(f"{where} refused the message: {reply}", is_refused=error.smtp_code >= 500)
    if isinstance(error, smtplib.SMTPNotSupportedError):
        return DeliveryError(f"{where} does not support a required feature: {truncate_as_single_line(str(error))}")
    if isinstance(error, smtplib.SMTPServerDisconnected):
        if isinstance(error.__context__, TimeoutError):
            return DeliveryError(f"{where} timed out.")
        return DeliveryError(f"{where} closed the connection without responding.")
    return DeliveryError(f"{where} did not accept the message: {truncate_as_single_line(str(error))}")


def format_smtp_reply(code: int, reply: bytes | str) -> str:
    text = reply.decode(errors="replace") if isinstance(reply, bytes) else str(reply)
    return f"{code} {truncate_as_single_line(text)}"
