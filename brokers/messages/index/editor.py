"""Builds the next revision of a scan in memory, and commits it unless another process was faster."""

from collections.abc import Collection, Iterator
from typing import Any, Final

import msgspec
import numpy as np
from django.db.models import F, Sum
from django.db.models.functions import Length
from numpy.typing import NDArray

from brokers.core import clock
from brokers.messages.content.replay_headers import has_failed_again
from brokers.messages.index import store
from brokers.messages.index.fields import collect_block_columns
from brokers.messages.index.index import MAX_NAMES
from brokers.messages.index.layout import Block, BlockRows, Tally, load_manifest
from brokers.messages.index.records import Segment, TextState, iter_spans, renumber
from brokers.messages.index.values import SegmentText
from brokers.messages.models import Scan, ScanChunk

# How long a request can keep reading a revision after the next one was committed.
REPLACED_KEPT_MS: Final = 60_000
_TIME_POINTS: Final = 96
Kind = ScanChunk.Kind
_NUMBERED: Final = [kind for kind in Kind if kind is not Kind.DRAFT]


class IndexEditor:
    """Every method can raise ScanUnavailableError."""

    def __init__(self, scan: Scan) -> None:
        self.scan = scan
        self.manifest = load_manifest(scan)
        self.revision = max(scan.revision + 1, clock.now_ms())
        # The numbers of the groups whose messages have changed, and of those that have lost text.
        self.changed_groups: set[int] = set()
        self.erased_groups: set[int] = set()
        # Set by `finish_blocks`.
        self.unused_groups: set[int] = set()
        self._stored_numbers = self._list_used_numbers()
        self._last_number = scan.manifest
        self._rows: dict[Block, BlockRows] = {}
        self._texts: dict[int, SegmentText] = {}
        self._tallies: dict[int, dict[int, Tally]] = {}
        self._chunks: list[ScanChunk] = []

    @property
    def has_edits(self) -> bool:
        return bool(self._rows or self.changed_groups)

    def is_edited(self, block: Block) -> bool:
        return block in self._rows

    def read_rows(self, block: Block) -> BlockRows:
        if block in self._rows:
            return self._rows[block]
        return store.read_chunk(self.scan, Kind.BLOCK, BlockRows, block.number) if block.number else BlockRows()

    def edit_rows(self, block: Block) -> BlockRows:
        self._rows[block] = self.read_rows(block)
        return self._rows[block]

    def read_text(self, segment: Segment) -> SegmentText:
        return self._texts.get(segment.number) or SegmentText.load(self.scan, segment.number)

    def read_columns(self, segment: Segment) -> dict[str, dict[int, str]]:
        if text := self._texts.get(segment.number):
            return text.columns
        return store.read_chunk(self.scan, Kind.VALUES, dict[str, dict[int, str]], segment.number)

    def add_text(self, block: Block, text: SegmentText) -> Segment:
        """Return a new segment, which the caller must list in the block."""
        number = self._allocate_number()
        self._texts[number] = text
        rows = self.edit_rows(block)
        rows.field_names = list(dict.fromkeys([*rows.field_names, *filter(str.isprintable, text.columns)]))[:MAX_NAMES]
        block.fields_number = 0
        return Segment(number, len(text.texts))

    def iter_tallies(self, groups: Collection[int]) -> Iterator[tuple[int, Tally]]:
        """Yield these groups' tallies from all blocks. Call `finish_blocks` first."""
        numbers = [block.number for block in self.manifest.blocks if not block.group_numbers.isdisjoint(groups)]
        stored = [number for number in numbers if number not in self._tallies]
        for encoded in store.iter_chunks(self.scan, Kind.TALLY, dict[int, msgspec.Raw], stored):
            for group in encoded.keys() & groups:
                yield group, msgspec.msgpack.decode(encoded[group], type=Tally)
        for tallies in self._tallies.values():
            yield from ((group, tally) for group, tally in tallies.items() if group in groups)

    def finish_blocks(self) -> None:
        """Compute the edited blocks' totals, and encrypt their chunks."""
        blocks = self.manifest.blocks
        blocks[:] = [block for block in blocks if block.segments]
        for block in blocks:
            if block in self._rows:
                self._finish_block(block, self._rows[block])
            if not block.fields_number and block is not blocks[-1]:
                segments = [(span, self.read_columns(segment)) for segment, span in iter_spans(block.segments)]
                columns = collect_block_columns(self.read_rows(block).records["group"], segments)
                block.fields_number = self._allocate_number()
                self._add_chunk(Kind.FIELDS, block.fields_number, columns)
        used = set[int]().union(*(block.group_numbers for block in blocks))
        self.unused_groups = self.manifest.groups.keys() - used
        for number in self.unused_groups:
            del self.manifest.groups[number]
        for number in self._texts.keys() & self._list_used_numbers():
            self._chunks += self._texts[number].build_chunks(self.scan, number)

    def commit(self, **changes: Any) -> None:
        """Store the revision. Call this first in a transaction, because it makes concurrent updates take turns."""
        manifest = self.manifest
        manifest.first_revision = manifest.first_revision or self.revision
        unneeded = self._list_replaced_numbers(REPLACED_KEPT_MS)
        for number in unneeded:
            del manifest.replaced[number]
        replaced = (self._stored_numbers - self._list_used_numbers()) | {self.scan.manifest}
        manifest.replaced |= dict.fromkeys(replaced, self.revision)
        number = self._allocate_number()
        self._add_chunk(Kind.INDEX, number, manifest)
        size = F("stored_bytes") + sum(len(chunk.sealed) for chunk in self._chunks)
        pending = sum(block.pending for block in manifest.blocks)
        self.update_scan(revision=self.revision, manifest=number, stored_bytes=size, pending=pending, **changes)
        ScanChunk.objects.bulk_create(self._chunks, 50)
        self._delete_chunks(unneeded)

    def update_scan(self, **changes: Any) -> None:
        """Change the scan's row, unless another process has committed a revision or is deleting the scan."""
        if not Scan.objects.filter(pk=self.scan.pk, revision=self.scan.revision, expires_ms__gt=0).update(**changes):
            raise store.ScanUnavailableError

    def delete_replaced_chunks(self, kept_ms: int = REPLACED_KEPT_MS) -> None:
        self._delete_chunks(self._list_replaced_numbers(kept_ms))

    def _list_replaced_numbers(self, kept_ms: int) -> list[int]:
        return [number for number, revision in self.manifest.replaced.items() if revision <= self.revision - kept_ms]

    def _delete_chunks(self, numbers: list[int]) -> None:
        for start in range(0, len(numbers), 50):
            chunks = self.scan.chunks.filter(kind__in=_NUMBERED, first__in=numbers[start : start + 50])
            size = chunks.aggregate(size=Sum(Length("sealed")))["size"]
            if size and chunks.delete()[0]:
                Scan.objects.filter(pk=self.scan.pk).update(stored_bytes=F("stored_bytes") - size)

    def _finish_block(self, block: Block, rows: BlockRows) -> None:
        records = rows.records
        rows.routes = [rows.routes[number] for number in renumber(records["route"])]
        rows.tokens = [rows.tokens[number] for number in renumber(records["token"])]
        rows.removals = [rows.removals[number - 1] for number in renumber(records["removal"])[1:]]
        is_remaining = records["removal"] == 0
        block.number = self._allocate_number()
        block.count = int(is_remaining.sum())
        block.id_sum = int(records["origin"][is_remaining].sum())
        block.group_numbers = set(records["group"].tolist())
        block.first_removal_ms = min((removal.at_ms for removal in rows.removals), default=None)
        block.has_text_to_erase = bool((records["text"] == TextState.TO_ERASE).any())
        block.pending = int(np.count_nonzero(records["text"] == TextState.PENDING))
        remaining = np.flatnonzero(is_remaining)
        groups = records["group"][remaining]
        self._tallies[block.number] = {
            group: _build_tally(records.take(remaining[groups == group]), rows.tokens) for group in set(groups.tolist())
        }
        self._add_chunk(Kind.BLOCK, block.number, rows)
        self._add_chunk(Kind.TALLY, block.number, self._tallies[block.number])

    def _add_chunk(self, kind: Kind, number: int, value: object) -> None:
        self._chunks.append(
            ScanChunk(scan=self.scan, kind=kind, first=number, sealed=store.encrypt_value(self.scan, value))
        )

    def _allocate_number(self) -> int:
        self._last_number += 1
        return self._last_number

    def _list_used_numbers(self) -> set[int]:
        numbers = {segment.number for block in self.manifest.blocks for segment in block.segments}
        return numbers.union(*((block.number, block.fields_number) for block in self.manifest.blocks))


def _build_tally(records: NDArray[Any], tokens: list[str]) -> Tally:
    times = records["failed_s"]
    last_s = int(times.max())
    origins = records["origin"]
    latest_id = int(origins[times == last_s].max())
    tally = Tally(len(records), latest=(last_s, latest_id), variants=_count_values(records["variant"]))
    if last_s > 0:
        known = times[times > 0]
        tally.first_s = int(known.min())
        step = 1 + (last_s - tally.first_s) // _TIME_POINTS
        tally.times = _count_values(known - (known - tally.first_s) % step)
    numbers = records["token"]
    for token, count in _count_values(numbers).items():
        if has_failed_again(tokens[token]):
            is_returned = numbers == token
            tally.came_back[tokens[token]] = count, int(times[is_returned].max())
    return tally


def _count_values(column: NDArray[Any]) -> dict[int, int]:
    values, counts = np.unique(column, return_counts=True)
    return dict(zip(values.tolist(), counts.tolist(), strict=True))
