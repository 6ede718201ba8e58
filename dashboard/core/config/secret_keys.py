"""Loads the encryption keys from the environment or a key file, which is created at the first start.

Broker credentials are encrypted with MultiFernet: the first key encrypts, and any key decrypts. Django's signing keys
are derived from the same keys, so there is only one secret to back up and rotate.
"""

import base64
import hashlib
import os
from pathlib import Path

from cryptography.fernet import Fernet
from django.core.exceptions import ImproperlyConfigured

from brokers.core import clock
from dashboard.core.config.data_folder import COMMAND, describe_unusable_folder


def load_keys(environment: str | None, path: Path) -> list[str]:
    """Return the Fernet keys, newest first.

    `environment` is the value of WARREN_SECRET_KEYS, with keys separated by spaces or commas. If it is empty, the keys
    come from the file at `path`, which is created with mode 0600 if it is missing. Raises ImproperlyConfigured if a key
    is malformed, or if the file can't be read or created.
    """
    try:
        text = environment or _read_or_create_key_file(path)
    except OSError as error:
        raise ImproperlyConfigured(describe_unusable_folder(path.parent, error)) from error
    keys = text.replace(",", " ").split()
    source = "WARREN_SECRET_KEYS" if environment else str(path)
    for number, key in enumerate(keys, start=1):
        try:
            Fernet(key)
        except ValueError as error:
            raise ImproperlyConfigured(
                f"Key {number} in {source} is not a Fernet key (32 bytes in URL-safe base64). "
                f"`{COMMAND} make_key` prints a new one."
            ) from error
    if not keys:
        raise ImproperlyConfigured(f"{source} contains no key. `{COMMAND} make_key` prints a new one.")
    return keys


def derive_signing_key(key: str) -> str:
    """Derive Django's signing key from a Fernet key with a one-way hash."""
    digest = hashlib.blake2b(base64.urlsafe_b64decode(key), person=b"warren-django").digest()
    return base64.urlsafe_b64encode(digest).decode()


def _read_or_create_key_file(path: Path) -> str:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        return _read_key_file(path)
    key = Fernet.generate_key().decode()
    try:
        with os.fdopen(descriptor, "w") as file:
            file.write(key + "\n")
            file.flush()
            # Flush the key to disk, because nothing stored from now on can be decrypted without it.
            os.fsync(file.fileno())
    except OSError:
        # If the disk is full, remove the empty file. The next start would mistake it for a lost key.
        path.unlink()
        raise
    return key


def _read_key_file(path: Path) -> str:
    """Read the key file, waiting up to a second in case another process has created it but not yet written it."""
    end = clock.monotonic() + 1
    while not (text := path.read_text()) and clock.monotonic() < end:
        clock.sleep(0.01)
    return text
