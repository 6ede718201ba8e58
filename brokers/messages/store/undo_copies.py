"""Finds and reads undo copies.

A job that puts copies back or replays them again takes them from their job, so each copy can be used only once.

If Warren sent a message without knowing whether its consumer can retry, the copy may be all that is left of it. Such
an unanswered copy neither expires nor is dropped until a user answers that question.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from django.db import transaction
from django.db.models import Min, Q, QuerySet, Sum

from brokers.core import clock
from brokers.messages.models import ArchiveSegment, DroppedCopies, Reason
from brokers.messages.store.segments import Position, get_segments, lock_keys, read_intact_segment
from brokers.rabbitmq.amqp.raw_message import RawMessage

KEPT_DAYS: Final = 7
KEPT_MS: Final = KEPT_DAYS * 86_400_000


@dataclass(frozen=True, slots=True)
class UndoCopies:
    """`count` includes the `unanswered` copies. `expires_ms` is when the oldest of the others expires."""

    count: int
    expires_ms: int | None
    unanswered: int


def get_undo_segments(*job_ids: int) -> QuerySet[ArchiveSegment]:
    return get_segments(Reason.UNDO).filter(job_id__in=job_ids)


def summarize_undo_copies(*job_ids: int) -> UndoCopies:
    totals = get_undo_segments(*job_ids).aggregate(
        total=Sum("count", default=0),
        first=Min("expires_ms"),
        unanswered=Sum("count", filter=Q(expires_ms=None), default=0),
    )
    return UndoCopies(totals["total"], totals["first"], totals["unanswered"])


def get_ids_of_jobs_with_copies() -> QuerySet[ArchiveSegment, Any]:
    """Return a subquery."""
    return get_segments(Reason.UNDO).values("job_id")


def list_jobs_with_unanswered_copies() -> set[int]:
    return {row["job_id"] for row in get_ids_of_jobs_with_copies().filter(expires_ms=None).distinct()}


def release_unanswered_copies(job_id: int) -> None:
    """Turn a job's unanswered copies into ordinary ones, which expire `KEPT_DAYS` from now."""
    unanswered = get_undo_segments(job_id).filter(expires_ms=None)
    with transaction.atomic():
        for queue in unanswered.values_list("key__broker_id", "key__vhost", "key__queue")[:1]:
            lock_keys(*queue)
        unanswered.update(expires_ms=clock.now_ms() + KEPT_MS)


def count_dropped_copies(job_id: int) -> int:
    """Return how many of a job's copies were dropped early to free up space."""
    return sum(DroppedCopies.objects.filter(job=job_id).values_list("count", flat=True))


def count_damaged_copies(job_id: int) -> int:
    return sum(get_undo_segments(job_id).filter(is_damaged=True).values_list("count", flat=True))


def iter_undo_copies(job_id: int) -> Iterator[tuple[Position, RawMessage]]:
    """Yield each intact copy with its position, oldest first. Raises ArchiveUnreadableError."""
    for segment_id in get_undo_segments(job_id).order_by("pk").values_list("pk", flat=True):
        for slot, message in (read_intact_segment(segment_id) or {}).items():
            yield (segment_id, slot), message
