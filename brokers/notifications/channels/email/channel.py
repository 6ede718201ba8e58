"""The email channel, which sends plain text over SMTP."""

import datetime as dt
import re
import smtplib
from collections.abc import Hashable, Iterator
from contextlib import closing, contextmanager, suppress
from email import policy
from email.errors import HeaderParseError
from email.headerregistry import Address
from email.message import EmailMessage
from email.utils import format_datetime
from typing import Annotated, Literal, override

from msgspec import Meta, field

from brokers.notifications.channels.base import Authorities, DeliveryError, Password, Settings, Username
from brokers.notifications.channels.checks import get_ca_certificate_error, get_credential_errors
from brokers.notifications.channels.connection_check import TLS_ADVICE, add_advice
from brokers.notifications.channels.email.smtp import GuardedSMTP, convert_smtp_error, format_smtp_reply
from brokers.notifications.channels.outgoing import enforce_request_limits
from brokers.notifications.message import Message
from brokers.rabbitmq.endpoint import bracket_ipv6
from brokers.rabbitmq.errors import ErrorKind, truncate_as_single_line
from brokers.rabbitmq.http.tls import create_verifying_tls_context

PORTS = {"starttls": 587, "tls": 465, "none": 25}
MOST_RECIPIENTS = 50
_HOST = re.compile(r"[A-Za-z0-9._:\[\]-]+|[^\x00-\x7f\s]+")
# A server may scan a message before it replies. RFC 5321, section 4.5.3.2.6, asks clients to wait 10 minutes.
REPLY_S = 600
# A user is waiting for the page.
TEST_REPLY_S = 30
_TITLE_MOST = 200
_OK, _SECURITY_REQUIRED = 250, 530
# Encode non-ASCII text, because not every server accepts 8-bit messages.
_POLICY = policy.default.clone(cte_type="7bit")


