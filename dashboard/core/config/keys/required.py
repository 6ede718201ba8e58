"""Decides whether this process's keys may be used with the database."""

import logging
from collections.abc import Collection

from django.db import DEFAULT_DB_ALIAS, transaction

from dashboard.core.config.data_folder import COMMAND
from dashboard.core.config.keys.fingerprints import describe_keys, identify_key, list_own_fingerprints
from dashboard.core.config.keys.models import RequiredKey
from dashboard.core.config.keys.processes import find_running_process
from dashboard.core.config.keys.registry import ARCHIVE_KEYS, BROKER_CREDENTIALS, read_key_usage

logger = logging.getLogger(__name__)

ADD_KEY = "Add the missing key to the key list (WARREN_SECRET_KEYS, or the secret-keys file in the data folder)."
ADD_KEY_OR_DISCARD = (
    f"{ADD_KEY} If the key is lost, `{COMMAND} rotate_keys --discard-unreadable` deletes what it encrypted."
)


class WrongKeysError(Exception):
    """This process's keys don't fit the database or the other processes."""

    def __init__(self, detail: str, remedy: str) -> None:
        super().__init__(f"{detail} {remedy}")
        self.detail, self.remedy = detail, remedy


def verify_and_record_keys() -> None:
    """Raise WrongKeysError unless this process can use its keys, and record the key that it encrypts with.

    Values are decrypted only if no fingerprint is recorded yet, or if a recorded key is missing. The archive's keys are
    always decrypted, because the archive has the only copy of its messages.
    """
    own, recorded = list_own_fingerprints(), load_required_keys()
    if not recorded:
        required = verify_keys_for_upgrade()
    elif recorded <= set(own):
        required = recorded | verify_archive_is_readable()
    else:
        required = verify_data_is_readable()
    if other := find_running_process(lambda theirs: own[0] not in theirs or theirs[0] not in own):
        if other.fingerprints[0] not in own:
            raise WrongKeysError(
                f"Warren's {other.process} encrypts with {describe_keys(other.fingerprints[:1])}.", ADD_KEY
            )
        raise WrongKeysError(
            f"This process would encrypt with {describe_keys(own[:1])}, which Warren's {other.process} doesn't have.",
            "Add the new key at the end of the key list and restart every process. Then put it first.",
        )
    if required | {own[0]} != recorded:
        record_required_keys(required | {own[0]}, replacing=recorded)


def verify_keys_for_upgrade() -> set[str]:
    """Return the keys that the data needs. Raises WrongKeysError.

    If a key was lost and the credentials were entered again, the values that the lost key left behind must not stop
    the upgrade.
    """
    usage = read_key_usage()
    if usage.unreadable:
        credentials = BROKER_CREDENTIALS.iter_ciphertexts(DEFAULT_DB_ALIAS)
        if not usage.keys or not all(identify_key(ciphertext) for _, ciphertext in credentials):
            raise WrongKeysError(usage.describe_unreadable(), ADD_KEY_OR_DISCARD)
        verify_archive_is_readable()
        logger.warning("%s %s", usage.describe_unreadable(), ADD_KEY_OR_DISCARD)
    return usage.keys


def verify_archive_is_readable() -> set[str]:
    """Return the fingerprints of the keys that the stored messages need. Raises WrongKeysError."""
    usage = read_key_usage(fields=[ARCHIVE_KEYS])
    if usage.unreadable:
        raise WrongKeysError(usage.describe_unreadable(), ADD_KEY_OR_DISCARD)
    return usage.keys


def verify_data_is_readable() -> set[str]:
    """Decrypt every value, and return the fingerprints of the keys that this took. Raises WrongKeysError."""
    usage, recorded = read_key_usage(), load_required_keys()
    missing = recorded - set(list_own_fingerprints())
    expected = f"The database uses {describe_keys(missing)}." if missing else ""
    if usage.unreadable:
        raise WrongKeysError(f"{usage.describe_unreadable()} {expected}".strip(), ADD_KEY_OR_DISCARD)
    # Before the first secret is stored, only the fingerprints show that a key belongs to another installation.
    if missing and missing == recorded and not usage.keys:
        raise WrongKeysError(expected, ADD_KEY_OR_DISCARD)
    return usage.keys


def load_required_keys() -> set[str]:
    return set(RequiredKey.objects.values_list("fingerprint", flat=True))


def record_required_keys(fingerprints: Collection[str], *, replacing: Collection[str]) -> None:
    with transaction.atomic():
        RequiredKey.objects.filter(pk__in=replacing).exclude(pk__in=fingerprints).delete()
        RequiredKey.objects.bulk_create((RequiredKey(key) for key in sorted(fingerprints)), ignore_conflicts=True)
