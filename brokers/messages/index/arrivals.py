"""Analyzes archived messages: new ones, and those that were analyzed with other settings."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Sequence
from itertools import count
from typing import Final
from zlib import crc32

import msgspec
import numpy as np

from brokers.messages.content.reading import ContentReader
from brokers.messages.index.analysis import ANALYZED_COLUMNS, get_error_kind, has_room_for_group
from brokers.messages.index.archived import LoadedMessage, iter_archived_messages
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import (
    ERROR,
    IndexEntry,
    extract_index_entry,
    get_analysis_version,
    iter_index_entries,
)
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.layout import ARCHIVE_RECORD, Block, BlockRows, IndexedGroup, TextState
from brokers.messages.index.records import iter_spans
from brokers.messages.index.regrouping import Regrouping
from brokers.messages.index.segments import SEGMENT_BYTES, SEGMENT_MESSAGES
from brokers.messages.index.signals import Arrival
from brokers.messages.index.values import SegmentText

# Each arrival rewrites one block's rows, and each page reads all blocks.
BLOCK_SEGMENTS: Final = 16
_STEP_BYTES: Final = 16 << 20
_NEW_COLUMNS: Final = [*ANALYZED_COLUMNS, "origin", "digest", "size"]


class _Numbering:
    """Numbers a block's routes and replay tokens."""

    def __init__(self, rows: BlockRows) -> None:
        self._rows = rows
        self._routes = {route: number for number, route in enumerate(rows.routes)}
        self._tokens = {token: number for number, token in enumerate(rows.tokens)}

    def build_columns(self, group: int, entry: IndexEntry) -> tuple[int, ...]:
        route = self._routes.setdefault(msgspec.msgpack.encode(entry.route), len(self._routes))
        token = self._tokens.setdefault(entry.replay_token, len(self._tokens))
        return group, entry.failed_s or 0, route, token, entry.replays, entry.is_cut, entry.content_hash

    def save(self) -> None:
        self._rows.routes = list(self._routes)
        self._rows.tokens = list(self._tokens)


