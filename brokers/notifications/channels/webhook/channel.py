"""The webhook channel, which posts JSON to a URL and can sign each request."""

import hmac
import json
import re
from collections.abc import Hashable
from functools import partial
from typing import Annotated, override

from msgspec import Meta

from brokers.core import clock
from brokers.jobs.periodic.parts import run_part
from brokers.notifications.channels.base import Authorities, Settings
from brokers.notifications.channels.checks import get_ca_certificate_error, get_url_error, get_url_origin
from brokers.notifications.channels.connection_check import check_url
from brokers.notifications.channels.outgoing import post
from brokers.notifications.channels.webhook.template import (
    FIELDS,
    build_default_payload,
    get_template_error,
    render_body,
)
from brokers.notifications.message import Message

_HEADER = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
# Set by Warren itself.
_OWN = frozenset({"content-type", "content-length", "host", "connection", "idempotency-key", "warren-signature"})


class Webhook(Settings, frozen=True, kw_only=True):
    """The webhook's URL, body template and credentials."""

    name = "webhook"
    label = "Webhook"
    summary = "Send JSON to a URL with HTTP POST."

    url: Annotated[
        str, Meta(title="URL", description="Hidden after saving.", max_length=2000, extra={"input": "secret"})
    ]
    template: Annotated[
        str,
        Meta(
            title="Body",
            description=f"JSON template. Available variables: {', '.join(f'{{{{{name}}}}}' for name in FIELDS)}. "
            "Leave blank for the default payload.",
            max_length=20_000,
            extra={"input": "long"},
        ),
    ] = ""
    header: Annotated[str, Meta(title="Header", description="Optional, such as Authorization.", max_length=100)] = ""
    header_value: Annotated[
        str, Meta(title="Header value", max_length=4000, extra={"input": "secret", "of": "header"})
    ] = ""
    signing_secret: Annotated[
        str,
        Meta(
            title="Signing secret",
            description="Optional. Warren signs each request with HMAC-SHA256 in the Warren-Signature header.",
            max_length=1000,
            extra={"input": "secret"},
        ),
    ] = ""
    ca_pem: Authorities = ""

    @override
    def validate(self) -> dict[str, str]:
        return {
            "url": get_url_error(self.url),
            "template": get_template_error(self.template),
            "header": self._get_header_error(),
            "header_value": self._get_header_value_error(),
            "ca_pem": get_ca_certificate_error(self.ca_pem),
        }

    @override
    def get_destination_of_secrets(self) -> Hashable:
        return get_url_origin(self.url), self.header.lower(), self.ca_pem

    @override
    def describe(self) -> str:
        """Return the URL's origin. The rest of the URL may be secret."""
        return get_url_origin(self.url)

    @override
    def check(self) -> None:
        check_url(self.url, self.ca_pem)

    @override
    def send(self, message: Message, key: str) -> str:
        content = self._render_content(message, key)
        headers = {"Content-Type": "application/json", "Idempotency-Key": key}
        if self.header:
            headers[self.header] = self.header_value
        if self.signing_secret:
            headers["Warren-Signature"] = _sign_body(self.signing_secret, content, int(clock.now_s()))
        # Some webhooks confirm with a web page, and a retry would notify again.
        return post(self.url, content, headers, self.ca_pem, allow_web_page=True)

    def _render_content(self, message: Message, key: str) -> bytes:
        render = partial(render_body, self.template, message, key)
        if not message.is_simplified:
            return render()
        # The receiver may understand only the template's format, so the default payload is the last resort.
        content = run_part("Webhook template", 0, render, default=None)
        return content or json.dumps(build_default_payload(message, key)).encode()

    def _get_header_error(self) -> str:
        if not self.header:
            return "Enter the header name." if self.header_value else ""
        if not _HEADER.fullmatch(self.header):
            return "Enter one header name, such as Authorization or X-Api-Key."
        return "Warren sets this header itself." if self.header.lower() in _OWN else ""

    def _get_header_value_error(self) -> str:
        if not self.header_value.isprintable() or not self.header_value.isascii():
            return "The header value must be one line of ASCII characters."
        return "Enter the header value." if self.header and not self.header_value else ""


def _sign_body(secret: str, content: bytes, at_s: int) -> str:
    """Return the Warren-Signature header, a timestamp and an HMAC such as `t=1700000000,v1=…`."""
    signed = hmac.digest(secret.encode(), f"{at_s}.".encode() + content, "sha256")
    return f"t={at_s},v1={signed.hex()}"
