"""Loads a scan's rows, to count and filter messages without loading their content."""

import threading
from collections.abc import Callable, Container, Hashable, Iterable
from dataclasses import dataclass
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np
from cachetools import TTLCache
from numpy.typing import NDArray

from brokers.messages.content.replay_headers import has_failed_again
from brokers.messages.identity import DIGEST_SIZE
from brokers.messages.index.layout import BlockRows, Manifest, load_manifest
from brokers.messages.index.records import FORGOTTEN, RECORD, Removal, RemovalKind, Segment, TextState, iter_spans
from brokers.messages.index.store import decrypt_value, iter_chunks
from brokers.messages.models import Scan, ScanChunk, ScanGroup

Mask = NDArray[np.bool_]
Rows = NDArray[np.intp]

MAX_NAMES: Final = 1000
_SHARED_ROWS: Final = 2_000_000
_SHARED_S: Final = 30


class Route(msgspec.Struct, frozen=True, array_like=True):
    """A message's original exchange and routing key, and the queue in which it failed (empty if unknown)."""

    exchange: bytes
    routing_key: bytes
    queue: str
    # The routing key for display, if masking changes it.
    masked_key: bytes | None = None
    has_exchange: bool = True


class GroupSummary(msgspec.Struct, frozen=True):
    """Describes a group of messages that failed in the same way. Personal data is masked.

    - `name` is the exception's short class name, or the dead-letter reason if there is no exception.
    - `message` is the most recent exception's text.
    - `title` combines the name with that text, leaving out details that differ between failures.
    """

    name: str
    title: str
    message: str = ""
    exception: str = ""
    source_queue: str = ""
    message_type: str = ""
    reason: str = ""
    # How many variants the remaining messages have, and the exception text that they all share.
    variants: int = 0
    shared_text: str = ""
    listener: str = ""

    @property
    def heading(self) -> str:
        """The name for pages. Groups without an error differ only in their source queue and message type."""
        if self.exception or self.message or not (self.reason and self.source_queue):
            return self.name
        what = "Rejected" if self.reason == "rejected" else self.name
        return " · ".join(filter(None, (f"{what} in {self.source_queue}", self.message_type)))


@dataclass(frozen=True, eq=False)
class ScanIndex:
    """One revision's blocks, joined. It includes recently removed messages, and its rows are not in queue order.

    Requests share it, so `records` is read-only.
    """

    revision: int
    manifest: Manifest
    records: NDArray[np.void]
    encoded_routes: list[bytes]
    tokens: list[str]
    removals: list[Removal]
    field_names: list[str]

    def __len__(self) -> int:
        return len(self.records)

    @cached_property
    def routes(self) -> list[Route | None]:
        return [msgspec.msgpack.decode(route, type=Route | None) for route in self.encoded_routes]

    @cached_property
    def segments(self) -> list[Segment]:
        return [segment for block in self.manifest.blocks for segment in block.segments]

    @cached_property
    def group_keys(self) -> list[str]:
        groups = self.manifest.groups
        return [groups[number].key if number in groups else "" for number in range(max(groups, default=-1) + 1)]

    @cached_property
    def variants(self) -> list[list[str]]:
        """Each group's variants."""
        variants: list[list[str]] = [[] for _ in self.group_keys]
        for number, group in self.manifest.groups.items():
            variants[number] = [group.variants.get(one, "") for one in range(max(group.variants, default=0) + 1)]
        return variants

    @property
    def remaining_mask(self) -> Mask:
        """Selects the messages that have not been removed."""
        mask: Mask = self.records["removal"] == 0
        return mask

    @property
    def pending_mask(self) -> Mask:
        """Selects the messages that can't be searched yet."""
        mask: Mask = self.records["text"] == TextState.PENDING
        return mask

    @property
    def unerased_mask(self) -> Mask:
        mask: Mask = self.records["text"] != TextState.ERASED
        return mask

    @property
    def known_mask(self) -> Mask:
        """Selects the remaining messages, and the removed ones that still have a history."""
        return ~self.build_mask_for_removals(lambda removal: removal == FORGOTTEN)

    def build_mask_for_removals(self, is_wanted: Callable[[Removal], bool]) -> Mask:
        mask: Mask = np.array([False, *map(is_wanted, self.removals)]).take(self.records["removal"])
        return mask

    def build_mask_for_last_read(self) -> Mask:
        """Select the messages that a peek has found or seen put back, whatever Warren has done with them since."""
        read_ms = self.find_read_ms(self.revision) or 0
        is_removed = self.build_mask_for_removals(lambda one: one.kind is not RemovalKind.GONE and one.at_ms >= read_ms)
        return self.remaining_mask | is_removed

    def list_segments(self, among: Mask | None = None) -> list[tuple[Segment, slice]]:
        """Return each segment with its rows, or only those that contain one of the messages in `among`."""
        return [(segment, rows) for segment, rows in iter_spans(self.segments) if among is None or among[rows].any()]

    def find_read_ms(self, scan_id: int) -> int | None:
        """Return when the messages were read for a scan ID, or None if this scan doesn't have that ID."""
        if not self.manifest.first_revision <= scan_id <= self.revision:
            return None
        reads = self.manifest.reads
        if not reads:
            return scan_id
        return next((reads[revision] for revision in reversed(reads) if revision <= scan_id), None)

    def list_rows(self, mask: Mask) -> Rows:
        """Return the selected rows in queue order."""
        rows = np.flatnonzero(mask)
        positions = self.records["position"][rows]
        order = np.argsort(positions, kind="stable")
        return rows[order]

    @property
    def repeated_failures_mask(self) -> Mask:
        """Selects the messages that failed again after a replay."""
        mask: Mask = np.array([*map(has_failed_again, self.tokens)], np.bool_).take(self.records["token"])
        return mask

    def build_mask_for_groups(self, keys: Iterable[str]) -> Mask:
        wanted = set(keys)
        return np.isin(self.records["group"], [number for number, key in enumerate(self.group_keys) if key in wanted])

    def build_mask_for_digests(self, digests: Iterable[str], among: Mask) -> Mask:
        """Select one message in `among` for each hex digest. Identical messages share a digest, so it can repeat."""
        mask = np.zeros(len(self), np.bool_)
        matcher = DigestMatcher(self, among)
        for digest in digests:
            try:
                wanted = bytes.fromhex(digest)
            except ValueError:
                continue
            if len(wanted) == DIGEST_SIZE and (row := matcher.claim(wanted)) is not None:
                mask[row] = True
        return mask

    def build_mask_for_twins(self, digests: Container[bytes]) -> Mask:
        """Select every row that has one of these digests."""
        return np.array([digest in digests for digest in self.records["digest"].tolist()], np.bool_)

    def get_failure_time_range(self, mask: Mask) -> tuple[int | None, int | None]:
        """Return the first and last known failure times of the selected messages, in Unix seconds."""
        times = self.get_failure_times(mask)
        return (int(times.min()), int(times.max())) if len(times) else (None, None)

    def get_failure_times(self, mask: Mask) -> NDArray[np.int64]:
        """Return the known failure times of the selected messages, in Unix seconds."""
        times: NDArray[np.int64] = self.records["failed_s"][mask]
        return times[times > 0]


