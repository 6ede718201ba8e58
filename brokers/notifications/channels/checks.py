"""Validation helpers shared by several channel types."""

import re
import ssl
from urllib.parse import SplitResult, urlsplit

from brokers.rabbitmq.http.tls import extract_pem_blocks

_IN_A_URL = re.compile(r"[!-~]+")


def get_url_error(text: str) -> str:
    """Return an error message if the text is not a valid HTTP(S) URL, or an empty string."""
    if not text:
        return "Enter a URL."
    parts = _split_url(text)
    if parts is None or parts.scheme not in {"http", "https"} or not parts.hostname:
        return "Enter a URL that starts with https:// or http://, such as https://hooks.example.org/alerts."
    if not _IN_A_URL.fullmatch(text):
        return "This URL contains a character that must be percent-encoded, such as a space."
    if "@" in parts.netloc:
        return "Remove the username and password from the URL, and enter them in their own fields."
    return ""


def get_ca_certificate_error(pem: str) -> str:
    """Return an error message if the PEM certificates are invalid, or an empty string."""
    if not pem:
        return ""
    try:
        if ssl.create_default_context(cadata=extract_pem_blocks(pem)).cert_store_stats()["x509"]:
            return ""
    except ssl.SSLError, ValueError:
        pass  # reported below
    return "Invalid PEM certificate. Paste the whole certificate, starting at -----BEGIN CERTIFICATE-----."


def get_credential_errors(username: str, password: str) -> dict[str, str]:
    return {
        "username": "Enter the username." if password and not username else "",
        "password": "Enter the password." if username and not password else "",
    }


def get_url_origin(url: str) -> str:
    """Return the scheme, host and port of a URL."""
    parts = _split_url(url)
    return f"{parts.scheme}://{parts.netloc}".lower() if parts else ""


def _split_url(text: str) -> SplitResult | None:
    try:
        parts = urlsplit(text)
        parts.port  # noqa: B018 - raises where it is no number
    except ValueError:
        return None
    return parts
