"""Identifies keys without revealing them."""

import base64
import hashlib
from collections.abc import Iterable

from cryptography.fernet import Fernet, InvalidToken
from django.conf import settings


def compute_fingerprint(key: str) -> str:
    return hashlib.blake2b(base64.urlsafe_b64decode(key), digest_size=6, person=b"warren-key-id").hexdigest()


def list_own_fingerprints() -> list[str]:
    """Return the fingerprints of this process's keys. The first key encrypts."""
    return [compute_fingerprint(key) for key in settings.WARREN_SECRET_KEYS]


def identify_key(ciphertext: bytes) -> str | None:
    """Return the fingerprint of the configured key that decrypts a value, or None if no key does."""
    for key in settings.WARREN_SECRET_KEYS:
        try:
            Fernet(key).decrypt(ciphertext)
        except InvalidToken:
            continue
        return compute_fingerprint(key)
    return None


def describe_keys(fingerprints: Iterable[str]) -> str:
    """Return text such as `key 1f2e3d4c5b6a (number 2 in the key list)`."""
    own = list_own_fingerprints()
    return " and ".join(
        f"key {key} ({f'number {own.index(key) + 1}' if key in own else 'not'} in the key list)"
        for key in sorted(fingerprints)
    )
