"""Tells an archive's scan which messages the archive has, and where the others went."""

from collections.abc import Iterator, Sequence
from itertools import batched
from typing import Final

import numpy as np
from django.db.models import Count, QuerySet, Sum

from brokers.core.large_tables import Unindexed, match_ids
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.layout import Block
from brokers.messages.index.records import LoadedMessage, Removal, RemovalKind
from brokers.messages.index.segments import MessageLoader, truncate_body
from brokers.messages.index.update import Update
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place, Reason, Scan
from brokers.messages.store.segments import can_decrypt, get_queue_keys
from brokers.messages.store.storage import get_stored_messages

_IDS_PER_QUERY: Final = 500
_KINDS_BY_PLACE: Final[dict[str, RemovalKind]] = {
    Place.REPLAYED: RemovalKind.REPLAYED,
    Place.DISCARDED: RemovalKind.DELETED,
    Place.PUT_BACK: RemovalKind.PUT_BACK,
}
_DAMAGED: Final = "Some archived messages are damaged, and are not listed."
_UNREADABLE: Final = "Some archived messages were encrypted with a key that is no longer in the key list."


class ArchivedMessages:
    """The messages that an archive's scan should have. A message's origin is its ID."""

    def __init__(self, scan: Scan) -> None:
        self._scan = scan

    def find_limit_reason(self) -> str:
        if self._list_unreadable_keys():
            return _UNREADABLE
        return _DAMAGED if _get_damaged_segments(self._scan).exists() else ""

    def compare(self, update: Update) -> list[int]:
        """Mark the messages that have left. Return the origins that the blocks lack, in ascending order."""
        lacking: list[int] = []
        stored = self._get_readable_messages()
        after_id = 0
        for block in update.editor.manifest.blocks:
            covered = stored.filter(pk__gt=after_id, pk__lte=block.last_id)
            after_id = block.last_id
            found = covered.aggregate(count=Count("pk"), id_sum=Sum("pk", default=0))
            if (found["count"], found["id_sum"]) == (block.count, block.id_sum):
                continue
            ids = np.fromiter(covered.values_list("pk", flat=True), np.int64)
            records = update.editor.read_rows(block).records
            is_remaining = records["removal"] == 0
            lacking += np.setdiff1d(ids, records["origin"][is_remaining]).tolist()
            left = np.flatnonzero(is_remaining & ~np.isin(records["origin"], ids)).tolist()
            for rows in batched(left, _IDS_PER_QUERY, strict=False):
                for removal, members in _group_by_removal(update.editor, block, list(rows)).items():
                    update.departures.mark_removed(block, members, removal)
        return lacking

    def list_newer(self, last_origin: int, limit: int) -> list[int]:
        """Try a short range first, so that each step through a long backlog doesn't sort all of it."""
        newer = self._get_readable_messages().filter(pk__gt=last_origin)
        ids = newer.order_by(Unindexed("pk")).values_list("pk", flat=True)
        near = list(ids.filter(pk__lte=last_origin + 10 * limit)[:limit])
        return near if len(near) == limit else list(ids[:limit])

    def iter_messages(self, origins: Sequence[int]) -> Iterator[LoadedMessage]:
        loader = MessageLoader(self._scan)
        for ids in batched(origins, _IDS_PER_QUERY, strict=False):
            found = ArchivedMessage.objects.filter(match_ids(ids))
            rows = sorted(found.values_list("pk", "size", "digest", "archived_ms", "delivery_count", "job"))
            contents = loader.iter_contents(row[0] for row in rows)
            for (pk, size, digest, archived_ms, count, job_id), raw in zip(rows, contents, strict=True):
                if raw is not None:
                    yield LoadedMessage(pk, truncate_body(raw), size, bytes(digest), archived_ms, count, job_id)

    def _list_unreadable_keys(self) -> list[int]:
        keys = get_queue_keys(*self._scan.place).filter(reason=Reason.ARCHIVED)
        return [key.pk for key in keys if not can_decrypt(key)]

    def _get_readable_messages(self) -> QuerySet[ArchivedMessage]:
        scan = self._scan
        rows = get_stored_messages().filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
        if damaged := list(_get_damaged_segments(scan).values_list("pk", flat=True)):
            rows = rows.exclude(segment__in=damaged)
        unreadable = self._list_unreadable_keys()
        return rows.exclude(segment__key__in=unreadable) if unreadable else rows


def count_damaged_messages(scan: Scan) -> int:
    return sum(_get_damaged_segments(scan).values_list("count", flat=True)) if scan.is_archive else 0


def _get_damaged_segments(scan: Scan) -> QuerySet[ArchiveSegment]:
    keys = get_queue_keys(*scan.place).filter(reason=Reason.ARCHIVED)
    return ArchiveSegment.objects.filter(is_damaged=True, key__in=keys)


def _group_by_removal(editor: IndexEditor, block: Block, rows: list[int]) -> dict[Removal, list[int]]:
    ids = editor.edit_rows(block).records["origin"][rows].tolist()
    stored = ArchivedMessage.objects.filter(match_ids(ids)).values_list("pk", "place", "left_ms", "left_by", "job_id")
    found = {row[0]: row[1:] for row in stored}
    by_removal: dict[Removal, list[int]] = {}
    for row, pk in zip(rows, ids, strict=True):
        place, at_ms, by_whom, job_id = found.get(pk, (Place.DISCARDED, None, None, None))
        kind = _KINDS_BY_PLACE.get(place, RemovalKind.GONE)
        # Otherwise, the row's job can be an earlier one that failed to send the message.
        job_id = job_id if kind is RemovalKind.REPLAYED else None
        by_removal.setdefault(Removal(kind, at_ms or editor.revision, by_whom or "", job_id), []).append(row)
    return by_removal
