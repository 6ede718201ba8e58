"""What an e-mail channel needs to know."""

from __future__ import annotations

import re
from collections.abc import Hashable
from email.headerregistry import Address
from typing import Annotated, Literal

from msgspec import Meta, field

from brokers.alerts.channels.base import Authorities, Settings
from brokers.alerts.channels.checks import authority_problem

PORTS = {"starttls": 587, "tls": 465, "none": 25}
MOST_RECIPIENTS = 50
_HOST = re.compile(r"[A-Za-z0-9._:\[\]-]+|[^\x00-\x7f\s]+")


class Email(Settings, frozen=True, kw_only=True):
    """An SMTP server, and who writes to whom."""

    host: Annotated[str, Meta(title="SMTP server", description="Hostname or IP address.", max_length=255)]
    security: Annotated[
        Literal["starttls", "tls", "none"],
        Meta(
            title="Encryption",
            description=(
                "Use “starttls” or “tls”. The option “none” sends email unencrypted, so use it only on a trusted "
                "network."
            ),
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
    def real_port(self) -> int:
        """The port that is used."""
        return self.port or PORTS[self.security]


def problems(email: Email) -> dict[str, str]:
    """Return a sentence for each field that can't be used."""
    errors = {
        "host": "" if _HOST.fullmatch(email.host) else "Enter the SMTP server's hostname, such as smtp.example.org.",
        "from": _address_problem(email.sender),
        "to": next(filter(None, map(_address_problem, email.recipients)), ""),
        "username": "Enter the username." if email.password and not email.username else "",
        "password": "Enter the password." if email.username and not email.password else "",
        "ca_pem": authority_problem(email.ca_pem),
    }
    if not email.recipients:
        errors["to"] = "Enter at least one address."
    elif len(email.recipients) > MOST_RECIPIENTS:
        errors["to"] = f"Enter at most {MOST_RECIPIENTS} addresses. For more, use a mailing list."
    return {name: sentence for name, sentence in errors.items() if sentence}


def place(email: Email) -> Hashable:
    """Return where the password goes, and how hidden."""
    return email.host.lower(), email.real_port, email.security, email.ca_pem


def describe(email: Email) -> str:
    """Name the recipients on a line."""
    first, *others = email.recipients
    return f"{first} and {len(others)} more" if others else first


def _address_problem(text: str) -> str:
    try:
        address = Address(addr_spec=text)
        if text.isascii() and address.username and address.domain:
            return ""
    except (ValueError, IndexError):  # the parser raises either for text that is no address
        pass
    return f"{f'{text[:100]} is not valid. ' if text else ''}Enter an email address, such as ops@example.org."
