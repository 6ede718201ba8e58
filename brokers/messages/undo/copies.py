"""Finds and reads undo copies.

A job that puts copies back or replays them again takes them from their job, so each copy can be used only once.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from django.db.models import Min, QuerySet, Sum

from brokers.messages.archive.segments import read_intact_segment
from brokers.messages.models import ArchiveSegment
from brokers.rabbitmq.amqp.raw_message import RawMessage

KEPT_DAYS: Final = 7
KEPT_MS: Final = KEPT_DAYS * 86_400_000


@dataclass(frozen=True, slots=True)
class UndoCopies:
    """`expires_ms` is when the oldest copy expires."""

    count: int
    expires_ms: int | None


def get_undo_segments(*job_ids: int) -> QuerySet[ArchiveSegment]:
    return ArchiveSegment.objects.filter(job_id__in=job_ids)


def summarize_undo_copies(*job_ids: int) -> UndoCopies:
    """Return the total for these jobs."""
    totals = get_undo_segments(*job_ids).aggregate(total=Sum("count", default=0), first=Min("expires_ms"))
    return UndoCopies(totals["total"], totals["first"])


def count_damaged_copies(job_id: int) -> int:
    return sum(get_undo_segments(job_id).filter(is_damaged=True).values_list("count", flat=True))


def iter_undo_copies(job_id: int) -> Iterator[tuple[tuple[int, int], RawMessage]]:
    """Yield each intact copy with its segment ID and slot, oldest first. Raises ArchiveUnreadableError."""
    for segment_id in get_undo_segments(job_id).order_by("pk").values_list("pk", flat=True):
        for slot, message in (read_intact_segment(segment_id) or {}).items():
            yield (segment_id, slot), message
