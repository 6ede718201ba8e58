"""Measures what the archive and the undo copies use, and how much more they may store."""

from collections import Counter
from dataclasses import dataclass
from typing import Final

from django.db.models import Count, Sum

from brokers.messages.errors import ArchiveFullError
from brokers.messages.models import ArchivedMessage, ArchiveSettings, Place, Reason
from brokers.messages.store.segments import get_segments
from brokers.polling.disk import get_disk_space

# What an archived message's row and index entries take, in addition to its content.
ROW_BYTES: Final = 400
# Storing stops this long before polling would, which leaves space for rescues, safety copies and the search index.
_DISK_MARGIN_BYTES: Final = 64 << 20


@dataclass(frozen=True, slots=True)
class Space:
    """The usage of the archive or the undo copies. `disk_bytes` is the free disk space above the margin, if known."""

    messages: int
    used_bytes: int
    limit_bytes: int
    disk_bytes: int | None

    @property
    def is_limited_by_disk(self) -> bool:
        return self.disk_bytes is not None and self.disk_bytes < self.limit_bytes - self.used_bytes

    @property
    def free_bytes(self) -> int:
        return max(0, (self.disk_bytes or 0) if self.is_limited_by_disk else self.limit_bytes - self.used_bytes)


def load_settings() -> ArchiveSettings:
    return ArchiveSettings.objects.filter(pk=1).first() or ArchiveSettings(pk=1)


def update_settings(**changes: object) -> None:
    ArchiveSettings.objects.get_or_create(pk=1)
    ArchiveSettings.objects.filter(pk=1).update(**changes)


def is_disk_low() -> bool:
    usable = _measure_usable_disk()
    return usable is not None and usable <= 0


def measure_archive_space() -> Space:
    messages, size = _sum_segments(Reason.ARCHIVED)
    return Space(messages, size + messages * ROW_BYTES, load_settings().archive_limit_bytes, _measure_usable_disk())


def measure_undo_space() -> Space:
    messages, size = _sum_segments(Reason.UNDO)
    return Space(messages, size, load_settings().undo_limit_bytes, _measure_usable_disk())


def require_archive_space() -> int:
    """Return the archive's free bytes. Raises ArchiveFullError if there are none."""
    space = measure_archive_space()
    if space.free_bytes:
        return space.free_bytes
    if space.is_limited_by_disk:
        raise ArchiveFullError(
            "Warren's disk is almost full, so the remaining messages stay in RabbitMQ.", "Free up disk space."
        )
    raise ArchiveFullError(
        "The archive has reached its size limit, so the remaining messages stay in RabbitMQ.",
        "Replay or delete archived messages, or raise the limit in Settings › Messages.",
    )


def describe_largest_queue(visible: tuple[int, str] | None = None) -> str:
    """Name the queue that uses the most archive space, unless it is outside the `visible` broker ID and vhost."""
    segments = get_segments(Reason.ARCHIVED)
    queues = segments.values_list("key__broker", "key__broker__name", "key__vhost", "key__queue")
    largest = queues.annotate(size=Sum("stored_bytes") + Sum("count") * ROW_BYTES).order_by("-size").first()
    if largest is None:
        return ""
    broker_id, broker, vhost, queue, _ = largest
    if visible and visible != (broker_id, vhost):
        return "A queue in another vhost uses the most archive space. Settings › Messages names it."
    return f"The queue {queue} ({broker}, vhost {vhost}) uses the most archive space."


def count_messages_by_queue(broker_id: int) -> Counter[tuple[str, str]]:
    """Count the archived messages per (vhost, queue), including those being sent, without reading a row for each."""
    counts: Counter[tuple[str, str]] = Counter()
    stored = get_segments(Reason.ARCHIVED).filter(key__broker_id=broker_id)
    for vhost, queue, count in stored.values_list("key__vhost", "key__queue").annotate(Sum("count")):
        counts[vhost, queue] = count
    copies = ArchivedMessage.objects.filter(broker_id=broker_id, place=Place.COPY)
    for vhost, queue, count in copies.values_list("vhost", "queue").annotate(Count("pk")):
        counts[vhost, queue] -= count
    return +counts


def _sum_segments(reason: Reason) -> tuple[int, int]:
    segments = get_segments(reason)
    sums = segments.aggregate(messages=Sum("count", default=0), size=Sum("stored_bytes", default=0))
    return sums["messages"], sums["size"]


def _measure_usable_disk() -> int | None:
    disk = get_disk_space()
    if disk.free is None:
        return None
    return 0 if disk.is_low else disk.free + disk.reusable - disk.least - _DISK_MARGIN_BYTES
