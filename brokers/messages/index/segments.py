"""Writes and reads the messages of a scan."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import replace
from functools import lru_cache
from itertools import islice
from typing import Final

import msgspec
from django.db.models import Max

from brokers.core.batch_delete import delete_in_batches
from brokers.messages.content.decoding.values import MAX_BYTES
from brokers.messages.index.archived import iter_archived_messages
from brokers.messages.index.index import ScanIndex, load_index
from brokers.messages.index.records import Segment
from brokers.messages.index.store import StoredMessage, read_chunk, write_chunk
from brokers.messages.models import Scan, ScanChunk
from brokers.rabbitmq.amqp.raw_message import RawMessage

# Opening a message decrypts its whole segment, so segments are small.
SEGMENT_MESSAGES: Final = 250
SEGMENT_BYTES: Final = 1 << 20
ANALYSIS_KINDS: Final = (ScanChunk.Kind.SEARCH_TEXT, ScanChunk.Kind.WORDS, ScanChunk.Kind.VALUES)
NO_CONTENT: Final = RawMessage(b"", b"")
_CACHED_SEGMENTS: Final = 8


class SegmentWriter:
    """Stores messages in new segments."""

    def __init__(self, scan: Scan) -> None:
        self.segments: list[Segment] = []
        self.stored_bytes = 0
        self._scan = scan
        self._number = scan.chunks.aggregate(last=Max("first", default=0))["last"]
        self._pending: list[StoredMessage] = []
        self._pending_bytes = 0

    def add(self, message: StoredMessage) -> None:
        raw = message.raw
        if len(raw.body) > MAX_BYTES:
            # The decoder reads no further, so masking and grouping give the same result as for the whole body.
            message = msgspec.structs.replace(message, raw=replace(raw, body=raw.body[: MAX_BYTES + 1]))
        self._pending.append(message)
        self._pending_bytes += len(raw.properties) + len(raw.body)
        if len(self._pending) >= SEGMENT_MESSAGES or self._pending_bytes >= SEGMENT_BYTES:
            self.flush()

    def flush(self) -> None:
        if self._pending:
            self._number += 1
            self.stored_bytes += write_chunk(self._scan, ScanChunk.Kind.MESSAGES, self._pending, self._number)
            self.segments.append(Segment(self._number, len(self._pending)))
        self._pending, self._pending_bytes = [], 0


def iter_messages(scan: Scan, index: ScanIndex, rows: Iterable[int]) -> Iterator[StoredMessage]:
    """Yield the messages in these rows. Raises ScanUnavailableError."""
    if scan.is_archive:
        yield from _iter_from_archive(index, rows)
        return
    starts = [span.start for _, span in index.list_segments()]
    positions, origins = index.records["position"], index.records["origin"]

    @lru_cache(maxsize=_CACHED_SEGMENTS)
    def load_segment(place: int) -> list[msgspec.Raw]:
        return read_chunk(scan, ScanChunk.Kind.MESSAGES, list[msgspec.Raw], index.segments[place].number)

    for row in map(int, rows):
        place = bisect_right(starts, row) - 1
        message = msgspec.msgpack.decode(load_segment(place)[row - starts[place]], type=StoredMessage)
        count = message.delivery_count if origins[row] < 0 else int(origins[row])
        yield msgspec.structs.replace(message, position=int(positions[row]), delivery_count=count)


def _iter_from_archive(index: ScanIndex, rows: Iterable[int]) -> Iterator[StoredMessage]:
    remaining = iter(rows)
    while batch := list(islice(remaining, 2 * SEGMENT_MESSAGES)):
        records = index.records[["origin", "position", "digest", "size"]][batch]
        loaded = iter_archived_messages(records["origin"].tolist())
        for (pk, position, digest, size), found in zip(records.tolist(), loaded, strict=True):
            if found is None:
                yield StoredMessage(position, digest.hex(), NO_CONTENT, size, None, pk, has_content=False)
            else:
                yield StoredMessage(position, digest.hex(), found.raw, size, found.delivery_count, pk)


def iter_scanned_messages(scan: Scan) -> Iterator[StoredMessage]:
    """Yield the messages that the last read found, in queue order."""
    index = load_index(scan, with_recent_removals=False)
    return iter_messages(scan, index, index.list_rows(index.remaining_mask))


def find_message(scan: Scan, digest: str) -> StoredMessage | None:
    """Return the first message with this hexadecimal digest that the last read found."""
    index = load_index(scan, with_recent_removals=False)
    found = iter_messages(scan, index, index.list_rows(index.build_mask_for_digests([digest])))
    return next((message for message in found if message.has_content), None)


def delete_unused_segments(scan: Scan, used: Iterable[Segment]) -> None:
    chunks = scan.chunks.filter(kind__in=(ScanChunk.Kind.MESSAGES, *ANALYSIS_KINDS))
    unused = sorted(set(chunks.values_list("first", flat=True)) - {segment.number for segment in used})
    for start in range(0, len(unused), 500):
        delete_in_batches(chunks.filter(first__in=unused[start : start + 500]), at_once=50)
