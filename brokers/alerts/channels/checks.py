"""What several kinds of channel check in what a person enters. A function returns a sentence, empty if all is well."""

from __future__ import annotations

import re
import ssl
from urllib.parse import SplitResult, urlsplit

from brokers.rabbitmq.tls import pem_blocks

_IN_A_URL = re.compile(r"[!-~]+")


def url_problem(text: str) -> str:
    """Check an http or https address."""
    if not text:
        return "Enter a URL."
    parts = _split(text)
    if parts is None or parts.scheme not in {"http", "https"} or not parts.hostname:
        return "Enter a URL that starts with https:// or http://, such as https://hooks.example.org/alerts."
    if not _IN_A_URL.fullmatch(text):
        return "This URL contains a character that must be percent-encoded, such as a space."
    if "@" in parts.netloc:
        return "Remove the username and password from the URL, and enter them in their own fields."
    return ""


def authority_problem(pem: str) -> str:
    """Check certificates of authorities in PEM form."""
    if not pem:
        return ""
    try:
        if ssl.create_default_context(cadata=pem_blocks(pem)).cert_store_stats()["x509"]:
            return ""
    except (ssl.SSLError, ValueError):
        pass  # the sentence below says so
    return "Invalid PEM certificate. Paste the whole certificate, starting at -----BEGIN CERTIFICATE-----."


def origin(url: str) -> str:
    """Return scheme, host and port of an address: where secrets go."""
    parts = _split(url)
    return f"{parts.scheme}://{parts.netloc}".lower() if parts else ""


def _split(text: str) -> SplitResult | None:
    try:
        parts = urlsplit(text)
        parts.port  # noqa: B018 - raises where it is no number
    except ValueError:
        return None
    return parts
