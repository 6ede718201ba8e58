"""Builds and commits a scan's next revision. It is one transaction, so a killed process leaves nothing to clean up."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property
from typing import Any, Final

import numpy as np
from django.db import transaction
from numpy.typing import NDArray

from brokers.messages.content.reading import load_queue_reader
from brokers.messages.index.arrivals import Analyzer, ArrivalListener, has_room_for_group
from brokers.messages.index.departures import Departures
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import get_analysis_version
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.group_totals import GroupTotals
from brokers.messages.index.index import ScanIndex
from brokers.messages.index.records import LoadedMessage, Removal, renumber
from brokers.messages.index.variant_update import assign_new_variants, learn_variants
from brokers.messages.models import Scan, ScanKind

# The most that one step analyzes.
STEP_MESSAGES: Final = 4000
STEP_BYTES: Final = 16 << 20
# Up to this many new messages of a peek get their text together with their groups.
SMALL_READ: Final = 1000
_REPLACED_COLUMNS: Final = ["position", "delivery_count", "added", "removal"]


class Update:
    """Every method raises ScanUnavailableError if another process has updated or discarded the scan."""

    def __init__(self, scan: Scan) -> None:
        self.scan = scan
        self._reader = load_queue_reader(*scan.place)
        self._version = get_analysis_version(self._reader)
        self.editor = IndexEditor(scan)
        self.departures = Departures(self.editor)

    @cached_property
    def analyzer(self) -> Analyzer:
        """It counts the groups that have messages, so apply the removals first."""
        return Analyzer(self.editor, self._reader)

    def replace_rows(self, index: ScanIndex, records: NDArray[np.void], removals: Sequence[Removal]) -> None:
        """Store the changed positions and removals of a copy of `index.records`. Call this before any other edit."""
        editor = self.editor
        start = 0
        for block in editor.manifest.blocks:
            span = slice(start, start + sum(segment.count for segment in block.segments))
            start = span.stop
            if any((records[name][span] != index.records[name][span]).any() for name in _REPLACED_COLUMNS):
                rows = editor.edit_rows(block)
                rows.records[_REPLACED_COLUMNS] = records[_REPLACED_COLUMNS][span]
                rows.removals = [removals[number - 1] for number in renumber(rows.records["removal"])[1:]]
                block.first_removal_ms = min((removal.at_ms for removal in rows.removals), default=None)
        is_remaining = records["removal"] == 0
        was_remaining = index.remaining_mask
        groups = records["group"]
        editor.changed_groups.update(np.unique(groups[is_remaining != was_remaining]).tolist())
        counts = np.bincount(groups[is_remaining], minlength=len(index.group_keys)).tolist()
        for number, group in editor.manifest.groups.items():
            group.count = counts[number]
        # A group forgets the variants that only removed messages have.
        learn_variants(editor, set(np.unique(groups[is_remaining & ~was_remaining]).tolist()))

    def add_messages(
        self, messages: Iterable[LoadedMessage], listener: ArrivalListener | None = None, *, with_text: bool = True
    ) -> bool:
        """Return False if that stopped at a step's limit."""
        batch: list[LoadedMessage] = []
        size = 0
        is_complete = True
        for message in messages:
            if len(batch) == STEP_MESSAGES or size >= STEP_BYTES:
                is_complete = False
                break
            batch.append(message)
            size += len(message.raw.properties) + len(message.raw.body)
        self.add_all_messages(batch, listener, with_text=with_text)
        return is_complete

    def add_all_messages(
        self, messages: Iterable[LoadedMessage], listener: ArrivalListener | None = None, *, with_text: bool = True
    ) -> None:
        """Add messages in ascending order of their origins. Their text is held in memory until the commit."""
        self.analyzer.add_messages(messages, listener, with_text=with_text)
        if with_text:
            assign_new_variants(self.editor, self.analyzer.added, self.analyzer.extended_blocks)

    def mark_outdated(self) -> None:
        """Commit a revision whose messages must all be analyzed again."""
        for block in self.editor.manifest.blocks:
            block.version = ""
        self.commit()

    def analyze_next_block(self) -> bool:
        """Analyze a block that is outdated or lacks text. Return whether none is left."""
        manifest = self.editor.manifest
        listed = {group.key: number for number, group in manifest.groups.items() if group.count}
        # Waiting for half of the room keeps a steady trickle of removals from regrouping all the time.
        if self.scan.version and OTHER in listed and has_room_for_group(2 * (len(listed) - 1), is_known_kind=True):
            for block in manifest.blocks:
                if listed[OTHER] in block.group_numbers:
                    block.version = ""
        outdated = [block for block in manifest.blocks if block.version != self._version]
        due = outdated or [block for block in manifest.blocks if block.pending]
        if not due:
            return True
        self.analyzer.analyze_again(due[0])
        due[0].pending = 0
        if len(due) == 1:
            learn_variants(self.editor, set(manifest.groups))
            self.editor.erased_groups.update(manifest.groups)
        return len(due) == 1 and not any(block.pending for block in manifest.blocks)

    @property
    def has_changes(self) -> bool:
        return self.editor.has_edits or self.scan.version != self._get_version()

    def commit(self, **changes: Any) -> None:
        with self.committing(**changes):
            pass

    @contextmanager
    def committing(self, *, is_read: bool = False, **changes: Any) -> Iterator[None]:
        """Store the revision with these changes to the scan's row, which is reloaded. The block shares the transaction.

        `is_read` is true if the revision has a new read of a peek.
        """
        editor = self.editor
        if self.scan.is_peek and not is_read and not self.has_changes:
            with transaction.atomic():
                editor.update_scan(revision=self.scan.revision, **changes)
                self.scan.refresh_from_db()
                yield
            return
        editor.finish_blocks()
        totals = None if self.scan.kind == ScanKind.COPIES else GroupTotals(editor, self._reader, is_read=is_read)
        if not self.scan.is_peek:
            count = sum(block.count for block in editor.manifest.blocks)
            changes |= {"scanned_ms": editor.revision, "count": count, "depth": count}
        with transaction.atomic():
            editor.commit(version=self._get_version(), **changes)
            self.scan.refresh_from_db()
            if totals:
                totals.save(self.analyzer.tokens - {""})
                self.departures.save_events()
                self.analyzer.regrouping.carry_over(totals.rows)
            yield

    def _get_version(self) -> str:
        """Return an empty string while some blocks are outdated."""
        is_current = all(block.version == self._version for block in self.editor.manifest.blocks)
        return self._version if is_current else ""
