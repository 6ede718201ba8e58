"""The form that confirms Warren's public URL."""

import ipaddress
import re
from urllib.parse import urlsplit

from django.conf import settings
from django.core.exceptions import ValidationError

from dashboard.core.forms import fields
from dashboard.core.forms.base import Form

_INVALID = "Enter a URL such as https://warren.example.org."
# Django's URLValidator rejects intranet hosts without a dot.
_AUTHORITY = re.compile(r"(?:[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*\.?|\[[0-9a-f:.]+\])(?::[1-9][0-9]*)?")
_DEFAULT_PORTS = {"http": 80, "https": 443}


class PublicUrlForm(Form):
    url = fields.Text(
        "URL",
        "The URL at which your team opens Warren. Only links in notifications use it.",
        mono=True,
        max_length=300,
        attrs={"inputmode": "url", "autocapitalize": "none", "spellcheck": "false"},
    )

    def clean_url(self) -> str:
        return parse_origin(self.cleaned_data["url"], settings.WARREN_BASE_PATH)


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
