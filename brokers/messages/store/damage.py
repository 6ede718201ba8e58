"""Finds and deletes the segments that don't decrypt although their key is available."""

from django.db.models import QuerySet

from brokers.messages.cipher import find_cipher, is_intact
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place, Reason
from brokers.messages.store import segments
from brokers.messages.store.contents import erase_messages


def get_damaged_segments() -> QuerySet[ArchiveSegment]:
    """Return the segments in which a read has found damage. Peeked messages are still in their queue."""
    return ArchiveSegment.objects.filter(is_damaged=True).exclude(key__reason=Reason.PEEKED)


def find_damage(stored: QuerySet[ArchiveSegment]) -> dict[int, int]:
    """Decrypt segments, and return the message count of each damaged one by ID."""
    rows = stored.values_list("pk", "count", "key__sealed_key", "sealed").iterator(chunk_size=4)
    return {
        pk: count for pk, count, key, sealed in rows if (cipher := find_cipher(key)) and not is_intact(cipher, sealed)
    }


def delete_damaged_segments(ids: list[int], by_whom: str) -> int:
    """Return the number of deleted messages. A segment that decrypts now is kept, and no longer counts as damaged."""
    counts = find_damage(get_damaged_segments().filter(pk__in=ids))
    for pk in set(ids) - counts.keys():
        segments.record_damage(pk, is_damaged=False)
    erase_messages(ArchivedMessage.objects.filter(segment__in=counts), Place.DISCARDED, by_whom, note="Damaged.")
    segments.delete_segments(segments.get_segments(Reason.UNDO, Reason.EDIT).filter(pk__in=counts))
    return sum(counts.values())


def repair_segments(stored: QuerySet[ArchiveSegment], backup: QuerySet[ArchiveSegment]) -> None:
    """Replace the content of damaged segments with that of a backup, if they haven't changed since."""
    same = ("expires_ms", "count", "content_bytes", "stored_bytes")
    for segment in stored.filter(pk__in=find_damage(stored)).select_related("key").defer("sealed"):
        cipher = find_cipher(segment.key.sealed_key)
        twin = backup.filter(pk=segment.pk, **{name: getattr(segment, name) for name in same}).first()
        if twin and cipher and is_intact(cipher, twin.sealed):
            stored.filter(pk=segment.pk).update(sealed=twin.sealed, is_damaged=None)
