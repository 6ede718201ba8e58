"""Defines the index of a queue scan, used to count and filter messages without loading their content."""

from collections.abc import Hashable, Iterable
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.messages.identity import DIGEST_SIZE
from brokers.messages.index.layout import ARCHIVE_RECORD, BlockRows, load_manifest
from brokers.messages.index.records import RECORD, Removal, Segment, iter_spans
from brokers.messages.index.store import ScanUnavailableError, decrypt_value, iter_chunks, read_chunk
from brokers.messages.models import Scan, ScanChunk, ScanGroup

Mask = NDArray[np.bool_]
Rows = NDArray[np.intp]

MAX_NAMES: Final = 1000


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


class RecentRemovals(msgspec.Struct):
    """The removals since a scan's last read. `numbers` replaces the index's `removal` column."""

    numbers: bytes
    removals: list[Removal]


class ScanIndex(msgspec.Struct, dict=True):
    """A compact index with one row per stored message, including recently removed ones. Rows are not in queue order."""

    packed: bytearray = msgspec.field(default_factory=bytearray, name="records")
    segments: list[Segment] = []
    group_keys: list[str] = []
    # Decoded on demand, because every message can have its own routing key.
    packed_routes: msgspec.Raw = msgspec.field(default=msgspec.Raw(msgspec.msgpack.encode([])), name="routes")
    tokens: list[str] = []
    # Each group's variants.
    variants: list[list[str]] = []
    field_names: list[str] = []
    removals: list[Removal] = []
    # When the messages were read, by scan ID.
    reads: dict[int, int] = {}
    revision: int = 0
    # The last scan ID at which a group or variant gained or lost messages that were already scanned, by key.
    regrouped: dict[str, int] = {}

    def __len__(self) -> int:
        return len(self.records)

    @property
    def records(self) -> NDArray[Any]:
        return np.frombuffer(self.packed, RECORD)

    @cached_property
    def routes(self) -> list[Route | None]:
        return msgspec.msgpack.decode(self.packed_routes, type=list[Route | None])

    @property
    def remaining_mask(self) -> Mask:
        """A boolean array that selects the messages that have not been removed."""
        mask: Mask = self.records["removal"] == 0
        return mask

    def list_segments(self, among: Mask | None = None) -> list[tuple[Segment, slice]]:
        """Return each segment with its rows, or only those that contain one of the messages in `among`."""
        return [(segment, rows) for segment, rows in iter_spans(self.segments) if among is None or among[rows].any()]

    def find_read_ms(self, scan_id: int) -> int | None:
        """Return when the messages were read for a scan ID, or None if this scan doesn't have that ID."""
        return self.reads.get(scan_id)

    def get_added_times(self, rows: Rows) -> NDArray[np.int64]:
        """Return when the rows were first found, in Unix milliseconds. Very old rows only keep their order."""
        return np.array([self.reads.get(added, added) for added in self.records["added"][rows].tolist()], np.int64)

    def list_rows(self, mask: Mask) -> Rows:
        """Return the selected rows in queue order."""
        rows = np.flatnonzero(mask)
        return rows[np.argsort(self.records["position"][rows], kind="stable")]

    @property
    def repeated_failures_mask(self) -> Mask:
        """A boolean array that selects the messages that failed again after a replay."""
        mask: Mask = self.records["token"] > 0
        return mask

    def build_mask_for_groups(self, keys: Iterable[str]) -> Mask:
        """Return a boolean array that selects the messages in the failure groups with these keys."""
        wanted = set(keys)
        return np.isin(self.records["group"], [number for number, key in enumerate(self.group_keys) if key in wanted])

    def build_mask_for_digests(self, digests: Iterable[str], among: Mask | None = None) -> Mask:
        """Return a boolean array that selects the messages with these hex digests.

        Identical messages share a digest, so a digest selects only as many messages as the number of times it is
        listed. If `among` is given, only the messages it selects are considered.
        """
        mask = np.zeros(len(self), np.bool_)
        matcher = DigestMatcher(self, self.remaining_mask if among is None else among)
        for digest in digests:
            try:
                wanted = bytes.fromhex(digest)
            except ValueError:
                continue
            if len(wanted) == DIGEST_SIZE and (row := matcher.claim(wanted)) is not None:
                mask[row] = True
        return mask

    def get_failure_time_range(self, mask: Mask) -> tuple[int | None, int | None]:
        """Return the first and last known failure times of the selected messages, in Unix seconds."""
        times = self.get_failure_times(mask)
        return (int(times.min()), int(times.max())) if len(times) else (None, None)

    def get_failure_times(self, mask: Mask) -> NDArray[np.int64]:
        """Return the known failure times of the selected messages, in Unix seconds."""
        times: NDArray[np.int64] = self.records["failed_s"][mask]
        return times[times > 0]


