"""Re-encrypts second-factor secrets when the encryption key is rotated.

Passkeys are not affected, because Warren stores only their public keys.
"""

from __future__ import annotations

from allauth.mfa.models import Authenticator
from cryptography.fernet import InvalidToken

from brokers.registry.credentials import get_fernet

# The encrypted key in `Authenticator.data`, by type.
_SECRETS = {Authenticator.Type.TOTP: "secret", Authenticator.Type.RECOVERY_CODES: "seed"}


def list_undecryptable_factors() -> list[str]:
    """Return a phrase such as "the second factor of alice" for each user whose secret can't be decrypted."""
    rows = Authenticator.objects.filter(type__in=_SECRETS).select_related("user")
    return sorted({f"the second factor of {row.user.username}" for row in rows if not can_decrypt_secret(row)})


def can_decrypt_secret(row: Authenticator) -> bool:
    """Return whether the secret stored in an `Authenticator` row can be decrypted."""
    try:
        get_fernet().decrypt(row.data.get(_SECRETS[row.type], "").encode())
    except InvalidToken:
        return False
    return True
