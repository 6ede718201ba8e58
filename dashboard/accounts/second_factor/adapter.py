"""Configures allauth's multi-factor authentication to use Warren's encryption keys and host name."""

from urllib.parse import urlsplit

from allauth.core import context
from allauth.mfa.adapter import DefaultMFAAdapter
from allauth.mfa.models import Authenticator
from django.conf import settings
from django.http import HttpRequest

from brokers.registry.credentials import get_fernet
from dashboard.accounts.models import User


class SecondFactorAdapter(DefaultMFAAdapter):  # type: ignore[misc] # allauth has no types
    """Encrypts second-factor secrets, which allauth would otherwise store as plain text."""

    error_messages = {**DefaultMFAAdapter.error_messages, "incorrect_code": "The code is incorrect or has expired."}

    def encrypt(self, text: str) -> str:
        """Encrypt a secret with Warren's newest encryption key."""
        return get_fernet().encrypt(text.encode()).decode()

    def decrypt(self, encrypted_text: str) -> str:
        """Decrypt a secret. Raises InvalidToken if none of Warren's encryption keys can decrypt it."""
        return get_fernet().decrypt(encrypted_text.encode()).decode()

    def get_totp_label(self, user: User) -> str:
        """Return the name in the authenticator app. It has the host, so that users can tell installations apart."""
        return f"{user.username}@{get_public_host(context.request)}"

    def get_public_key_credential_rp_entity(self) -> dict[str, str]:
        """Return the WebAuthn relying party, which ties passkeys to Warren's public host name."""
        return {"id": get_public_host(context.request), "name": "Warren"}

    def generate_authenticator_name(self, user: User, type: str) -> str:  # noqa: A002 - allauth's signature
        return f"Passkey {Authenticator.objects.filter(user=user, type=type).count() + 1}"


def get_public_host(request: HttpRequest) -> str:
    """Return Warren's public host name. Behind a proxy, this can differ from the request's Host header."""
    return urlsplit(settings.PUBLIC_URL or f"//{request.get_host()}").hostname or ""
