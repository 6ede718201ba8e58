"""Asks for Warren's public URL and stores it, for the setup checklist and the form for a new channel."""

import ipaddress
import re
from urllib.parse import urlsplit

from django.conf import settings
from django.core.exceptions import ValidationError
from django.http import HttpRequest

from brokers.notifications.channels.checks import get_url_origin
from brokers.notifications.text.public_url import load_link_origin, store_link_origin
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.rights import Role
from dashboard.core.forms import fields

_INVALID = "Enter a URL such as https://warren.example.org."
# Django's URLValidator rejects intranet hosts without a dot.
_AUTHORITY = re.compile(r"(?:[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*\.?|\[[0-9a-f:.]+\])(?::[1-9][0-9]*)?")
_DEFAULT_PORTS = {"http": 80, "https": 443}


class PublicUrlField(fields.Text):
    """Warren's URL, which is cleaned to its origin. If it isn't `required`, it can be left blank."""

    def __init__(self, label: str, *, required: bool = False, initial: str = "") -> None:
        super().__init__(
            label,
            "The URL at which your team opens Warren. Only links in notifications use it.",
            mono=True,
            max_length=300,
            attrs={"inputmode": "url", "autocapitalize": "none", "spellcheck": "false"},
            error_messages={"required": _INVALID},
            required=required,
            initial=initial,
        )

    def clean(self, value: object) -> str:
        url = super().clean(value)
        return parse_origin(url, settings.WARREN_BASE_PATH) if url else ""


def suggest_public_url(request: HttpRequest) -> str:
    """Prefer the URL in the browser, because a proxy can change the scheme and the Host header."""
    origin = f"{request.scheme}://{request.get_host()}"
    # A link from another site must not choose the suggestion.
    if request.headers.get("Sec-Fetch-Site") == "same-origin" and "Referer" in request.headers:
        origin = get_url_origin(request.headers["Referer"])
    return origin + settings.WARREN_BASE_PATH


def set_public_url(actor: Actor, origin: str) -> None:
    """Store a validated origin, or remove it if empty. Raises ActionRefusedError if the environment sets one."""
    before = load_link_origin()
    action = "setup.set_public_url" if origin else "setup.remove_public_url"
    with act(actor, action, needs=Role.ADMINISTRATOR, subject=origin or before or "Public URL") as done:
        if settings.PUBLIC_URL:
            raise ActionRefusedError("WARREN_TRUSTED_ORIGINS sets the public URL. Change that variable instead.")
        store_link_origin(origin)
        done.record_change({"public_url": before}, {"public_url": origin})


def parse_origin(url: str, base_path: str) -> str:
    """Return the scheme, host and port of Warren's URL, which may omit the base path. Raises ValidationError."""
    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise ValidationError(_INVALID) from None
    if parts.scheme not in _DEFAULT_PORTS or not url.isprintable():
        raise ValidationError(_INVALID)
    if "@" in parts.netloc:
        raise ValidationError("Remove the username and password. Every notification would include them.")
    if not parts.netloc.isascii():
        raise ValidationError("Enter the host in its ASCII form, which starts with xn--.")
    authority = parts.netloc.lower()
    if not _AUTHORITY.fullmatch(authority) or _is_unspecified_address(parts.hostname or ""):
        raise ValidationError(_INVALID)
    if port == _DEFAULT_PORTS[parts.scheme]:
        authority = authority.removesuffix(f":{port}")
    origin = f"{parts.scheme}://{authority}"
    if parts.query or parts.fragment or parts.path.rstrip("/") not in {"", base_path}:
        raise ValidationError(f"Enter only {origin}{base_path}. To use another path, set WARREN_BASE_PATH.")
    return origin


def _is_unspecified_address(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_unspecified
    except ValueError:
        return False
