"""Follows messages through the scans of a queue and of its archive.

A message gets a new row each time it is archived, put back, or fails again after a replay. Those rows have the same
message ID and body, and each is a step in the message's story.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.messages.models import Scan
from brokers.messages.scans.index import Mask, Removal, RemovalKind, Rows, ScanIndex


@dataclass(frozen=True, slots=True)
class Matches:
    """The rows of a scan that match a search, including removed messages."""

    scan: Scan
    index: ScanIndex
    mask: Mask


@dataclass(frozen=True, slots=True)
class Step:
    """One stay of a message in a queue or in the archive."""

    scan: Scan
    index: ScanIndex
    row: int

    @property
    def removal(self) -> Removal | None:
        number = int(self.index.records["removal"][self.row])
        return self.index.removals[number - 1] if number else None

    @property
    def failed_s(self) -> int:
        return int(self.index.records["failed_s"][self.row])

    @property
    def replay_token(self) -> str:
        return self.index.tokens[int(self.index.records["token"][self.row])]

    @property
    def group_key(self) -> str:
        return self.index.group_keys[int(self.index.records["group"][self.row])]


class Stories:
    """The stories of one queue's messages in which any step matches. `failed_s` has each one's last failure."""

    def __init__(self, matches: Sequence[Matches]) -> None:
        self._matches = matches
        wanted = np.concatenate([one.index.records["content"][one.mask] for one in matches])
        self._related = [np.flatnonzero(np.isin(one.index.records["content"], wanted)) for one in matches]
        self._sources = np.repeat(np.arange(len(matches), dtype=np.uint8), list(map(len, self._related)))
        self._rows = np.concatenate(self._related)
        self._order, continues = self._link_steps()
        starts = np.flatnonzero(np.concatenate(([True], ~continues)))
        is_match = np.concatenate([one.mask[rows] for one, rows in zip(matches, self._related, strict=True)])
        has_match = np.logical_or.reduceat(is_match[self._order], starts)
        starts, ends = starts[has_match], np.append(starts[1:], len(self._order))[has_match]
        by_position = np.argsort(self._get_column("position")[self._order[ends - 1]], kind="stable")
        self._starts, self._ends = starts[by_position], ends[by_position]
        self.failed_s = self._get_column("failed_s")[self._order[self._ends - 1]]

    def get_steps(self, number: int) -> list[Step]:
        """Return a story's steps, oldest first."""
        steps = []
        for at in self._order[self._starts[number] : self._ends[number]]:
            source = self._matches[self._sources[at]]
            steps.append(Step(source.scan, source.index, int(self._rows[at])))
        return steps

    def _link_steps(self) -> tuple[Rows, Mask]:
        """Sort the rows into stories, and return for each but the first whether it continues the row before it."""
        content, added = self._get_column("content"), self._get_column("added")
        # Identical messages that one scan found are different messages, so they are numbered.
        order, places = np.lexsort((added, content)), np.arange(len(content), dtype=np.uint32)
        is_twin = np.append(False, (np.diff(content[order]) == 0) & (np.diff(added[order]) == 0))
        content[order] += places - np.maximum.accumulate(np.where(is_twin, 0, places))
        order = np.lexsort((added, content))
        before, after = order[:-1], order[1:]
        returned = self._was(RemovalKind.PUT_BACK)[before]
        returned |= self._was(RemovalKind.REPLAYED)[before] & (self._get_column("token")[after] > 0)
        is_archive = np.array([one.scan.is_archive for one in self._matches])[self._sources[after]]
        moved = returned | (self._was(RemovalKind.ARCHIVED)[before] & is_archive)
        return order, (content[before] == content[after]) & moved

    def _get_column(self, name: str) -> NDArray[np.int64]:
        pairs = zip(self._matches, self._related, strict=True)
        return np.concatenate([one.index.records[name][rows] for one, rows in pairs])

    def _was(self, kind: RemovalKind) -> Mask:
        parts = []
        for one, rows in zip(self._matches, self._related, strict=True):
            is_kind = np.array([False, *(removal.kind is kind for removal in one.index.removals)])
            parts.append(is_kind[one.index.records["removal"][rows]])
        return np.concatenate(parts)
