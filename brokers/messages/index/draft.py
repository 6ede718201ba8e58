"""Stores what a peek reads, and then applies it to the peek's scan. Only new messages are stored and analyzed."""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

import msgspec
import numpy as np
from django.db.models import Sum
from numpy.typing import NDArray

from brokers.messages.index import store
from brokers.messages.index.actions import close_removal_events
from brokers.messages.index.copies import list_origins
from brokers.messages.index.index import DigestMatcher, ScanIndex, load_index
from brokers.messages.index.records import (
    DIGEST,
    FORGOTTEN,
    LoadedMessage,
    Removal,
    RemovalKind,
    group_by_segment,
    to_count_column,
    to_origin,
    to_position,
)
from brokers.messages.index.segments import MessageLoader, truncate_body
from brokers.messages.index.update import SMALL_READ, Update
from brokers.messages.models import Reason, Scan, ScanChunk
from brokers.messages.store import segments
from brokers.rabbitmq.amqp.raw_message import RawMessage

# How many reads' scan IDs still work in actions.
_MAX_READS: Final = 3000
_SMALL_READ_BYTES: Final = 8 << 20
_FOUND: Final = np.dtype([("origin", "<i8"), ("digest", DIGEST), ("size", "<u4"), ("delivery_count", "<i4")])


class Read(msgspec.Struct, frozen=True):
    """The fields of a `Scan` that describe its last read."""

    scanned_ms: int
    by_whom: str
    count: int
    depth: int | None
    limit_reason: str = ""
    archived: int = 0


class Draft(msgspec.Struct):
    """A read that is stored, but not yet indexed. `packed` has one record per message, in queue order."""

    read: Read
    packed: bytes

    @property
    def found(self) -> NDArray[np.void]:
        return np.frombuffer(self.packed, _FOUND)


class DraftBuilder:
    """Collects a read. The scan must reflect Warren's actions first."""

    def __init__(self, scan: Scan) -> None:
        self.count = 0
        self._scan = scan
        index = load_index(scan)
        # Not when the rows are dropped, because an export may still be reading them.
        erase_unindexed_messages(scan, index)
        self._origins = index.records["origin"]
        # A message that a consumer held during the last read was missing only for a while.
        was_gone = index.build_mask_for_removals(lambda one: one.kind is RemovalKind.GONE and one != FORGOTTEN)
        was_gone &= index.unerased_mask
        self._matchers = [DigestMatcher(index, index.remaining_mask), DigestMatcher(index, was_gone)]
        size = store.get_peeked_segments(scan.pk).aggregate(size=Sum("stored_bytes", default=0))["size"]
        self._stored_bytes: int = size * int(index.remaining_mask.sum()) // max(1, len(index))
        self._packed = bytearray()
        # The messages since the last flush. The origin of a new one is -1, and its content is in `_new`.
        self._found: list[tuple[int, bytes, int, int]] = []
        self._new: list[RawMessage] = []
        self._new_bytes = 0

    def add(self, raw: RawMessage, digest: bytes, delivery_count: int | None) -> bool:
        """Return False if the message is new, and the peek has no space for it."""
        row = next((row for matcher in self._matchers if (row := matcher.claim(digest)) is not None), None)
        if row is None and self._stored_bytes >= store.MAX_SCAN_BYTES:
            return False
        self.count += 1
        origin = -1 if row is None else int(self._origins[row])
        self._found.append((origin, digest, len(raw.body), to_count_column(delivery_count)))
        if row is None:
            self._new.append(truncate_body(raw))
            self._new_bytes += len(raw.properties) + len(raw.body)
        is_full = len(self._new) == segments.SEGMENT_MESSAGES or self._new_bytes >= segments.SEGMENT_BYTES
        if is_full or len(self._found) >= 100 * segments.SEGMENT_MESSAGES:
            self._flush()
        return True

    def save(self, read: Read) -> None:
        self._flush()
        sealed = store.encrypt_value(self._scan, Draft(read, bytes(self._packed)))
        ScanChunk.objects.create(scan=self._scan, kind=ScanChunk.Kind.DRAFT, first=1, sealed=sealed)

    def _flush(self) -> None:
        found = np.array(self._found, _FOUND)
        if self._new:
            found["origin"][found["origin"] < 0] = list(map(to_origin, self._store_new_messages()))
        self._packed += found.tobytes()
        self._found = []
        self._new = []
        self._new_bytes = 0

    def _store_new_messages(self) -> list[segments.Position]:
        """A followed queue adds a few messages with each read, so those go into the last segment."""
        scan = self._scan
        if len(self._new) < segments.SEGMENT_MESSAGES and self._new_bytes < segments.SEGMENT_BYTES:
            last = store.get_peeked_segments(scan.pk).filter(job_id=None).order_by("pk").values_list("pk").last()
            if last and (positions := segments.extend_segment(last[0], self._new)):
                return positions
        written = segments.write_segments(*scan.place, Reason.PEEKED, self._new, scan_id=scan.pk)
        self._stored_bytes += sum(segment.stored_bytes for segment in written)
        return segments.list_positions(written)


