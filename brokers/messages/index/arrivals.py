"""Analyzes stored messages: new ones, and those that have no text yet or were analyzed with other settings."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Final
from zlib import crc32

import msgspec
import numpy as np

from brokers.messages.content.reading import ContentReader
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.extract import (
    IndexEntry,
    extract_group_entry,
    get_analysis_version,
    iter_index_entries,
    read_error_kind,
)
from brokers.messages.index.group_rows import MAX_GROUPS, OTHER
from brokers.messages.index.layout import Block, BlockRows, IndexedGroup
from brokers.messages.index.records import RECORD, LoadedMessage, TextState, iter_spans, to_count_column
from brokers.messages.index.regrouping import Regrouping
from brokers.messages.index.segments import MessageLoader, truncate_body
from brokers.messages.index.values import SegmentText
from brokers.messages.store.segments import SEGMENT_BYTES, SEGMENT_MESSAGES
from brokers.rabbitmq.amqp.raw_message import RawMessage

# Each arrival rewrites one block's rows, and each page reads all blocks.
BLOCK_SEGMENTS: Final = 16
_ANALYZED_COLUMNS: Final = ["group", "failed_s", "route", "token", "replays", "is_cut", "content"]
_NEW_COLUMNS: Final = [*_ANALYZED_COLUMNS, "origin", "digest", "size", "stored_ms", "job", "delivery_count", "position"]

# Receives each new message with its entry and its group's number.
type ArrivalListener = Callable[[LoadedMessage, IndexEntry, int], None]


def has_room_for_group(listed: int, *, is_known_kind: bool) -> bool:
    """One error with varying text can use up all groups, so other kinds of errors have room of their own."""
    return listed < MAX_GROUPS + (0 if is_known_kind else MAX_GROUPS // 2)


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
        # The number of new messages by group number, and the tokens of the replays that had sent them.
        self.added: Counter[int] = Counter()
        self.tokens: set[str] = set()
        # The origins of all analyzed messages, by group key.
        self.origins: defaultdict[str, list[int]] = defaultdict(list)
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

    def add_messages(
        self, messages: Iterable[LoadedMessage], listener: ArrivalListener | None = None, *, with_text: bool = True
    ) -> None:
        """Add messages in ascending order of their origins. Without text, that is many times faster."""
        remaining = iter(messages)
        message = next(remaining, None)
        while message is not None:
            block, text, size = self._open_segment(message.origin)
            is_last = block is self._editor.manifest.blocks[-1]
            batch: list[LoadedMessage] = []
            while message is not None and (is_last or message.origin <= block.last_id):
                batch.append(message)
                size += len(message.raw.properties) + len(message.raw.body)
                message = next(remaining, None)
                if size >= SEGMENT_BYTES or len(text.texts) + len(batch) >= SEGMENT_MESSAGES:
                    break
            self._extend_segment(block, text, batch, listener, with_text=with_text)

    def analyze_again(self, block: Block) -> None:
        """Apply the current settings. A removed message without content has its text erased."""
        editor = self._editor
        rows = editor.edit_rows(block)
        records = rows.records
        numbering = _Numbering(rows)
        loader = MessageLoader(editor.scan)
        version = get_analysis_version(self._reader)
        is_outdated = block.version != version
        if is_outdated:
            rows.field_names = []
            self._has_overflowed = False
            editor.changed_groups |= block.group_numbers
            editor.erased_groups |= block.group_numbers
        for place, (_, span) in enumerate(list(iter_spans(block.segments))):
            states = records["text"][span].tolist()
            if not is_outdated and TextState.PENDING not in states:
                continue
            contents = zip(loader.iter_contents(records["origin"][span].tolist()), states, strict=True)
            stored = {
                row: truncate_body(raw)
                for row, (raw, state) in enumerate(contents, span.start)
                if raw is not None and state in {TextState.SEARCHABLE, TextState.PENDING}
            }
            entries = dict(zip(stored, iter_index_entries(self._reader, list(stored.values())), strict=True))
            text = SegmentText()
            for row in range(span.start, span.stop):
                text.add(*((entries[row].search_text, entries[row].fields) if row in entries else ("", {})))
            analyzed = [
                numbering.build_columns(self._regroup(stored[row], entry, records[row]), entry)
                for row, entry in entries.items()
            ]
            records["text"][span] = TextState.ERASED
            records["route"][span] = 0
            if entries:
                records["text"][list(entries)] = TextState.SEARCHABLE
                records[_ANALYZED_COLUMNS][list(entries)] = analyzed
            block.segments[place] = editor.add_text(block, text)
        numbering.save()
        block.version = version

    def _open_segment(self, origin: int) -> tuple[Block, SegmentText, int]:
        """Return the block for an origin, and the text to extend with its size. Its segment leaves the block."""
        blocks = self._editor.manifest.blocks
        if blocks:
            block = blocks[min(len(blocks) - 1, bisect_left(blocks, origin, key=lambda one: one.last_id))]
            if block.segments and (length := block.segments[-1].count) < SEGMENT_MESSAGES:
                text = self._editor.read_text(block.segments[-1])
                # Rows that are pending have yet to get their text.
                size = max(text.size, sum(self._editor.read_rows(block).records["size"][-length:].tolist()))
                if size < SEGMENT_BYTES:
                    block.segments.pop()
                    return block, text, size
            if origin <= block.last_id or len(block.segments) < BLOCK_SEGMENTS:
                return block, SegmentText(), 0
        blocks.append(Block(get_analysis_version(self._reader), last_id=origin))
        return blocks[-1], SegmentText(), 0

    def _extend_segment(
        self,
        block: Block,
        text: SegmentText,
        messages: Sequence[LoadedMessage],
        listener: ArrivalListener | None,
        *,
        with_text: bool,
    ) -> None:
        rows = self._editor.edit_rows(block)
        numbering = _Numbering(rows)
        contents = [message.raw for message in messages]
        if with_text:
            entries = iter_index_entries(self._reader, contents)
        else:
            entries = (extract_group_entry(self._reader, raw) for raw in contents)
        values = []
        for message, entry in zip(messages, entries, strict=True):
            self.regrouping.add_message(message.raw, entry.group_key, entry.failed_s, "")
            group = self._find_group(message.raw, entry)
            if listener:
                listener(message, entry, group)
            self.origins[entry.group_key].append(message.origin)
            self.tokens.add(entry.replay_token)
            values.append((*numbering.build_columns(group, entry), *_build_stay_columns(message)))
            text.add(entry.search_text, entry.fields)
        numbering.save()
        self._append_rows(rows, values, TextState.SEARCHABLE if with_text else TextState.PENDING)
        block.last_id = max(block.last_id, messages[-1].origin)
        block.segments.append(self._editor.add_text(block, text))
        self.extended_blocks.add(block)

    def _append_rows(self, rows: BlockRows, values: Sequence[tuple[object, ...]], state: TextState) -> None:
        records = np.zeros(len(values), RECORD)
        records[_NEW_COLUMNS] = values
        records["added"] = self._editor.revision
        records["text"] = state
        rows.packed = rows.packed + records.tobytes()
        for number, added in Counter(records["group"].tolist()).items():
            self.added[number] += added
            self._editor.changed_groups.add(number)
            self._groups[number].count += added
            self._groups[number].unlearned += added

    def _regroup(self, raw: RawMessage, entry: IndexEntry, record: np.void) -> int:
        """Return the group of a message that already has a row. A removed message opens no new group."""
        former = int(record["group"])
        if record["removal"]:
            return self._numbers.get(entry.group_key, former)
        self.origins[entry.group_key].append(int(record["origin"]))
        self.regrouping.add_message(raw, entry.group_key, entry.failed_s, self._groups[former].key)
        number = self._find_group(raw, entry)
        if number != former:
            for one in (former, number):
                self._editor.changed_groups.add(one)
                self._editor.manifest.regrouped[self._groups[one].key] = self._editor.revision
        return number

    def _find_group(self, raw: RawMessage, entry: IndexEntry) -> int:
        key = entry.group_key
        if key in self._listed:
            return self._numbers[key]
        kind = crc32(read_error_kind(self._reader.read(raw)).encode(errors="replace"))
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


def _build_stay_columns(message: LoadedMessage) -> tuple[object, ...]:
    deliveries = to_count_column(message.delivery_count)
    return (
        message.origin,
        message.digest,
        message.size,
        message.stored_ms,
        message.job_id or 0,
        deliveries,
        message.position,
    )
