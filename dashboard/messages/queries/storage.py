"""The usage and state of the archive and the undo copies."""

from __future__ import annotations

from dataclasses import dataclass, replace

from django.db.models import Count, Sum

from brokers.messages.archive.conversion import get_unconverted_rows
from brokers.messages.archive.damage import get_damaged_segments
from brokers.messages.archive.expiry import list_unreadable_keys
from brokers.messages.archive.space import ROW_BYTES, Space, load_settings, measure_archive_space, measure_undo_space
from brokers.messages.archive.upkeep import describe_conversion_delay
from brokers.messages.models import WITH_CONTENT, ArchiveSegment, ArchiveSettings, Compaction


@dataclass(frozen=True, slots=True)
class StorageStatus:
    """`unencrypted`, `unreadable` and `damaged` are numbers of messages."""

    settings: ArchiveSettings
    archive: Space
    undo: Space
    unencrypted: int
    conversion_delay: str
    unreadable: int
    damaged: int

    @property
    def needs_compaction(self) -> bool:
        return not self.unencrypted and self.settings.compaction != Compaction.DONE


def load_storage_status() -> StorageStatus:
    unencrypted = get_unconverted_rows().count()
    unreadable = ArchiveSegment.objects.filter(key__in=list_unreadable_keys())
    archive = measure_archive_space()
    plain = get_unconverted_rows().filter(place__in=WITH_CONTENT)
    count, size = plain.aggregate(count=Count("pk"), total=Sum("size", default=0)).values() if unencrypted else (0, 0)
    return StorageStatus(
        load_settings(),
        replace(archive, messages=archive.messages + count, used_bytes=archive.used_bytes + size + count * ROW_BYTES),
        measure_undo_space(),
        unencrypted,
        describe_conversion_delay() if unencrypted else "",
        unreadable.aggregate(total=Sum("count", default=0))["total"],
        sum(get_damaged_segments().values_list("count", flat=True)),
    )