class Email(Settings, frozen=True, kw_only=True):
    """The SMTP server, sender and recipients."""

    name = "email"
    label = "Email"
    summary = "Send plain-text email over SMTP."

    host: Annotated[str, Meta(title="SMTP server", description="Hostname or IP address.", max_length=255)]
    security: Annotated[
        Literal["starttls", "tls", "none"],
        Meta(
            title="Encryption",
            description="Use “starttls” or “tls”. If you choose “none”, email is not encrypted.",
        ),
    ] = "starttls"
    port: Annotated[
        int,
        Meta(
            title="Port",
            description="Leave blank for the default: 587 for “starttls”, 465 for “tls” or 25 for “none”.",
            ge=0,
            le=65535,
        ),
    ] = 0
    username: Username = ""
    password: Password = ""
    sender: Annotated[str, Meta(title="From", description="The sender's email address.", max_length=320)] = field(
        name="from"
    )
    recipients: Annotated[
        tuple[str, ...], Meta(title="To", description="One or more email addresses, separated by commas.")
    ] = field(name="to")
    ca_pem: Authorities = ""

    @property
    def effective_port(self) -> int:
        return self.port or PORTS[self.security]

    @property
    def server(self) -> str:
        return f"{bracket_ipv6(self.host)}:{self.effective_port}"

    @override
    def validate(self) -> dict[str, str]:
        return {
            "host": "" if _HOST.fullmatch(self.host) else "Enter the SMTP server's hostname, such as smtp.example.org.",
            "from": _get_email_address_error(self.sender),
            "to": _get_recipients_error(self.recipients),
            **get_credential_errors(self.username, self.password),
            "ca_pem": get_ca_certificate_error(self.ca_pem),
        }

    @override
    def get_destination_of_secrets(self) -> Hashable:
        return self.host.lower(), self.effective_port, self.security, self.ca_pem

    @override
    def describe(self) -> str:
        first, *others = self.recipients
        return f"{first} and {len(others)} more" if others else first

    @override
    def send(self, message: Message, key: str) -> str:
        to = tuple(address for address in self.recipients if not message.recipients or address in message.recipients)
        if not to:
            return "The recipients who missed this message have been removed from the channel."
        try:
            with self._connect() as client:
                client.reply_s = TEST_REPLY_S if message.status == "test" else REPLY_S
                refused = client.send_message(self._build_email(message, key), to_addrs=to)
        except DeliveryError as error:
            if message.recipients and isinstance(error.__cause__, smtplib.SMTPRecipientsRefused):
                if error.result.is_refused:
                    return error.detail  # as in the first attempt, only temporary refusals are retried
                raise DeliveryError(error.detail, missing=to) from None
            raise
        if not refused:
            return f"{self.server} accepted the message."
        names = ", ".join(f"{name} ({format_smtp_reply(*reply)})" for name, reply in refused.items())
        detail = f"{self.server} accepted the message, but not for {truncate_as_single_line(names, 500)}."
        if missing := tuple(name for name, (code, _) in refused.items() if code < 500):
            raise DeliveryError(detail, missing=missing)
        return detail

    @override
    def check(self) -> None:
        """Connect, sign in, and offer the sender and recipients."""
        wrong_port = f"Check “SMTP server” and “Port” ({self.effective_port})."
        advice = {
            **TLS_ADVICE,
            **dict.fromkeys((ErrorKind.REFUSED, ErrorKind.NO_ROUTE, ErrorKind.TOO_SLOW), wrong_port),
            ErrorKind.DNS: "Check “SMTP server”.",
            ErrorKind.TLS_NOT_SPOKEN: "Set “Encryption” to starttls, or change “Port”.",
        }
        try:
            with self._connect() as client:
                self._offer_addresses(client)
        except DeliveryError as error:
            if isinstance(error.__cause__, smtplib.SMTPException):
                suggestion = _suggest_setting(error.__cause__, self)
                raise DeliveryError(f"{error.detail.rstrip('.')}. {suggestion}".strip()) from None
            raise add_advice(error, f"smtp://{self.server}", advice) from None

    @contextmanager
    def _connect(self) -> Iterator[GuardedSMTP]:
        """Connect and sign in. Raises DeliveryError, also for the network and SMTP errors in the block."""
        with enforce_request_limits(f"smtp://{self.server}"):
            tls = create_verifying_tls_context(self.ca_pem)
            implicit_tls = tls if self.security == "tls" else None
            try:
                with closing(GuardedSMTP(self.host, self.effective_port, implicit_tls)) as client:
                    if self.security == "starttls":
                        client.starttls(context=tls)
                    if self.username:
                        client.sign_in(self.username, self.password)
                    yield client
                    # The server has answered, so errors from QUIT don't matter.
                    with suppress(OSError):
                        client.quit()
            except smtplib.SMTPException as error:
                raise convert_smtp_error(error, self.server) from error

    def _offer_addresses(self, client: GuardedSMTP) -> None:
        client.ehlo_or_helo_if_needed()
        code, reply = client.mail(self.sender)
        if code != _OK:
            raise smtplib.SMTPSenderRefused(code, reply, self.sender)
        replies = {address: client.rcpt(address) for address in self.recipients}
        # A temporary refusal, such as greylisting, is retried when a notification is sent.
        if refused := {address: answer for address, answer in replies.items() if answer[0] >= 500}:
            raise smtplib.SMTPRecipientsRefused(refused)

    def _build_email(self, message: Message, key: str) -> EmailMessage:
        """The Message-ID is derived from `key`, so that it stays the same on every retry."""
        mail = EmailMessage(_POLICY)
        mail["Subject"] = truncate_as_single_line(message.title, _TITLE_MOST)
        mail["From"] = self.sender
        mail["To"] = ", ".join(self.recipients)
        mail["Date"] = format_datetime(dt.datetime.fromtimestamp(message.at_ms / 1000, dt.UTC))
        mail["Message-ID"] = f"<{key}@{self.sender.rpartition('@')[2]}>"
        # Suppresses out-of-office replies.
        mail["Auto-Submitted"] = "auto-generated"
        mail.set_content(f"{message.text}\n")
        return mail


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


def _get_recipients_error(recipients: tuple[str, ...]) -> str:
    if not recipients:
        return "Enter at least one address."
    if len(recipients) > MOST_RECIPIENTS:
        return f"Enter at most {MOST_RECIPIENTS} addresses. For more, use a mailing list."
    return next(filter(None, map(_get_email_address_error, recipients)), "")


def _get_email_address_error(text: str) -> str:
    try:
        address = Address(addr_spec=text)
        if text.isascii() and address.username and address.domain:
            return ""
    # For an invalid address, the parser can raise any of these.
    except ValueError, IndexError, AttributeError, UnboundLocalError, RecursionError, HeaderParseError:
        pass
    return f"{f'{text[:100]} is not valid. ' if text else ''}Enter an email address, such as ops@example.org."