class Analyzer:
    def __init__(self, editor: IndexEditor, reader: ContentReader) -> None:
        # By group number.
        self.arrivals: defaultdict[int, list[Arrival]] = defaultdict(list)
        self.ids_by_key: defaultdict[str, list[int]] = defaultdict(list)
        self.extended_blocks: set[Block] = set()
        self.regrouping = Regrouping(editor.scan, reader)
        self._editor = editor
        self._reader = reader
        self._groups = editor.manifest.groups
        self._numbers = {group.key: number for number, group in self._groups.items()}
        self._listed = {group.key for group in self._groups.values() if group.count} - {OTHER}
        self._kinds = {group.kind for group in self._groups.values() if group.key in self._listed}
        # A new group would lack its earlier messages, which are among the other failures.
        self._has_overflowed = OTHER in self._numbers and self._groups[self._numbers[OTHER]].count > 0
        self._size = 0

    def add_messages(self, ids: Sequence[int], limit: int) -> bool:
        """Add the messages with these ascending IDs. Return False if it stopped at a limit."""
        done = 0
        added = 0
        while done < len(ids):
            if added >= limit or self._size >= _STEP_BYTES:
                return False
            block, text = self._open_segment(ids[done])
            batch = ids[done : done + min(limit - added, SEGMENT_MESSAGES - len(text.texts))]
            if block is not self._editor.manifest.blocks[-1]:
                batch = [pk for pk in batch if pk <= block.last_id]
            before = len(text.texts)
            done += self._fill_segment(block, text, batch)
            added += len(text.texts) - before
        return True

    def analyze_again(self, block: Block) -> None:
        """Apply the current settings. A removed message has no content to apply them to, so its text is erased."""
        editor = self._editor
        rows = editor.edit_rows(block)
        rows.field_names = []
        records = rows.records
        numbering = _Numbering(rows)
        self._has_overflowed = False
        editor.changed_groups |= block.group_numbers
        editor.erased_groups |= block.group_numbers
        for place, (_, span) in enumerate(list(iter_spans(block.segments))):
            text = SegmentText()
            analyzed = {}
            for row, message in enumerate(iter_archived_messages(records["origin"][span].tolist()), span.start):
                if message is None or records["removal"][row]:
                    text.add("", {})
                    records["text"][row] = TextState.ERASED
                    records["route"][row] = 0
                    continue
                entry = extract_index_entry(self._reader, message.raw)
                group = self._move_to_group(message, entry, int(records["group"][row]))
                analyzed[row] = numbering.build_columns(group, entry)
                text.add(entry.search_text, entry.fields)
            if analyzed:
                records[ANALYZED_COLUMNS][list(analyzed)] = list(analyzed.values())
            block.segments[place] = editor.add_text(block, text)
        numbering.save()
        block.version = get_analysis_version(self._reader)

    def _open_segment(self, pk: int) -> tuple[Block, SegmentText]:
        """Return the block for an ID, and the text to extend. That text's segment is removed from the block."""
        blocks = self._editor.manifest.blocks
        if blocks:
            block = blocks[min(len(blocks) - 1, bisect_left(blocks, pk, key=lambda one: one.last_id))]
            if block.segments and block.segments[-1].count < SEGMENT_MESSAGES:
                text = self._editor.read_text(block.segments[-1])
                if text.size < SEGMENT_BYTES:
                    block.segments.pop()
                    return block, text
            if pk <= block.last_id or len(block.segments) < BLOCK_SEGMENTS:
                return block, SegmentText()
        blocks.append(Block(get_analysis_version(self._reader), last_id=pk))
        return blocks[-1], SegmentText()

    def _fill_segment(self, block: Block, text: SegmentText, ids: Sequence[int]) -> int:
        """Return how many of the IDs were handled."""
        messages = []
        handled = 0
        size = text.size
        for message in iter_archived_messages(ids):
            handled += 1
            if message is not None:
                messages.append(message)
                size += len(message.raw.properties) + len(message.raw.body)
            if size >= SEGMENT_BYTES:
                break
        self._size += size - text.size
        rows = self._editor.edit_rows(block)
        numbering = _Numbering(rows)
        entries = list(iter_index_entries(self._reader, [message.raw for message in messages]))
        values = []
        for message, entry in zip(messages, entries, strict=True):
            self.regrouping.add_message(message.raw, entry.group_key, entry.failed_s, "")
            group = self._find_group(entry)
            self.ids_by_key[entry.group_key].append(message.id)
            self.arrivals[group].append(
                Arrival(message.archived_ms, entry.failed_s, entry.replay_token, message.job_id)
            )
            values.append((*numbering.build_columns(group, entry), message.id, message.digest, message.size))
            text.add(entry.search_text, entry.fields)
        numbering.save()
        self._append_rows(rows, values)
        block.last_id = max(block.last_id, ids[handled - 1])
        self.extended_blocks.add(block)
        if text.texts:
            block.segments.append(self._editor.add_text(block, text))
        return handled

    def _append_rows(self, rows: BlockRows, values: Sequence[tuple[object, ...]]) -> None:
        records = np.zeros(len(values), ARCHIVE_RECORD)
        records[_NEW_COLUMNS] = values
        records["added"] = self._editor.revision
        rows.packed = rows.packed + records.tobytes()
        for number, added in Counter(records["group"].tolist()).items():
            self._editor.changed_groups.add(number)
            self._groups[number].count += added
            self._groups[number].unlearned += added

    def _move_to_group(self, message: LoadedMessage, entry: IndexEntry, former: int) -> int:
        self.regrouping.add_message(message.raw, entry.group_key, entry.failed_s, self._groups[former].key)
        number = self._find_group(entry)
        if number != former:
            self._editor.changed_groups.add(number)
            for one in (former, number):
                self._editor.manifest.regrouped[self._groups[one].key] = self._editor.revision
        return number

    def _find_group(self, entry: IndexEntry) -> int:
        key = entry.group_key
        if key in self._listed:
            return self._numbers[key]
        name = get_error_kind(entry.fields.get("exception", ""), entry.fields.get(ERROR, ""))
        kind = crc32(name.encode(errors="replace"))
        is_known = kind in self._kinds
        if has_room_for_group(len(self._listed), is_known_kind=is_known) and not (is_known and self._has_overflowed):
            self._listed.add(key)
            self._kinds.add(kind)
        else:
            key = OTHER
        if key not in self._numbers:
            self._numbers[key] = next(number for number in count() if number not in self._groups)
            self._groups[self._numbers[key]] = IndexedGroup(key, kind)
        return self._numbers[key]
