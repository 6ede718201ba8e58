"""Builds the next version of a scan from a new read, reusing the messages that are already stored.

Pages keep showing the previous version until `analysis` saves the draft.
"""

from typing import Any, Final

import msgspec
import numpy as np
from django.db.models import Sum
from django.db.models.functions import Length
from numpy.typing import NDArray

from brokers.jobs.running_job import RunningJob
from brokers.messages.index import store
from brokers.messages.index.index import Mask, ScanIndex, load_index
from brokers.messages.index.records import RECORD, Removal, RemovalKind
from brokers.messages.index.removals import exclude_removed_messages_from_scan
from brokers.messages.index.segments import (
    SEGMENT_BYTES,
    SEGMENT_MESSAGES,
    SegmentWriter,
    delete_unused_segments,
    iter_messages,
)
from brokers.messages.models import Scan, ScanChunk

# Each rescan adds a segment. Small ones are merged once there are this many.
_MAX_SMALL_SEGMENTS: Final = 16
# How many earlier scan IDs still work in actions.
_MAX_READS: Final = 3000


class Read(msgspec.Struct, frozen=True):
    """The fields of a `Scan` that describe its last read."""

    scanned_ms: int
    by_whom: str
    count: int
    depth: int | None
    limit_reason: str = ""
    archived: int = 0


class Draft(msgspec.Struct):
    """An index that awaits analysis. `read` is None if only the masking rules or schemas have changed."""

    index: ScanIndex
    read: Read | None = None


def get_next_revision(scan: Scan, running: RunningJob) -> int:
    """Return the next scan ID. Job IDs are unique across scans."""
    return max(running.job.pk, store.get_scan_id(scan) + 1 if scan.is_ready else 1)


class DraftBuilder:
    """Collects a read. Pass each message to `keep` if it is in `index`, and to `add` otherwise."""

    def __init__(self, scan: Scan, running: RunningJob) -> None:
        self._scan, self._revision = scan, get_next_revision(scan, running)
        self.index = self._load_index()
        self._writer = SegmentWriter(scan)
        # Not when the draft is saved, because an export may still be reading them.
        delete_unused_segments(scan, self.index.segments)
        chunks = scan.chunks.filter(kind=ScanChunk.Kind.MESSAGES)
        size: int = chunks.aggregate(size=Sum(Length("sealed"), default=0))["size"]
        self._reused_bytes = size * int(self.index.remaining_mask.sum()) // max(1, len(self.index))
        self._positions = np.zeros(len(self.index), np.uint32)
        self._origins = self.index.records["origin"].copy()
        self._added = bytearray()
        self._record = np.zeros(1, RECORD)
        self._record["added"] = self._revision

    @property
    def stored_bytes(self) -> int:
        return self._reused_bytes + self._writer.stored_bytes

    def keep(self, row: int, position: int, delivery_count: int | None) -> None:
        self._positions[row] = position
        if delivery_count is not None:
            self._origins[row] = delivery_count

    def add(self, message: store.StoredMessage) -> None:
        record = self._record[0]
        record["digest"], record["size"] = bytes.fromhex(message.digest), message.size
        record["position"], record["origin"] = message.position, -1
        self._added += self._record.tobytes()
        self._writer.add(message)

    def build(self, read: Read) -> Draft:
        # A replay may have ended while the read was waiting for the queue.
        index = self.index = self._load_index()
        records, is_found = index.records, self._positions > 0
        records["position"][is_found], records["origin"] = self._positions[is_found], self._origins
        records["added"][is_found & ~index.remaining_mask] = self._revision
        records["removal"][is_found] = 0
        # A partial read says nothing about the messages that it didn't reach, so they are forgotten.
        index.removals.append(Removal(RemovalKind.GONE, 0 if read.limit_reason else read.scanned_ms))
        records["removal"][~is_found & index.remaining_mask] = len(index.removals)
        removed_ms = np.array([read.scanned_ms, *(removal.at_ms for removal in index.removals)])
        is_kept = (removed_ms > read.scanned_ms - store.KEPT_MS)[records["removal"]]
        is_kept[np.flatnonzero(is_kept & ~is_found)[: -store.MAX_MESSAGES]] = False
        self._rewrite_segments(is_kept)
        index.removals = [index.removals[number - 1] for number in renumber(index.records["removal"], 0)[1:]]
        index.revision = self._revision
        index.reads = dict([*index.reads.items(), (self._revision, read.scanned_ms)][-_MAX_READS:])
        return Draft(index, read)

    def _load_index(self) -> ScanIndex:
        if not self._scan.is_ready:
            return ScanIndex()
        exclude_removed_messages_from_scan(self._scan)
        return load_index(self._scan)

    def _rewrite_segments(self, is_kept: Mask) -> None:
        """Add the new segments, merge small ones, and drop the messages that are not kept."""
        index, records = self.index, self.index.records
        small = {
            segment.number
            for segment, rows in index.list_segments()
            if segment.count < SEGMENT_MESSAGES / 5 and records["size"][rows].sum() < SEGMENT_BYTES / 5
        }
        merged = small if len(small) >= _MAX_SMALL_SEGMENTS else set()
        is_moved, packed, segments = is_kept.copy(), bytearray(), []
        for segment, rows in index.list_segments():
            if segment.number not in merged and is_kept[rows].all():
                is_moved[rows] = False
                packed += records[rows].tobytes()
                segments.append(segment)
        for message in iter_messages(self._scan, index, np.flatnonzero(is_moved)):
            self._writer.add(message)
        self._writer.flush()
        packed += self._added
        packed += records[is_moved].tobytes()
        self._added.clear()
        index.packed, index.segments = packed, segments + self._writer.segments


def renumber(column: NDArray[Any], *always: int) -> list[int]:
    """Replace a column's numbers with consecutive ones, and return the old numbers in order."""
    used = np.union1d(column, np.array(always, column.dtype))
    column[:] = used.searchsorted(column)
    numbers: list[int] = used.tolist()
    return numbers