class ArchiveIndex(ScanIndex):
    """The blocks of an archive's scan, joined. Every scan ID since the first one stays valid."""

    first_revision: int = 0

    @property
    def records(self) -> NDArray[Any]:
        return np.frombuffer(self.packed, ARCHIVE_RECORD)

    def find_read_ms(self, scan_id: int) -> int | None:
        return scan_id if self.first_revision <= scan_id <= self.revision else None

    def get_added_times(self, rows: Rows) -> NDArray[np.int64]:
        return np.asarray(self.records["added"][rows])


class DigestMatcher:
    """Finds rows by digest. Each row is returned once, and identical messages are returned in queue order."""

    def __init__(self, index: ScanIndex, among: Mask) -> None:
        rows = index.list_rows(among)
        digests = index.records["digest"][rows].view(f"S{DIGEST_SIZE}")
        order = np.argsort(digests, kind="stable")
        self._rows, self._digests = rows[order], digests[order]
        self._claimed = np.zeros(len(rows) + 1, np.uint32)

    def find(self, digest: bytes) -> int | None:
        """Return the first row with a digest, without claiming it."""
        at = int(self._digests.searchsorted(digest))
        is_found = at < len(self._rows) and self._digests[at] == digest.rstrip(b"\0")
        return int(self._rows[at]) if is_found else None

    def claim(self, digest: bytes) -> int | None:
        first = int(self._digests.searchsorted(digest))
        at = first + int(self._claimed[first])
        # NumPy strips trailing zero bytes.
        if at >= len(self._rows) or self._digests[at] != digest.rstrip(b"\0"):
            return None
        self._claimed[first] += 1
        return int(self._rows[at])


def load_index(scan: Scan, *, with_recent_removals: bool = True) -> ScanIndex:
    """Return a scan's index. Raises ScanUnavailableError, also if a queue was rescanned since `scan` was loaded."""
    if scan.is_archive:
        return _join_blocks(scan)
    index = read_chunk(scan, ScanChunk.Kind.INDEX, ScanIndex)
    if index.revision != scan.revision:
        raise ScanUnavailableError
    index.packed_routes = index.packed_routes.copy()
    if with_recent_removals and scan.removed and scan.removals_state:
        recent = decrypt_value(scan, scan.removed, RecentRemovals)
        index.records["removal"], index.removals = np.frombuffer(recent.numbers, "<u4"), recent.removals
    return index


def _join_blocks(scan: Scan) -> ArchiveIndex:
    manifest = load_manifest(scan)
    index = ArchiveIndex(revision=scan.revision, first_revision=manifest.first_revision, regrouped=manifest.regrouped)
    routes: dict[bytes, int] = {}
    tokens = {"": 0}
    removals: dict[Removal | None, int] = {None: 0}
    names: set[str] = set()
    for rows in iter_chunks(scan, ScanChunk.Kind.BLOCK, BlockRows, [block.number for block in manifest.blocks]):
        _translate_numbers(rows.records["route"], rows.routes, routes)
        _translate_numbers(rows.records["token"], rows.tokens, tokens)
        _translate_numbers(rows.records["removal"], [None, *rows.removals], removals)
        index.packed += rows.packed
        names.update(rows.field_names)
    index.segments = [segment for block in manifest.blocks for segment in block.segments]
    index.packed_routes = msgspec.Raw(msgspec.msgpack.encode(list(map(msgspec.Raw, routes))))
    index.tokens = list(tokens)
    index.removals = list(filter(None, removals))
    index.field_names = sorted(names)[:MAX_NAMES]
    for group in map(manifest.groups.get, range(max(manifest.groups, default=-1) + 1)):
        variants = group.variants if group else {}
        index.group_keys.append(group.key if group else "")
        index.variants.append([variants.get(number, "") for number in range(max(variants, default=0) + 1)])
    order = np.argsort(index.records["origin"], kind="stable")
    index.records["position"][order] = np.cumsum(index.remaining_mask[order])
    return index


def _translate_numbers[K: Hashable](column: NDArray[Any], values: Iterable[K], numbers: dict[K, int]) -> None:
    """Make a column refer to `numbers`, which is extended as needed, instead of to positions in `values`."""
    column[:] = np.array([numbers.setdefault(value, len(numbers)) for value in values])[column]


def load_summary(scan: Scan, group: ScanGroup) -> GroupSummary:
    """Return the decrypted summary of one of a scan's failure groups. Raises ScanUnavailableError."""
    return decrypt_value(scan, group.sealed, GroupSummary)
