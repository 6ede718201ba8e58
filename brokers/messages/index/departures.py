"""Marks the rows of messages that have left, and erases their searchable text.

A removed message stays in the index for a day, so that a search can tell what happened to it.
"""

from collections import Counter
from collections.abc import Collection
from typing import Final

import numpy as np
from django.db.models import F

from brokers.core.clock import HOUR_MS
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.layout import Block
from brokers.messages.index.records import NO_ORIGIN, Removal, RemovalKind, TextState, iter_spans
from brokers.messages.index.store import KEPT_MS
from brokers.messages.models import EXPIRY, FailureGroup, GroupEvent

_STILL_SEARCHABLE: Final = frozenset({RemovalKind.REPLAYED, RemovalKind.PUT_BACK})
# Without a job, one user's removals within this time are one event in a group's history.
_SAME_EVENT_MS: Final = 60_000


class Departures:
    def __init__(self, editor: IndexEditor) -> None:
        self._editor = editor
        self._removals: dict[object, Removal] = {}
        # By group key.
        self._counts: Counter[tuple[str, Removal]] = Counter()

    def mark_removed(self, block: Block, members: list[int], removal: Removal) -> None:
        """Record that archived messages have left. A deleted one loses its text, as it has lost its content."""
        editor = self._editor
        rows = editor.edit_rows(block)
        records = rows.records
        rows.removals.append(removal)
        records["removal"][members] = len(rows.removals)
        block.first_removal_ms = block.first_removal_ms or removal.at_ms
        if removal.kind not in _STILL_SEARCHABLE:
            records["text"][members] = TextState.TO_ERASE
            block.has_text_to_erase = True
        event = (removal.kind, removal.job_id or removal.at_ms // _SAME_EVENT_MS, removal.by_whom)
        first = self._removals.setdefault(event, removal)
        for number, count in Counter(records["group"][members].tolist()).items():
            editor.changed_groups.add(number)
            editor.manifest.groups[number].count -= count
            self._counts[editor.manifest.groups[number].key, first] += count

    def mark_for_erasure(self, digests: Collection[bytes]) -> None:
        """Select the removed messages with these digests for `erase_text`."""
        for block in self._editor.manifest.blocks if digests else ():
            if block.first_removal_ms is None:
                continue
            rows = self._editor.read_rows(block).records[["digest", "removal", "text"]].tolist()
            erased = [
                row
                for row, (digest, removal, text) in enumerate(rows)
                if removal and text != TextState.ERASED and digest in digests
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
        if editor.scan.is_peek:
            records["origin"][is_erased] = NO_ORIGIN
        rows.packed = bytearray(records[~is_dropped].tobytes())
