"""Filters the messages in a queue scan.

Listing messages and acting on them both use this code, so they always agree on which messages match.
"""

from collections import Counter
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from brokers.core.units.plurals import format_message_count
from brokers.messages.index.index import Mask, Route, Rows, ScanIndex, load_index
from brokers.messages.index.query import match_query, match_text
from brokers.messages.index.store import ScanUnavailableError
from brokers.messages.index.values import iter_values
from brokers.messages.index.variants import build_mask_for_variants
from brokers.messages.models import Scan


@dataclass(frozen=True, slots=True)
class Selection:
    """Filters for the messages in a queue scan. A message must match every filter that is set.

    `digests` lists individual messages by their hex digests. `field` must have one of `values`, where "" means none.
    `text` is matched literally, and `query` is a search with terms.
    """

    groups: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    text: str = ""
    field: str = ""
    values: tuple[str, ...] = ()
    came_back: bool = False
    variants: tuple[str, ...] = ()
    query: str = ""

    @property
    def needs_text(self) -> bool:
        return bool(self.text or self.query or self.field or self.variants)

    def to_query(self) -> dict[str, str | tuple[str, ...]]:
        """Return the filters that are set, as URL parameters."""
        query: dict[str, str | tuple[str, ...]] = {
            "group": self.groups,
            "digest": self.digests,
            "text": self.text,
            "field": self.field,
            "value": self.values,
            "variant": self.variants,
            "q": self.query,
            "came_back": "1" if self.came_back else "",
        }
        return {name: value for name, value in query.items() if value}


@dataclass(frozen=True)
class SelectedMessages:
    """The scanned messages that match a filter and that Warren has not yet removed from the queue."""

    index: ScanIndex
    mask: Mask
    scan_id: int

    @cached_property
    def count(self) -> int:
        return int(self.mask.sum())

    @cached_property
    def rows(self) -> Rows:
        """The messages' rows in the index, in queue order."""
        return self.index.list_rows(self.mask)

    @property
    def scanned_ms(self) -> int:
        return self.index.find_read_ms(self.scan_id) or 0

    @property
    def digests(self) -> list[bytes]:
        """One digest for each message, in queue order."""
        digests: list[bytes] = self.index.records["digest"][self.rows].tolist()
        return digests

    @property
    def size(self) -> int:
        """The total size of the bodies, in bytes."""
        return int(self.index.records["size"][self.mask].sum(dtype=np.int64))

    @property
    def failed_again_count(self) -> int:
        """How many messages failed again after a replay."""
        return int((self.mask & self.index.repeated_failures_mask).sum())

    @property
    def counts_by_route(self) -> Counter[Route | None]:
        """The number of messages per original route. Messages with an unknown route are counted under None."""
        return Counter({self.index.routes[number]: count for number, count in self._count_by("route").items()})

    @property
    def counts_by_source_queue(self) -> Counter[str]:
        """The number of messages that failed in each queue. If the queue is unknown, the key is ""."""
        sources: Counter[str] = Counter()
        for route, count in self.counts_by_route.items():
            sources[route.queue if route else ""] += count
        return sources

    @property
    def counts_by_times_replayed(self) -> Counter[int]:
        return self._count_by("replays")

    @property
    def group_keys(self) -> list[str]:
        """The keys of the failure groups that these messages belong to, largest group first."""
        return [self.index.group_keys[number] for number, _ in self._count_by("group").most_common()]

    def _count_by(self, column: str) -> Counter[int]:
        values, counts = np.unique(self.index.records[column][self.mask], return_counts=True)
        return Counter(dict(zip(values.tolist(), counts.tolist(), strict=True)))


def select_messages(scan: Scan, selection: Selection, scan_id: int | None = None) -> SelectedMessages:
    """Return the messages in a scan that match `selection`.

    Pass an earlier `scan_id` to leave out the messages that later rescans added. Call `refresh_scan` first, so that
    the scan is up to date. Raises ScanUnavailableError.
    """
    index, scan_id = load_index(scan), scan.revision if scan_id is None else scan_id
    _require_same_meaning(index, selection, scan_id)
    mask = index.remaining_mask & (index.records["added"] <= scan_id)
    if selection.groups:
        mask &= index.build_mask_for_groups(selection.groups)
    if selection.needs_text and (pending := int((mask & index.pending_mask).sum())):
        raise ScanUnavailableError(f"Warren is still indexing {format_message_count(pending)}. Try again shortly.")
    if selection.variants:
        mask &= build_mask_for_variants(index, selection.variants)
    if selection.came_back:
        mask &= index.repeated_failures_mask
    if selection.digests:
        mask = index.build_mask_for_digests(selection.digests, among=mask)
    if selection.text:
        mask = match_text(scan, index, selection.text, mask)
    if selection.query:
        mask = match_query(scan, index, selection.query, mask)
    if selection.field:
        wanted = set(selection.values)
        for rows, values in iter_values(scan, index, selection.field, mask):
            mask[rows] &= [value in wanted for value in values]
    return SelectedMessages(index, mask, scan_id)


def _require_same_meaning(index: ScanIndex, selection: Selection, scan_id: int) -> None:
    if index.find_read_ms(scan_id) is None:
        raise ScanUnavailableError
    if any(index.manifest.regrouped.get(key, 0) > scan_id for key in (*selection.groups, *selection.variants)):
        raise ScanUnavailableError("A newer peek has regrouped these messages. Select them again.")