def erase_unindexed_messages(scan: Scan, index: ScanIndex) -> None:
    """Erase the peeked messages of dropped rows and of failed reads. No read may be running."""
    origins = index.records["origin"]
    indexed = group_by_segment(origins[index.unerased_mask])
    stored = store.get_peeked_segments(scan.pk)
    for pk, count in list(stored.values_list("pk", "count")):
        if pk not in indexed:
            segments.delete_segments(stored.filter(pk=pk))
        elif count > len(indexed[pk]):
            segments.erase_positions(map(to_position, set(list_origins(pk)) - set(indexed[pk].tolist())))


def apply_draft(scan: Scan, draft: Draft, report_progress: Callable[[int, int], None]) -> None:
    """Commit a read with its groups. The text of many new messages stays pending. Raises ScanUnavailableError."""
    update = Update(scan)
    manifest = update.editor.manifest
    read = draft.read
    index = load_index(scan)
    draft = _match_put_back_messages(index, draft)
    growth = _update_known_rows(update, index, draft)
    origins = draft.found["origin"]
    is_known = np.isin(origins, index.records["origin"])
    order = np.argsort(origins)
    is_new = ~is_known[order]
    places = order[is_new]
    messages = _iter_new_messages(scan, draft, places, report_progress)
    is_small = len(places) <= SMALL_READ and draft.found["size"][places].sum() <= _SMALL_READ_BYTES
    update.add_all_messages(messages, with_text=bool(is_small))
    growth += update.analyzer.added
    # After a partial read, a message that is found for the first time may be old.
    is_comparable = scan.revision and not scan.limit_reason
    for number, group in manifest.groups.items():
        group.growth = {read.scanned_ms: growth[number]} if is_comparable else {}
    manifest.reads = dict([*manifest.reads.items(), (update.editor.revision, read.scanned_ms)][-_MAX_READS:])
    before = dict(scan.groups.values_list("number", "count"))
    changes = msgspec.structs.asdict(read) | {"previous_ms": scan.scanned_ms, "removals_state": ""}
    with update.committing(is_read=True, expires_ms=read.scanned_ms + store.KEPT_MS, **changes):
        scan.chunks.filter(kind=ScanChunk.Kind.DRAFT).delete()
        close_removal_events(scan, read.scanned_ms)
        grown = [
            number
            for number, group in manifest.groups.items()
            if any(group.growth.values()) or group.count > before.get(number, 0)
        ]
        scan.groups.filter(number__in=grown).update(found_ms=read.scanned_ms)
        scan.groups.filter(found_ms=None).update(found_ms=scan.previous_ms)


def _match_put_back_messages(index: ScanIndex, draft: Draft) -> Draft:
    """A job can put messages back while the read waits for the queue. The read then stores them a second time."""
    records = index.records
    found = draft.found.copy()
    origins = found["origin"]
    was_put_back = (records["job"] > 0) & (records["stored_ms"] <= draft.read.scanned_ms)
    is_unmatched = index.remaining_mask & was_put_back & ~np.isin(records["origin"], origins)
    if not is_unmatched.any():
        return draft
    matcher = DigestMatcher(index, is_unmatched)
    is_known = np.isin(origins, records["origin"])
    for place in np.flatnonzero(~is_known).tolist():
        if (row := matcher.claim(bytes(found["digest"][place]))) is not None:
            origins[place] = records["origin"][row]
    return Draft(draft.read, found.tobytes())


def _update_known_rows(update: Update, index: ScanIndex, draft: Draft) -> Counter[int]:
    """Apply the read to the rows that the scan already has. Return how many came back, by group number."""
    records = index.records.copy()
    found = draft.found
    read = draft.read
    _, rows, places = np.intersect1d(records["origin"], found["origin"], return_indices=True)
    numbers = records["removal"]
    returned = rows[numbers[rows] > 0]
    # A partial read says nothing about the messages that it didn't reach, so they are forgotten.
    missing = FORGOTTEN if read.limit_reason else Removal(RemovalKind.GONE, read.scanned_ms)
    removals = [*index.removals, FORGOTTEN, missing]
    was_stored_before = records["stored_ms"] <= read.scanned_ms
    numbers[index.remaining_mask & was_stored_before] = len(removals)
    numbers[rows] = 0
    surplus = np.flatnonzero(numbers)[: -store.MAX_MESSAGES]
    numbers[surplus] = len(removals) - 1
    records["position"][rows] = places + 1
    records["delivery_count"][rows] = found["delivery_count"][places]
    records["added"][returned] = update.editor.revision
    update.replace_rows(index, records, removals)
    return Counter(records["group"][returned].tolist())


def _iter_new_messages(
    scan: Scan, draft: Draft, places: NDArray[np.intp], report_progress: Callable[[int, int], None]
) -> Iterator[LoadedMessage]:
    loader = MessageLoader(scan)
    for start in range(0, len(places), segments.SEGMENT_MESSAGES):
        report_progress(start, len(places))
        batch = places[start : start + segments.SEGMENT_MESSAGES]
        found = draft.found[batch]
        contents = loader.iter_contents(found["origin"].tolist())
        for place, (origin, digest, size, count), raw in zip(batch.tolist(), found.tolist(), contents, strict=True):
            if raw is None:
                raise store.ScanUnavailableError
            deliveries = None if count < 0 else count
            yield LoadedMessage(origin, raw, size, digest, draft.read.scanned_ms, deliveries, None, place + 1)
