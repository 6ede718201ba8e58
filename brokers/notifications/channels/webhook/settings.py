"""Settings for a webhook channel."""

import re
from collections.abc import Hashable
from typing import Annotated

from msgspec import Meta

from brokers.notifications.channels.base import Authorities, Settings
from brokers.notifications.channels.checks import get_ca_certificate_error, get_url_error, get_url_origin
from brokers.notifications.channels.webhook.template import FIELDS, get_template_error

_HEADER = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
# Set by Warren itself.
_OWN = frozenset({"content-type", "content-length", "host", "connection", "idempotency-key", "warren-signature"})


class Webhook(Settings, frozen=True, kw_only=True):
    """The webhook's URL, body template and credentials."""

    url: Annotated[
        str,
        Meta(
            title="URL",
            description="Hidden after saving.",
            max_length=2000,
            extra={"secret": True},
        ),
    ]
    template: Annotated[
        str,
        Meta(
            title="Body",
            description=f"JSON template. Available variables: {', '.join(f'{{{{{name}}}}}' for name in FIELDS)}. "
            "Leave blank for the default payload.",
            max_length=20_000,
            extra={"long": True},
        ),
    ] = ""
    header: Annotated[str, Meta(title="Header", description="Optional, such as Authorization.", max_length=100)] = ""
    header_value: Annotated[
        str, Meta(title="Header value", max_length=4000, extra={"secret": True, "of": "header"})
    ] = ""
    signing_secret: Annotated[
        str,
        Meta(
            title="Signing secret",
            description="Optional. Warren signs each request with HMAC-SHA256 in the Warren-Signature header.",
            max_length=1000,
            extra={"secret": True},
        ),
    ] = ""
    ca_pem: Authorities = ""


def validate_settings(webhook: Webhook) -> dict[str, str]:
    """Return an error message for each invalid field."""
    errors = {
        "url": get_url_error(webhook.url),
        "template": get_template_error(webhook.template),
        "header": _get_header_error(webhook),
        "ca_pem": get_ca_certificate_error(webhook.ca_pem),
    }
    if not webhook.header_value.isprintable() or not webhook.header_value.isascii():
        errors["header_value"] = "The header value must be one line of ASCII characters."
    elif webhook.header and not webhook.header_value:
        errors["header_value"] = "Enter the header value."
    return {name: detail for name, detail in errors.items() if detail}


def get_destination_of_secrets(webhook: Webhook) -> Hashable:
    """Return the settings that determine where the webhook's secrets are sent.

    These are the URL's origin, the custom header's name and the CA certificates.
    """
    return get_url_origin(webhook.url), webhook.header.lower(), webhook.ca_pem


def describe_destination(webhook: Webhook) -> str:
    """Return the URL's origin. The rest of the URL may be secret."""
    return get_url_origin(webhook.url)


def _get_header_error(webhook: Webhook) -> str:
    if not webhook.header:
        return "Enter the header name." if webhook.header_value else ""
    if not _HEADER.fullmatch(webhook.header):
        return "Enter one header name, such as Authorization or X-Api-Key."
    return "Warren sets this header itself." if webhook.header.lower() in _OWN else ""
