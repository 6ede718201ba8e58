"""Follows messages through the scans of a queue and of its archive.

A message gets a new row each time it is archived, put back, or fails again after a replay. Those rows have the same
message ID and body, and each is a step in the message's story.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

import numpy as np
from django.db.models.fields.json import KT
from numpy.typing import NDArray

from brokers.jobs.models import Job
from brokers.messages.index.index import Mask, Rows, ScanIndex
from brokers.messages.index.records import Removal, RemovalKind
from brokers.messages.models import Scan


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
    def digest(self) -> str:
        return bytes(self.index.records["digest"][self.row]).hex()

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
        self._related = [_find_among(one.index.records["content"], wanted) for one in matches]
        self._sources = np.repeat(np.arange(len(matches), dtype=np.uint8), list(map(len, self._related)))
        self._rows = np.concatenate(self._related)
        self._previous = np.full(len(self._rows), -1, np.int32)
        is_result = np.concatenate([one.mask[rows] for one, rows in zip(matches, self._related, strict=True)])
        for before, after in self._iter_links():
            self._previous[after] = before
            is_result[before], is_result[after] = False, is_result[before] or is_result[after]
        lasts = np.flatnonzero(is_result)
        self._lasts = lasts[np.argsort(self._get_column("position")[lasts], kind="stable")]
        self.failed_s = self._get_column("failed_s")[self._lasts]

    def get_steps(self, number: int) -> list[Step]:
        """Return a story's steps, oldest first."""
        places = [self._lasts[number]]
        while self._previous[places[-1]] >= 0:
            places.append(self._previous[places[-1]])
        return list(map(self._get_step, reversed(places)))

    def _iter_links(self) -> Iterator[tuple[int, int]]:
        """Yield each step that has a successor, with that successor. A story's links come oldest first."""
        content = self._get_column("content")
        places = _find_among(content, content[self._get_column("removal") > 0])
        pairs = zip(self._matches, self._related, strict=True)
        added = np.concatenate([one.index.get_added_times(rows) for one, rows in pairs])
        places = places[np.lexsort((added[places], content[places]))]
        removals = [removal for one in self._matches for removal in one.index.removals]
        jobs = Job.objects.filter(pk__in={removal.job_id for removal in removals if removal.job_id})
        tokens = dict(jobs.values_list("pk", KT("params__token")))
        for _, found in groupby(places, content.__getitem__):
            if len(same := list(found)) > 1:
                yield from _link_steps(((at, self._get_step(at)) for at in same), tokens)

    def _get_step(self, at: int) -> Step:
        source = self._matches[int(self._sources[at])]
        return Step(source.scan, source.index, int(self._rows[at]))

    def _get_column(self, name: str) -> NDArray[np.int64]:
        pairs = zip(self._matches, self._related, strict=True)
        return np.concatenate([one.index.records[name][rows] for one, rows in pairs])


def _find_among(values: NDArray[np.int64], wanted: NDArray[np.int64]) -> Rows:
    """Return the places of the wanted values. This needs much less memory than `np.isin`."""
    ordered = np.sort(wanted)
    return np.flatnonzero(ordered.take(ordered.searchsorted(values), mode="clip") == values if len(wanted) else [])


def _link_steps(steps: Iterable[tuple[int, Step]], tokens: Mapping[int, str]) -> Iterator[tuple[int, int]]:
    """Link steps that have the same message ID and body. One event can fail in several consumers."""
    # The steps without a successor, by how they ended and then by group.
    waiting: dict[tuple[RemovalKind, str], dict[str, deque[int]]] = {}
    for at, step in steps:
        digest, group, token = step.digest, step.group_key, step.replay_token
        ways = [(RemovalKind.ARCHIVED, digest)] if step.scan.is_archive else []
        ways += [(RemovalKind.REPLAYED, token), (RemovalKind.PUT_BACK, group + token)]
        if by_group := next(filter(None, map(waiting.get, ways)), None):
            key = group if group in by_group else next(iter(by_group))
            yield by_group[key].popleft(), at
            if not by_group[key]:
                del by_group[key]
        if removal := step.removal:
            marks = {RemovalKind.REPLAYED: tokens.get(removal.job_id or 0), RemovalKind.PUT_BACK: group + token}
            way = removal.kind, marks.get(removal.kind) or digest
            waiting.setdefault(way, {}).setdefault(group, deque()).append(at)
