"""Compresses and encrypts message content with a data key, which is itself encrypted with the installation's key."""

import os
from functools import lru_cache
from typing import Final

import msgspec
import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.fernet import InvalidToken
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from django.conf import settings

from brokers.registry.credentials import get_fernet

_NONCE_SIZE: Final = 12


def create_sealed_key() -> bytes:
    return get_fernet().encrypt(AESGCM.generate_key(256))


def find_cipher(sealed_key: bytes | memoryview) -> AESGCM | None:
    """Return a data key's cipher, or None if the key that encrypted it is not in the installation's key list."""
    return _decrypt_key(bytes(sealed_key), tuple(settings.WARREN_SECRET_KEYS))


def seal(cipher: AESGCM, value: object) -> bytes:
    nonce = os.urandom(_NONCE_SIZE)
    return nonce + cipher.encrypt(nonce, zstandard.compress(msgspec.msgpack.encode(value), 1), None)


def unseal[T](cipher: AESGCM, sealed: bytes | memoryview, kind: type[T]) -> T:
    """Reverse `seal`. Raises InvalidTag if the data is damaged."""
    return msgspec.msgpack.decode(zstandard.decompress(_decrypt(cipher, sealed)), type=kind)


def is_intact(cipher: AESGCM, sealed: bytes | memoryview) -> bool:
    try:
        _decrypt(cipher, sealed)
    except InvalidTag:
        return False
    return True


def _decrypt(cipher: AESGCM, sealed: bytes | memoryview) -> bytes:
    data = memoryview(sealed)
    if len(data) < _NONCE_SIZE:
        raise InvalidTag
    return cipher.decrypt(data[:_NONCE_SIZE], data[_NONCE_SIZE:], None)


@lru_cache(maxsize=256)
def _decrypt_key(sealed_key: bytes, keys: tuple[str, ...]) -> AESGCM | None:
    try:
        return AESGCM(get_fernet(keys).decrypt(sealed_key))
    except InvalidToken:
        return None
