"""Checks an email channel's settings with its SMTP server, without sending mail."""

import smtplib
from contextlib import closing, suppress

from brokers.notifications.channels.base import DeliveryError
from brokers.notifications.channels.connection_check import TLS_ADVICE, add_advice
from brokers.notifications.channels.email.settings import Email
from brokers.notifications.channels.email.transport import connect_to_server, convert_smtp_error
from brokers.notifications.channels.outgoing import enforce_request_limits
from brokers.rabbitmq.endpoint import bracket_ipv6
from brokers.rabbitmq.errors import ErrorKind

_OK, _SECURITY_REQUIRED = 250, 530


def check_email(email: Email) -> None:
    """Connect, sign in, and offer the sender and recipients. Raises DeliveryError."""
    where = f"{bracket_ipv6(email.host)}:{email.effective_port}"
    url, wrong_port = f"smtp://{where}", f"Check “SMTP server” and “Port” ({email.effective_port})."
    advice = {
        **TLS_ADVICE,
        **dict.fromkeys((ErrorKind.REFUSED, ErrorKind.NO_ROUTE, ErrorKind.TOO_SLOW), wrong_port),
        ErrorKind.DNS: "Check “SMTP server”.",
        ErrorKind.TLS_NOT_SPOKEN: "Set “Encryption” to starttls, or change “Port”.",
    }
    try:
        with enforce_request_limits(url):
            detail = _find_smtp_error(email, where)
    except DeliveryError as error:
        raise add_advice(error, url, advice) from None
    if detail:
        raise DeliveryError(detail)


def _find_smtp_error(email: Email, where: str) -> str:
    try:
        with closing(connect_to_server(email)) as server:
            _offer_addresses(server, email)
    except smtplib.SMTPException as error:
        return f"{convert_smtp_error(error, where).detail.rstrip('.')}. {_suggest_setting(error, email)}".strip()
    return ""


def _offer_addresses(server: smtplib.SMTP, email: Email) -> None:
    server.ehlo_or_helo_if_needed()
    code, reply = server.mail(email.sender)
    if code != _OK:
        raise smtplib.SMTPSenderRefused(code, reply, email.sender)
    replies = {address: server.rcpt(address) for address in email.recipients}
    # The server has answered, so errors from QUIT don't matter.
    with suppress(smtplib.SMTPException, OSError):
        server.quit()
    # A temporary refusal, such as greylisting, is retried when a notification is sent.
    if refused := {address: answer for address, answer in replies.items() if answer[0] >= 500}:
        raise smtplib.SMTPRecipientsRefused(refused)


def _suggest_setting(error: smtplib.SMTPException, email: Email) -> str:
    needs_tls = email.security == "none"
    match error:
        case smtplib.SMTPAuthenticationError():
            return "Check “Username” and “Password”."
        case smtplib.SMTPNotSupportedError() if "STARTTLS" in str(error):
            return "Change “Port”, or set “Encryption” to none to send unencrypted mail."
        case smtplib.SMTPNotSupportedError():
            return "Set “Encryption” to starttls." if needs_tls else "Clear “Username”."
        case smtplib.SMTPSenderRefused() if error.smtp_code == _SECURITY_REQUIRED:
            return "Set “Encryption” to starttls." if b"TLS" in error.smtp_error else "Enter “Username” and “Password”."
        case smtplib.SMTPSenderRefused():
            return "Check “From”."
        case smtplib.SMTPRecipientsRefused():
            return "Check “To”." if email.username else "Check “To”, or enter “Username” and “Password”."
        case smtplib.SMTPServerDisconnected() if email.security != "tls":
            return f"If port {email.effective_port} requires TLS, set “Encryption” to tls."
    return ""
