"""Finds the messages that have left an archive, and erases their searchable text.

A message that was replayed or put back stays searchable for a day, so that a search can tell what happened to it.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final

import numpy as np
from django.db.models import Count, F, QuerySet, Sum

from brokers.core.clock import HOUR_MS
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.layout import Block, TextState
from brokers.messages.index.records import Removal, RemovalKind, iter_spans
from brokers.messages.index.store import KEPT_MS
from brokers.messages.models import EXPIRY, ArchivedMessage, FailureGroup, GroupEvent, Place

_KINDS_BY_PLACE: Final[dict[str, RemovalKind]] = {
    Place.REPLAYED: RemovalKind.REPLAYED,
    Place.DISCARDED: RemovalKind.DELETED,
    Place.PUT_BACK: RemovalKind.PUT_BACK,
}
_STILL_SEARCHABLE: Final = frozenset({RemovalKind.REPLAYED, RemovalKind.PUT_BACK})
_IDS_PER_QUERY: Final = 900
# Without a job, one user's removals within this time are one event in a group's history.
_SAME_EVENT_MS: Final = 60_000


class Departures:
    def __init__(self, editor: IndexEditor) -> None:
        self._editor = editor
        self._removals: dict[object, Removal] = {}
        # By group key.
        self._counts: Counter[tuple[str, Removal]] = Counter()

    def compare_with_archive(self, stored: QuerySet[ArchivedMessage]) -> list[int]:
        """Mark the messages that have left. Return the IDs that the blocks lack, such as restored safety copies."""
        lacking: list[int] = []
        after_id = 0
        for block in self._editor.manifest.blocks:
            covered = stored.filter(pk__gt=after_id, pk__lte=block.last_id)
            after_id = block.last_id
            found = covered.aggregate(count=Count("pk"), id_sum=Sum("pk", default=0))
            if (found["count"], found["id_sum"]) == (block.count, block.id_sum):
                continue
            ids = np.fromiter(covered.values_list("pk", flat=True), np.int64)
            records = self._editor.read_rows(block).records
            is_remaining = records["removal"] == 0
            lacking += np.setdiff1d(ids, records["origin"][is_remaining]).tolist()
            left = np.flatnonzero(is_remaining & ~np.isin(records["origin"], ids)).tolist()
            for start in range(0, len(left), _IDS_PER_QUERY):
                self._mark_removed(block, left[start : start + _IDS_PER_QUERY])
        return lacking

    def mark_for_erasure(self, digests: Collection[bytes]) -> None:
        """Select the removed messages with these digests for `erase_text`."""
        for block in self._editor.manifest.blocks:
            if block.first_removal_ms is None:
                continue
            rows = self._editor.read_rows(block).records[["digest", "removal", "text"]].tolist()
            erased = [
                row
                for row, (digest, removal, text) in enumerate(rows)
                if removal and text == TextState.SEARCHABLE and digest in digests
            ]
            if erased:
                self._editor.edit_rows(block).records["text"][erased] = TextState.TO_ERASE
                block.has_text_to_erase = True

    def erase_text(self) -> bool:
        """Rewrite one block without its erased text and its old removals. Return whether that was the last one."""
        old_ms = self._editor.revision - KEPT_MS
        blocks = self._editor.manifest.blocks
        due = [one for one in blocks if one.has_text_to_erase or (one.first_removal_ms or old_ms) < old_ms]
        if due:
            # The extra hour keeps a steady trickle of removals from rewriting the block all the time.
            self._rewrite_block(due[0], old_ms + HOUR_MS)
        return len(due) <= 1

    def save_events(self) -> None:
        """Add the removals to their groups' history."""
        scan = self._editor.scan
        groups = FailureGroup.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)
        for (key, removal), count in self._counts.items():
            if removal.kind not in GroupEvent.Kind.values:
                continue
            group = groups.get(key=key)
            event = {"kind": removal.kind, "by_whom": removal.by_whom, "job_id": removal.job_id, "scan_number": scan.pk}
            same = group.events.filter(**event)
            if removal.job_id is None:
                # Retention deletes messages all day long.
                same = same.filter(at_ms__gt=removal.at_ms - (KEPT_MS if removal.by_whom == EXPIRY else _SAME_EVENT_MS))
            if last := same.order_by("pk").last():
                GroupEvent.objects.filter(pk=last.pk).update(count=F("count") + count)
            else:
                group.events.create(**event, at_ms=removal.at_ms, count=count)

    def _mark_removed(self, block: Block, left: list[int]) -> None:
        editor = self._editor
        rows = editor.edit_rows(block)
        records = rows.records
        ids = records["origin"][left].tolist()
        stored = ArchivedMessage.objects.filter(pk__in=ids).values_list("pk", "place", "left_ms", "left_by", "job_id")
        found = {row[0]: row[1:] for row in stored}
        by_removal: dict[Removal, list[int]] = {}
        for row, pk in zip(left, ids, strict=True):
            place, at_ms, by_whom, job_id = found.get(pk, (Place.DISCARDED, None, None, None))
            kind = _KINDS_BY_PLACE.get(place, RemovalKind.GONE)
            job_id = job_id if kind is RemovalKind.REPLAYED else None
            removal = Removal(kind, at_ms or editor.revision, by_whom or "", job_id)
            removal = self._removals.setdefault((kind, job_id or removal.at_ms // _SAME_EVENT_MS, by_whom), removal)
            by_removal.setdefault(removal, []).append(row)
        for removal, members in by_removal.items():
            rows.removals.append(removal)
            records["removal"][members] = len(rows.removals)
            block.first_removal_ms = block.first_removal_ms or removal.at_ms
            if removal.kind not in _STILL_SEARCHABLE:
                records["text"][members] = TextState.TO_ERASE
                block.has_text_to_erase = True
            for number, count in Counter(records["group"][members].tolist()).items():
                editor.changed_groups.add(number)
                editor.manifest.groups[number].count -= count
                self._counts[editor.manifest.groups[number].key, removal] += count

    def _rewrite_block(self, block: Block, dropped_before_ms: int) -> None:
        editor = self._editor
        rows = editor.edit_rows(block)
        records = rows.records
        is_dropped = np.array([False, *(one.at_ms < dropped_before_ms for one in rows.removals)])[records["removal"]]
        is_erased = records["text"] == TextState.TO_ERASE
        segments = []
        for segment, span in iter_spans(block.segments):
            erased = set(np.flatnonzero(is_erased[span]).tolist())
            dropped = set(np.flatnonzero(is_dropped[span]).tolist())
            if not erased and not dropped:
                segments.append(segment)
            elif len(dropped) < segment.count:
                segments.append(editor.add_text(block, editor.read_text(segment).copy_without(erased, dropped)))
        block.segments = segments
        block.fields_number = 0
        names = {name for segment in segments for name in editor.read_columns(segment)}
        rows.field_names = [name for name in rows.field_names if name in names]
        groups = set(records["group"][is_erased | is_dropped].tolist())
        editor.changed_groups |= groups
        editor.erased_groups |= groups
        records["text"][is_erased] = TextState.ERASED
        records["route"][is_erased] = 0
        rows.packed = bytearray(records[~is_dropped].tobytes())
