"""Parses the WARREN_AUDIT_FORWARD setting.

This module must not use Django, because the settings module imports it.
"""

from dataclasses import dataclass, field, replace
from urllib.parse import parse_qsl, urlsplit

from brokers.core.units.sizes import parse_size

STDOUT = "stdout"
_DEFAULT_PORTS = {"syslog": 514, "syslog+tls": 6514, "http": 80, "https": 443}
_FORMATS = "Use stdout, syslog://HOST:PORT, syslog+tls://HOST:PORT, or an http:// or https:// URL."
# By default, rsyslog cuts a message after 8,096 bytes, and the sender can't detect that.
_DEFAULT_MAX_SIZE = 8000
_SMALLEST_MAX_SIZE = 2000


@dataclass(frozen=True, slots=True)
class Destination:
    """Where audit log entries are forwarded. Display `label`, not `url`, because a webhook URL can contain a secret."""

    scheme: str
    host: str = ""
    port: int = 0
    url: str = field(default="", repr=False)
    # Syslog only: whether messages have a length prefix (RFC 6587), and their maximum size in bytes.
    counts_octets: bool = False
    max_size: int = _DEFAULT_MAX_SIZE
    has_unknown_options: bool = field(default=False, repr=False)

    @property
    def uses_tls(self) -> bool:
        return self.scheme in {"syslog+tls", "https"}

    @property
    def label(self) -> str:
        """A display name for the destination, which omits the URL's path and query string."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return "standard output" if self.scheme == STDOUT else f"{self.scheme}://{host}:{self.port}"


def parse_destination(text: str) -> Destination | None:
    """Parse the value of WARREN_AUDIT_FORWARD, or return None if it is empty.

    Raises ValueError if it is invalid. The error message omits the URL, which may contain a secret.
    """
    if not text:
        return None
    if text == STDOUT:
        return Destination(STDOUT)
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        raise ValueError(f"The host or port is invalid. {_FORMATS}") from None
    if "udp" in parts.scheme:
        raise ValueError(f"UDP is not supported, because Warren couldn't detect lost entries. {_FORMATS}")
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname:
        raise ValueError(_FORMATS)
    if not text.isascii() or not text.isprintable() or " " in text:
        raise ValueError("Percent-encode spaces and special characters in the URL.")
    if parts.username is not None:
        raise ValueError("Remove the credentials from the URL, and set WARREN_AUDIT_FORWARD_AUTHORIZATION instead.")
    destination = Destination(parts.scheme, parts.hostname, port or _DEFAULT_PORTS[parts.scheme], text)
    return _apply_syslog_options(destination, parts.query) if parts.scheme.startswith("syslog") else destination


def _apply_syslog_options(destination: Destination, query: str) -> Destination:
    options = dict(parse_qsl(query, keep_blank_values=True))
    framing = options.get("framing", "octet-counted" if destination.uses_tls else "newline")
    if framing not in {"octet-counted", "newline"}:
        raise ValueError("framing must be octet-counted or newline.")
    try:
        max_size = int(parse_size(options.get("max_size", _DEFAULT_MAX_SIZE)))
    except ValueError as error:
        raise ValueError(f"max_size: {error}") from None
    if max_size < _SMALLEST_MAX_SIZE:
        raise ValueError("max_size must be at least 2kB.")
    return replace(
        destination,
        counts_octets=framing == "octet-counted",
        max_size=max_size,
        has_unknown_options=bool(options.keys() - {"framing", "max_size"}),
    )
