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

    host: Annotated[str, Meta(title="SMTP server", description="Its name or address.", max_length=255)]
    security: Annotated[
        Literal["starttls", "tls", "none"],
        Meta(
            title="Encryption",
            description="tls encrypts from the start, starttls soon after. Choose none only in your own network.",
        ),
    ] = "starttls"
    port: Annotated[
        int, Meta(title="Port", description="0: the usual one (starttls 587, tls 465, none 25).", ge=0, le=65535)
    ] = 0
    username: Annotated[str, Meta(title="User", description="Empty: Warren does not sign in.", max_length=255)] = ""
    password: Annotated[str, Meta(title="Password", max_length=1000, extra={"secret": True, "of": "username"})] = ""
    sender: Annotated[str, Meta(title="From", description="The address that it comes from.", max_length=320)] = field(
        name="from"
    )
    recipients: Annotated[
        tuple[str, ...], Meta(title="To", description="One or more addresses, with commas between them.")
    ] = field(name="to")
    ca_pem: Authorities = ""

    @property
    def real_port(self) -> int:
        """The port that is used."""
        return self.port or PORTS[self.security]


def problems(email: Email) -> dict[str, str]:
    """Return a sentence for each field that can't be used."""
    errors = {
        "host": "" if _HOST.fullmatch(email.host) else "Enter the name of the SMTP server, as smtp.example.org.",
        "from": _address_problem(email.sender),
        "to": next(filter(None, map(_address_problem, email.recipients)), ""),
        "username": "A password needs its user." if email.password and not email.username else "",
        "password": "Enter the user's password." if email.username and not email.password else "",
        "ca_pem": authority_problem(email.ca_pem),
    }
    if not email.recipients:
        errors["to"] = "Enter at least one address."
    elif len(email.recipients) > MOST_RECIPIENTS:
        errors["to"] = f"Enter at most {MOST_RECIPIENTS} addresses; a mailing list takes more."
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
    return f"{text[:100] or 'Nothing'} is no e-mail address; enter one as ops@example.org."
