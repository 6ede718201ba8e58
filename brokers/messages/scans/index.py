"""Defines the index of a queue scan, used to count and filter messages without loading their content."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.messages.identity import DIGEST_SIZE
from brokers.messages.models import Scan, ScanChunk, ScanGroup
from brokers.messages.scans.store import decrypt_value, read_chunk, write_chunk

Mask = NDArray[np.bool_]

# `group`, `route` and `token` are numbers in the index's lists. `failed_s` is 0 if the time is unknown.
RECORD: Final = np.dtype(
    [("group", "<u2"), ("failed_s", "<i8"), ("size", "<u4"), ("route", "<u4"), ("token", "<u4"), ("replays", "<u2")]
)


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


class _StoredIndex(msgspec.Struct):
    digests: bytes
    records: bytes
    group_keys: list[str]
    routes: list[Route | None]
    tokens: list[str]


@dataclass(frozen=True, slots=True)
class ScanIndex:
    """A compact index of the scanned messages, with one row per message in queue order."""

    digests: bytes
    records: NDArray[Any]
    group_keys: list[str]
    routes: list[Route | None]
    tokens: list[str]

    def __len__(self) -> int:
        return len(self.records)

    def get_digest(self, row: int) -> bytes:
        return self.digests[row * DIGEST_SIZE : (row + 1) * DIGEST_SIZE]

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
        column = np.frombuffer(self.digests, f"S{DIGEST_SIZE}")
        for digest in digests:
            try:
                wanted = bytes.fromhex(digest)
            except ValueError:
                continue
            if len(wanted) == DIGEST_SIZE:
                matches = (column == wanted) & ~mask
                mask[np.flatnonzero(matches if among is None else matches & among)[:1]] = True
        return mask

    def get_failure_time_range(self, mask: Mask) -> tuple[int | None, int | None]:
        """Return the first and last known failure times of the selected messages, in Unix seconds."""
        times = self.get_failure_times(mask)
        return (int(times.min()), int(times.max())) if len(times) else (None, None)

    def get_failure_times(self, mask: Mask) -> NDArray[np.int64]:
        """Return the known failure times of the selected messages, in Unix seconds."""
        times: NDArray[np.int64] = self.records["failed_s"][mask]
        return times[times > 0]


def save_index(scan: Scan, index: ScanIndex) -> int:
    """Store the index and return its size in bytes."""
    stored = _StoredIndex(index.digests, index.records.tobytes(), index.group_keys, index.routes, index.tokens)
    return write_chunk(scan, ScanChunk.Kind.INDEX, stored)


def load_index(scan: Scan) -> ScanIndex:
    """Return a scan's index. Raises ScanUnavailableError."""
    stored = read_chunk(scan, ScanChunk.Kind.INDEX, _StoredIndex)
    records = np.frombuffer(stored.records, RECORD)
    return ScanIndex(stored.digests, records, stored.group_keys, stored.routes, stored.tokens)


def load_summary(scan: Scan, group: ScanGroup) -> GroupSummary:
    """Return the decrypted summary of one of a scan's failure groups. Raises ScanUnavailableError."""
    return decrypt_value(scan, group.sealed, GroupSummary)


def get_mask_of_remaining_messages(scan: Scan) -> Mask:
    """Return a boolean array that selects the scanned messages that Warren has not removed from the queue."""
    if not scan.removed:
        return np.ones(scan.count, np.bool_)
    mask: Mask = np.unpackbits(np.frombuffer(scan.removed, np.uint8), count=scan.count) == 0
    return mask