class DigestMatcher:
    """Finds rows by digest. Each row is returned once, and identical messages are returned in queue order."""

    def __init__(self, index: ScanIndex, among: Mask) -> None:
        rows = index.list_rows(among)
        digests = index.records["digest"][rows].view(f"S{DIGEST_SIZE}")
        order = np.argsort(digests, kind="stable")
        self._rows, self._digests = rows[order], digests[order]
        self._stored_ms = index.records["stored_ms"]
        self._claimed = np.zeros(len(rows) + 1, np.uint32)

    def find(self, digest: bytes) -> int | None:
        """Return the first row with a digest, without claiming it."""
        at = int(self._digests.searchsorted(digest))
        is_found = at < len(self._rows) and self._digests[at] == digest.rstrip(b"\0")
        return int(self._rows[at]) if is_found else None

    def claim(self, digest: bytes, at_ms: int | None = None) -> int | None:
        """A message that left at `at_ms` can't be one that was put back later."""
        first = int(self._digests.searchsorted(digest))
        at = first + int(self._claimed[first])
        # NumPy strips trailing zero bytes.
        if at >= len(self._rows) or self._digests[at] != digest.rstrip(b"\0"):
            return None
        if at_ms is not None and self._stored_ms[self._rows[at]] > at_ms:
            return None
        self._claimed[first] += 1
        return int(self._rows[at])


# By the scan's key, because a restored database can reuse a scan's ID. Only the last revision is kept.
_shared: TTLCache[bytes, ScanIndex] = TTLCache(
    _SHARED_ROWS, _SHARED_S, getsizeof=lambda one: min(len(one) + 1000, _SHARED_ROWS)
)
_loading = threading.Lock()


def load_index(scan: Scan) -> ScanIndex:
    """Return the index at the scan's revision. Raises ScanUnavailableError."""
    key = bytes(scan.sealed_key)
    with _loading:
        index = _shared.get(key)
        if index is None or index.revision != scan.revision:
            _shared.pop(key, None)
            index = _shared[key] = _join_blocks(scan)
        return index


def _join_blocks(scan: Scan) -> ScanIndex:
    manifest = load_manifest(scan)
    records = np.empty(sum(segment.count for block in manifest.blocks for segment in block.segments), RECORD)
    routes: dict[bytes, int] = {}
    tokens = {"": 0}
    removals: dict[Removal | None, int] = {None: 0}
    names: set[str] = set()
    packed = memoryview(records.view(np.uint8))
    for rows in iter_chunks(scan, ScanChunk.Kind.BLOCK, BlockRows, [block.number for block in manifest.blocks]):
        _translate_numbers(rows.records["route"], rows.routes, routes)
        _translate_numbers(rows.records["token"], rows.tokens, tokens)
        _translate_numbers(rows.records["removal"], [None, *rows.removals], removals)
        packed[: len(rows.packed)] = rows.packed
        packed = packed[len(rows.packed) :]
        names.update(rows.field_names)
    if not scan.is_peek:
        order = np.argsort(records["origin"], kind="stable")
        is_remaining: Mask = records["removal"] == 0
        records["position"][order] = np.cumsum(is_remaining[order])
    records.flags.writeable = False
    listed = list(filter(None, removals))
    return ScanIndex(scan.revision, manifest, records, list(routes), list(tokens), listed, sorted(names)[:MAX_NAMES])


def _translate_numbers[K: Hashable](column: NDArray[Any], values: Iterable[K], numbers: dict[K, int]) -> None:
    """Make a column refer to `numbers`, which is extended as needed, instead of to positions in `values`."""
    column[:] = np.array([numbers.setdefault(value, len(numbers)) for value in values])[column]


def load_summary(scan: Scan, group: ScanGroup) -> GroupSummary:
    """Return the decrypted summary of one of a scan's failure groups. Raises ScanUnavailableError."""
    return decrypt_value(scan, group.sealed, GroupSummary)
