"""Checks the encryption keys against the database. Both checks raise DatabaseError."""

import stat
from pathlib import Path

from django.conf import settings

from dashboard.common.process_checks.finding import Finding
from dashboard.core.config import environment as env
from dashboard.core.config.keys.fingerprints import list_own_fingerprints
from dashboard.core.config.keys.required import WrongKeysError, verify_and_record_keys, verify_data_is_readable


def check_key_matches_database() -> Finding:
    """Compare key fingerprints with the database and the running processes."""
    try:
        verify_and_record_keys()
    except WrongKeysError as error:
        return Finding("Keys", error.detail, error.remedy)
    return Finding("Keys", f"The key list matches the database. Fingerprints: {', '.join(list_own_fingerprints())}.")


def check_encryption_keys() -> Finding:
    """Decrypt every encrypted value, and check that other users of this machine can't read the key file."""
    try:
        needed = verify_data_is_readable()
    except WrongKeysError as error:
        return Finding("Keys", error.detail, error.remedy)
    path = Path(settings.WARREN_DATA_DIR) / "secret-keys"
    if not env.get_text("WARREN_SECRET_KEYS") and path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO):
        return Finding("Keys", f"Other users of this machine can read {path}.", f"chmod 600 {path}")
    old = ", ".join(sorted(needed - {list_own_fingerprints()[0]}))
    unfinished = f" Some need an old key ({old}) until you run `rotate_keys`." if old else ""
    own = ", ".join(list_own_fingerprints())
    return Finding("Keys", f"All stored credentials can be decrypted.{unfinished} Fingerprints: {own}.")
