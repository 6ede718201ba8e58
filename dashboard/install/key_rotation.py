"""Re-encrypts stored values with the first key, and discards the values of a lost key."""

from collections.abc import Sequence
from dataclasses import dataclass

from django.db import DEFAULT_DB_ALIAS, transaction

from brokers.messages.index.store import can_decrypt, delete_scans
from brokers.messages.models import ArchivedMessage, ArchiveKey, Scan, ScanKind
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.segments import delete_segments
from brokers.registry.credentials import get_fernet
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.core.config.keys.fingerprints import describe_keys, identify_key, list_own_fingerprints
from dashboard.core.config.keys.processes import find_running_process
from dashboard.core.config.keys.registry import BROKER_CREDENTIALS, ENCRYPTED_FIELDS, EncryptedField
from dashboard.core.config.keys.required import (
    ADD_KEY,
    WrongKeysError,
    load_required_keys,
    record_required_keys,
    verify_data_is_readable,
)
from dashboard.install.message_loss import MessageLoss, count_losses, find_unreadable_segments, require_confirmed_loss
from dashboard.install.reindexing import reset_archive_indexes

_RESTART = "Restart every process with the new key first in the key list, then run this command again."


@dataclass(frozen=True, slots=True)
class RotationOutcome:
    """The number of brokers with credentials, the number of all values, and a message for each discarded value."""

    brokers: int
    values: int
    discarded: list[str]
    # True if no value needed another key than the first.
    was_current: bool


def rotate_keys(*, discard_unreadable: bool, expected_messages: int = 0) -> RotationOutcome:
    """Re-encrypt every value with the first key. Warren can keep running.

    Raises WrongKeysError and UnconfirmedLossError.
    """
    first = list_own_fingerprints()[0]
    was_current = not discard_unreadable and verify_data_is_readable() == {first}
    if other := find_running_process(lambda theirs: theirs[0] != first):
        raise WrongKeysError(
            f"Warren's {other.process} still encrypts with {describe_keys(other.fingerprints[:1])}.", _RESTART
        )
    _confirm_unreadable_messages(expected_messages)
    recorded = load_required_keys()
    intent = {"fingerprint": first, "previous": sorted(recorded - {first}), "discard_unreadable": discard_unreadable}
    with act(get_command_line_actor(), "broker.rotate_keys", needs=None, intent=intent) as running:
        with transaction.atomic():
            discarded = discard_unreadable_values(expected_messages) if discard_unreadable else []
            running.add_details(discarded=discarded)
            # If the rotation is interrupted, the data needs both the old keys and the new one.
            record_required_keys(list_own_fingerprints(), replacing=recorded)
        _retire_archive_keys(first)
        counts = {field: _reencrypt_field(field) for field in ENCRYPTED_FIELDS}
        if old := verify_data_is_readable() - {first}:
            raise WrongKeysError(f"A value was encrypted with {describe_keys(old)} during the rotation.", _RESTART)
        record_required_keys([first], replacing=list_own_fingerprints())
        running.detail = " ".join([f"Re-encrypted all stored secrets with key {first}.", *discarded])
    return RotationOutcome(counts[BROKER_CREDENTIALS], sum(counts.values()), discarded, was_current)


def discard_unreadable_values(expected_messages: int, other_losses: Sequence[MessageLoss] = ()) -> list[str]:
    """Discard the values that no key decrypts, and return messages for the user. Call this in a transaction.

    Raises UnconfirmedLossError unless `expected_messages` counts the unreadable messages and `other_losses`.
    """
    messages = [f"Discarded {loss}." for loss in _confirm_unreadable_messages(expected_messages, other_losses)]
    unreadable = find_unreadable_segments(DEFAULT_DB_ALIAS)
    # No row stays, or a restore would take these messages for handled, even if the key turned up.
    erase_messages(ArchivedMessage.objects.filter(segment__in=unreadable), None)
    # A peek with a readable index would still list its discarded messages.
    readable = [scan.pk for scan in Scan.objects.filter(pk__in=unreadable.values("key__scan_id")) if can_decrypt(scan)]
    delete_scans(Scan.objects.filter(pk__in=readable))
    delete_segments(unreadable)
    _reset_indexes_with_other_keys(list_own_fingerprints())
    for field in ENCRYPTED_FIELDS:
        for pk, owner in list(field.get_rows().values_list("pk", field.owner)):
            row = field.get_rows().filter(pk=pk)
            for stored in row.select_for_update().values_list(field.column, flat=True):
                if (ciphertext := field.get_ciphertext(stored)) and not identify_key(ciphertext):
                    if field.discard_deletes_row:
                        row.delete()
                    else:
                        row.update(**{field.column: field.build_discarded_value(stored)})
                    messages.append(f"Discarded {field.label.format(owner)}. {field.after_discard}".strip())
    return list(dict.fromkeys(messages))


def _confirm_unreadable_messages(expected: int, other_losses: Sequence[MessageLoss] = ()) -> list[MessageLoss]:
    losses = count_losses(find_unreadable_segments(DEFAULT_DB_ALIAS))
    require_confirmed_loss([*losses, *other_losses], expected, ADD_KEY)
    return losses


def _retire_archive_keys(first: str) -> None:
    """Give new messages new data keys. Anyone with an old key and an old backup knows the current ones."""
    for pk, sealed_key in list(ArchiveKey.objects.values_list("pk", "sealed_key")):
        if identify_key(bytes(sealed_key)) != first:
            ArchiveKey.objects.filter(pk=pk).update(retired=True)
    _reset_indexes_with_other_keys([first])


def _reset_indexes_with_other_keys(fingerprints: list[str]) -> None:
    scans = Scan.objects.exclude(kind=ScanKind.PEEK).values_list("broker_id", "vhost", "queue", "sealed_key")
    reset_archive_indexes(scan[:3] for scan in scans if identify_key(bytes(scan[3])) not in fingerprints)


def _reencrypt_field(field: EncryptedField) -> int:
    count = 0
    for pk in list(field.get_rows().values_list("pk", flat=True)):
        row = field.get_rows().filter(pk=pk)
        # The lock protects concurrent changes, such as marking a recovery code as used.
        with transaction.atomic():
            for stored in row.select_for_update().values_list(field.column, flat=True):
                if ciphertext := field.get_ciphertext(stored):
                    fresh = field.replace_ciphertext(stored, get_fernet().rotate(ciphertext))
                    count += row.update(**{field.column: fresh})
    return count
