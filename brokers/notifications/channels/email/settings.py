"""Settings for an email channel."""

import re
from collections.abc import Hashable
from email.errors import HeaderParseError
from email.headerregistry import Address
from typing import Annotated, Literal

from msgspec import Meta, field

from brokers.notifications.channels.base import Authorities, Settings
from brokers.notifications.channels.checks import get_ca_certificate_error

PORTS = {"starttls": 587, "tls": 465, "none": 25}
MOST_RECIPIENTS = 50
_HOST = re.compile(r"[A-Za-z0-9._:\[\]-]+|[^\x00-\x7f\s]+")


class Email(Settings, frozen=True, kw_only=True):
    """The SMTP server, sender and recipients."""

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
            description="Enter 0 to use the default port: 587 for “starttls”, 465 for “tls” or 25 for “none”.",
            ge=0,
            le=65535,
        ),
    ] = 0
    username: Annotated[str, Meta(title="Username", description="Optional.", max_length=255)] = ""
    password: Annotated[str, Meta(title="Password", max_length=1000, extra={"secret": True, "of": "username"})] = ""
    sender: Annotated[str, Meta(title="From", description="The sender's email address.", max_length=320)] = field(
        name="from"
    )
    recipients: Annotated[
        tuple[str, ...], Meta(title="To", description="One or more email addresses, separated by commas.")
    ] = field(name="to")
    ca_pem: Authorities = ""

    @property
    def effective_port(self) -> int:
        """The configured port, or the default for the encryption mode."""
        return self.port or PORTS[self.security]


def validate_settings(email: Email) -> dict[str, str]:
    """Return an error message for each invalid field."""
    errors = {
        "host": "" if _HOST.fullmatch(email.host) else "Enter the SMTP server's hostname, such as smtp.example.org.",
        "from": _get_email_address_error(email.sender),
        "to": next(filter(None, map(_get_email_address_error, email.recipients)), ""),
        "username": "Enter the username." if email.password and not email.username else "",
        "password": "Enter the password." if email.username and not email.password else "",
        "ca_pem": get_ca_certificate_error(email.ca_pem),
    }
    if not email.recipients:
        errors["to"] = "Enter at least one address."
    elif len(email.recipients) > MOST_RECIPIENTS:
        errors["to"] = f"Enter at most {MOST_RECIPIENTS} addresses. For more, use a mailing list."
    return {name: detail for name, detail in errors.items() if detail}


def get_destination_of_secrets(email: Email) -> Hashable:
    """Return the server that receives the password, and its encryption settings."""
    return email.host.lower(), email.effective_port, email.security, email.ca_pem


def describe_destination(email: Email) -> str:
    """Return a one-line summary of the recipients."""
    first, *others = email.recipients
    return f"{first} and {len(others)} more" if others else first


def _get_email_address_error(text: str) -> str:
    try:
        address = Address(addr_spec=text)
        if text.isascii() and address.username and address.domain:
            return ""
    # For an invalid address, the parser can raise any of these.
    except ValueError, IndexError, AttributeError, UnboundLocalError, RecursionError, HeaderParseError:
        pass
    return f"{f'{text[:100]} is not valid. ' if text else ''}Enter an email address, such as ops@example.org."
