"""The archive's background work: encrypting old rows, merging small segments and deleting what is no longer needed."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from typing import Final

from django.db import transaction
from django.db.models import Count

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.core.older_releases import describe_older_process
from brokers.jobs.models import ACTIVE, LIVE, Job
from brokers.jobs.periodic.parts import record_failure
from brokers.messages.archive import segments
from brokers.messages.archive.compaction import compact_if_due
from brokers.messages.archive.contents import load_contents
from brokers.messages.archive.conversion import convert_next_batch, write_rows_to_segments
from brokers.messages.archive.damage import get_damaged_segments
from brokers.messages.archive.space import is_disk_low
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, ArchiveKey, ArchiveSegment, Place
from brokers.messages.replay.sources.archive_source import return_unconfirmed_messages_to_archive

logger = logging.getLogger(__name__)

# The next run continues the conversion.
_CONVERSION_S: Final = 45.0
# SQLite doesn't queue writers, so they get the lock only while it is free.
_PAUSE_S: Final = 0.02


def maintain_archive() -> None:
    now_ms = clock.now_ms()
    in_use = set(Job.objects.filter(state__in=ACTIVE).values_list("params__undo_of", flat=True)) - {None}
    segments.delete_segments(ArchiveSegment.objects.filter(expires_ms__lte=now_ms).exclude(job_id__in=in_use))
    # Without the broker's ack, the row is still needed to recognize a redelivery.
    departed = ArchivedMessage.objects.exclude(place__in=WITH_CONTENT).filter(acknowledged=True)
    delete_in_batches(departed.filter(expires_ms__lte=now_ms))
    _release_messages_of_ended_jobs()
    convert_old_rows()
    merge_small_segments()


def _release_messages_of_ended_jobs() -> None:
    """If Warren 1.1 cancels an interrupted job, it doesn't see the encrypted messages that the job was sending."""
    senders = set(ArchivedMessage.objects.filter(place=Place.LEAVING).values_list("job", flat=True))
    for job_id in Job.objects.filter(pk__in=senders).exclude(state__in=LIVE).values_list("pk", flat=True):
        return_unconfirmed_messages_to_archive(job_id)


def describe_conversion_delay() -> str:
    """Return why old rows can't be encrypted now, or an empty string."""
    return describe_older_process() or ("Warren's disk is almost full." if is_disk_low() else "")


def convert_old_rows() -> None:
    end = clock.monotonic() + _CONVERSION_S
    while clock.monotonic() < end and not describe_conversion_delay():
        if not convert_next_batch():
            compact_if_due()
            return
        clock.sleep(_PAUSE_S)


def merge_small_segments() -> None:
    """Merge the segments that single arrivals and erasures leave. They compress badly and are slow to read."""
    small = ArchiveSegment.objects.filter(
        job_id=None, count__lte=segments.SEGMENT_MESSAGES // 2, content_bytes__lte=segments.SEGMENT_BYTES // 2
    ).exclude(pk__in=get_damaged_segments())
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
        write_rows_to_segments(queue, load_contents(rows))
        segments.delete_segments(ArchiveSegment.objects.filter(pk__in=ids))
