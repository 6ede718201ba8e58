"""The store's background work: merging small segments and deleting what is no longer needed."""

import logging
from collections.abc import Iterator
from typing import Final

from django.db import connection, transaction
from django.db.models import Count

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.jobs.models import ACTIVE, Job
from brokers.jobs.periodic.parts import record_failure
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, ArchiveKey, ArchiveSegment, Reason, Scan
from brokers.messages.store import segments
from brokers.messages.store.contents import load_contents, read_content
from brokers.messages.store.damage import get_damaged_segments

logger = logging.getLogger(__name__)

# SQLite doesn't queue writers, so they get the lock only while it is free.
_PAUSE_S: Final = 0.02
_POINT_TO_SEGMENT: Final = "UPDATE letters_inboxletter SET segment_id = %s, slot = %s WHERE id = %s"


def maintain_archive() -> None:
    now_ms = clock.now_ms()
    in_use = set(Job.objects.filter(state__in=ACTIVE).values_list("params__undo_of", flat=True)) - {None}
    segments.delete_segments(ArchiveSegment.objects.filter(expires_ms__lte=now_ms).exclude(job_id__in=in_use))
    segments.delete_segments(segments.get_segments(Reason.EDIT).exclude(job_id__in=Job.objects.values("pk")))
    segments.delete_segments(segments.get_segments(Reason.PEEKED).exclude(key__scan_id__in=Scan.objects.values("pk")))
    # Without the broker's ack, the row is still needed to recognize a redelivery.
    departed = ArchivedMessage.objects.exclude(place__in=WITH_CONTENT).filter(acknowledged=True)
    delete_in_batches(departed.filter(expires_ms__lte=now_ms))
    merge_small_segments()


def merge_small_segments() -> None:
    """Merge the segments that single arrivals and erasures leave. They compress badly and are slow to read."""
    intact = segments.get_segments(Reason.ARCHIVED).exclude(pk__in=get_damaged_segments())
    small = intact.filter(count__lte=segments.SEGMENT_MESSAGES // 2, content_bytes__lte=segments.SEGMENT_BYTES // 2)
    fragmented = small.values("key").annotate(total=Count("pk")).filter(total__gt=1).values("key")
    for key in filter(segments.can_decrypt, ArchiveKey.objects.filter(pk__in=fragmented)):
        sizes = list(small.filter(key=key).order_by("pk").values_list("pk", "count", "content_bytes"))
        for ids in _group_segments(sizes):
            try:
                _merge_segments((key.broker_id, key.vhost, key.queue), ids)
            except ArchiveUnreadableError as error:
                logger.warning("Could not merge archived messages: %s", error.detail)
                record_failure(error.detail)
            clock.sleep(_PAUSE_S)


def _group_segments(sizes: list[tuple[int, int, int]]) -> Iterator[list[int]]:
    ids: list[int] = []
    total_count = total_bytes = 0
    for pk, count, size in sizes:
        if total_count + count > segments.SEGMENT_MESSAGES or total_bytes + size > segments.SEGMENT_BYTES:
            yield ids
            ids = []
            total_count = total_bytes = 0
        ids.append(pk)
        total_count += count
        total_bytes += size
    if len(ids) > 1:
        yield ids


@segments.record_damage_after_rollback()
@transaction.atomic
def _merge_segments(queue: tuple[int, str, str], ids: list[int]) -> None:
    segments.lock_keys(*queue)
    members = ArchivedMessage.objects.filter(segment__in=ids)
    # Waiting for a row could deadlock with a job that updates many of them. The next run tries again.
    rows = list(members.order_by("pk").select_for_update(skip_locked=True))
    if len(rows) == members.count():
        _write_rows_to_segments(queue, load_contents(rows))
        segments.delete_segments(ArchiveSegment.objects.filter(pk__in=ids))


def _write_rows_to_segments(queue: tuple[int, str, str], rows: list[ArchivedMessage]) -> None:
    written = segments.write_segments(*queue, Reason.ARCHIVED, [read_content(row) for row in rows])
    values = [(*position, row.pk) for position, row in zip(segments.list_positions(written), rows, strict=True)]
    with connection.cursor() as cursor:
        cursor.executemany(_POINT_TO_SEGMENT, values)
