"""Builds the TLS context for audit log forwarding. The files are read for each batch, so renewals need no restart."""

import ssl
from pathlib import Path

from django.conf import settings

from brokers.notifications.channels.base import DeliveryError
from brokers.rabbitmq.http.tls import create_verifying_tls_context, load_client_certificate

CA_FILE, CERT_FILE, KEY_FILE = (f"WARREN_AUDIT_FORWARD_{name}_FILE" for name in ("CA", "CERT", "KEY"))


def build_forwarding_tls_context() -> ssl.SSLContext:
    """Raises DeliveryError if a file is missing or invalid."""
    ca, certificate, key = map(_read_file, (CA_FILE, CERT_FILE, KEY_FILE))
    try:
        context = create_verifying_tls_context(ca)
    except ssl.SSLError, ValueError:
        raise DeliveryError(f"{CA_FILE} must contain a CA certificate in PEM format.") from None
    try:
        if certificate or key:
            load_client_certificate(context, certificate, key)
    except OSError, ValueError:
        raise DeliveryError(
            f"{CERT_FILE} and {KEY_FILE} must contain a certificate and its unencrypted key in PEM format."
        ) from None
    return context


def _read_file(setting: str) -> str:
    path = getattr(settings, setting)
    try:
        return Path(path).read_text(errors="replace") if path else ""
    except OSError as error:
        raise DeliveryError(f"Could not read {setting}: {error.strerror}.") from error
