"""Stores the archive as Warren 1.1 does, before a rollback. Each segment is a transaction, so it can be run again."""

from __future__ import annotations

from dataclasses import dataclass

from django.db import connection, transaction
from django.db.models import TextField, Value
from django.db.models.functions import Concat, Trim

from brokers.messages.archive import segments
from brokers.messages.archive.notes import Doubt
from brokers.messages.archive.safety_copies import get_safety_copies
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place
from dashboard.accounts.audit import act, get_command_line_actor
from dashboard.core.config.keys.required import verify_archive_is_readable
from dashboard.install.backup.contents import BackupError
from dashboard.install.backup.restore import prevent_warren_from_starting
from dashboard.install.message_loss import count_losses, require_confirmed_loss
from dashboard.install.rollback_guard import drop_rollback_guard
from dashboard.install.schema import list_unapplied_migrations, list_unknown_migrations

_STORE_IN_ROW = """
    UPDATE letters_inboxletter
    SET exchange = %s, routing_key = %s, properties = %s, body = %s, place = %s,
        segment_id = NULL, slot = NULL, properties_size = NULL
    WHERE id = %s
"""


@dataclass(frozen=True, slots=True)
class DecryptionOutcome:
    messages: int
    safety_copies: int
    undo_copies: int

    def __str__(self) -> str:
        return (
            f"Messages decrypted: {self.messages:,}. Safety copies moved to the archive as possible duplicates: "
            f"{self.safety_copies:,}. Undo copies deleted: {self.undo_copies:,}."
        )


def decrypt_archive(expected_messages: int) -> DecryptionOutcome:
    """Raises BackupError, WrongKeysError, UnconfirmedLossError and ArchiveUnreadableError."""
    with prevent_warren_from_starting():
        if list_unapplied_migrations() or list_unknown_migrations():
            raise BackupError("The database is from another version of Warren. Nothing was changed.")
        verify_archive_is_readable()
        undo = ArchiveSegment.objects.exclude(job_id=None)
        advice = "Warren 1.1 has no undo. First put back the messages that you need."
        require_confirmed_loss(count_losses(undo), expected_messages, advice)
        with act(get_command_line_actor(), "backup.decrypt_archive", needs=None) as done:
            ids = list(ArchiveSegment.objects.filter(job_id=None).values_list("pk", flat=True))
            messages = sum(map(_decrypt_segment, ids))
            outcome = DecryptionOutcome(messages, _open_safety_copies(), segments.delete_segments(undo))
            drop_rollback_guard()
            done.detail = str(outcome)
    return outcome


@transaction.atomic
def _decrypt_segment(segment_id: int) -> int:
    contents = segments.read_segment(segment_id)
    values = []
    for pk, slot, place in ArchivedMessage.objects.filter(segment=segment_id).values_list("pk", "slot", "place"):
        message = contents[slot or 0]
        values.append((message.exchange, message.routing_key, message.properties, message.body, place, pk))
    with connection.cursor() as cursor:
        cursor.executemany(_STORE_IN_ROW, values)
    return segments.delete_segments(ArchiveSegment.objects.filter(pk=segment_id))


def _open_safety_copies() -> int:
    """1.1 would drop safety copies. It replays a message with this note only if a user confirms."""
    note = Trim(Concat("note", Value(f" {Doubt.SENT.label}"), output_field=TextField()))
    return get_safety_copies().update(place=Place.HERE, doubt=Doubt.SENT, note=note, job=None)
