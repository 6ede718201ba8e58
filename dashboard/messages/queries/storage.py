"""The usage and state of the archive and the undo copies."""

from dataclasses import dataclass

from django.db.models import Sum

from brokers.messages.models import ArchiveSegment, ArchiveSettings, Reason
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.expiry import list_unreadable_keys
from brokers.messages.store.space import Space, load_settings, measure_archive_space, measure_undo_space


@dataclass(frozen=True, slots=True)
class StorageStatus:
    """`unreadable` and `damaged` are numbers of messages."""

    settings: ArchiveSettings
    archive: Space
    undo: Space
    unreadable: int
    damaged: int


def load_storage_status() -> StorageStatus:
    unreadable = ArchiveSegment.objects.filter(key__in=list_unreadable_keys()).exclude(key__reason=Reason.PEEKED)
    return StorageStatus(
        load_settings(),
        measure_archive_space(),
        measure_undo_space(),
        unreadable.aggregate(total=Sum("count", default=0))["total"],
        sum(get_damaged_segments().values_list("count", flat=True)),
    )
