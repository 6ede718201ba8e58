"""Follows messages through the scans of a queue, so that a search has one result for each message.

A message gets a new row each time it is archived, put back, or fails again after a replay. Those rows have the same
message ID and body, and each is a step in the message's story. A row can follow only one other row, and only if
Warren's records connect the two, so identical messages stay separate.
"""

from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from itertools import groupby
from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.jobs.models import Job
from brokers.messages.content.replay_headers import MOVED
from brokers.messages.index.actions import get_removal_kind
from brokers.messages.index.index import Mask, Rows, ScanIndex
from brokers.messages.index.records import Removal, RemovalKind, to_position, to_segment_ids
from brokers.messages.ledger import ledger
from brokers.messages.ledger.spec import REPLAY, Spec, parse_replay_spec
from brokers.messages.models import Reason, Scan, ScanKind
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.messages.store.segments import get_queue_keys, get_segments

# Stands in for the job of a removal that doesn't name one.
_NUMBERS_BY_KIND: Final = {kind: -number for number, kind in enumerate(RemovalKind, 1)}
# An odd number that spreads a job's ID over all bits of a key.
_SPREAD: Final = 0x1E3779B97F4A7C15

# How a step can have followed another, such as "job" and the ID of the job that removed the earlier one.
type _Way = tuple[str, object]


@dataclass(frozen=True, slots=True)
class Matches:
    """The rows of a scan that match a search, including removed messages."""

    scan: Scan
    index: ScanIndex
    mask: Mask


class MessageJob(NamedTuple):
    job: Job
    spec: Spec


@dataclass(frozen=True, slots=True)
class Copy:
    """A copy that Warren keeps. The reason of a safety copy is `ARCHIVED`."""

    reason: Reason
    expires_ms: int | None
    scan: Scan
    index: ScanIndex
    row: int

    @property
    def job_id(self) -> int:
        return int(self.index.records["job"][self.row])


@dataclass(frozen=True, slots=True)
class Step:
    """One stay of a message in a queue or in the store. `job` stored it, and `removal` ended it."""

    scan: Scan
    index: ScanIndex
    row: int
    digest: str
    group_key: str
    replay_token: str
    failed_s: int
    stored_ms: int
    job: MessageJob | None
    removal: Removal | None
    # Set if the message's undo copy was put back in the queue, which no scan may have seen.
    put_back: Removal | None
    # What is left of the stay. If no peek or archive knew the message, the first copy is the step's own row.
    copies: tuple[Copy, ...]

    @property
    def own_reason(self) -> Reason | None:
        """Why Warren keeps the step's own row, if that is a copy."""
        return self.copies[0].reason if self.scan.kind == ScanKind.COPIES else None

    @property
    def was_put_back(self) -> bool:
        if self.job is None or self.scan.kind == ScanKind.COPIES:
            return False
        # An archived message also names a job that failed to send it.
        return self.job.spec.is_put_back and self.job.spec.archives == self.scan.is_archive


class Stories:
    """The stories of one queue's messages in which any step matches. `failed_s` has each one's last failure."""

    def __init__(self, matches: Sequence[Matches]) -> None:
        self.load_job = cache(_load_job)
        self._load_put_backs = cache(_load_put_backs)
        self._matches = matches
        keys = get_queue_keys(*matches[0].scan.place)
        segments = get_segments(Reason.UNDO, Reason.EDIT).filter(key__in=keys)
        self._segments = {row[0]: row[1:] for row in segments.values_list("pk", "key__reason", "expires_ms")}
        wanted = np.concatenate([one.index.records["content"][one.mask] for one in matches])
        self._related = [self._list_related_rows(one, wanted) for one in matches]
        self._sources = np.repeat(np.arange(len(matches), dtype=np.uint8), list(map(len, self._related)))
        self._rows = np.concatenate(self._related)
        self._previous = np.full(len(self._rows), -1, np.int32)
        is_result = np.concatenate([one.mask[rows] for one, rows in zip(matches, self._related, strict=True)])
        is_copy = np.array([one.scan.kind == ScanKind.COPIES for one in matches]).take(self._sources)
        is_paired = np.zeros(len(self._rows), np.bool_)
        # A job can keep both an undo copy and a safety copy of a message.
        self._copies = np.full((2, len(self._rows)), -1, np.int32)
        for paired, (ended, copies) in zip(self._copies, self._pair_with_copies(is_copy), strict=False):
            paired[ended] = copies
            is_paired[copies] = True
            is_result[ended] |= is_result[copies]
        is_result &= ~is_paired
        for before, after in self._iter_links(is_copy, is_paired):
            self._previous[after] = before
            is_result[after] |= is_result[before]
            is_result[before] = False
        lasts = np.flatnonzero(is_result)
        positions = self._get_column("position")[lasts]
        order = np.argsort(positions, kind="stable")
        self._lasts = lasts[order]
        self.failed_s = self._get_column("failed_s")[self._lasts]

    def get_steps(self, number: int) -> list[Step]:
        """Return a story's steps, oldest first."""
        places = [self._lasts[number]]
        while self._previous[places[-1]] >= 0:
            places.append(self._previous[places[-1]])
        return list(map(self._get_step, reversed(places)))

    def _list_related_rows(self, matches: Matches, wanted: NDArray[np.int64]) -> Rows:
        records = matches.index.records
        rows = _find_among(records["content"], wanted)
        is_shown = matches.index.known_mask[rows]
        if matches.scan.kind == ScanKind.COPIES:
            # This scan waits while a job runs, so it can still list copies that were used.
            broker_id, vhost, queue = matches.scan.place
            safety_copies = get_safety_copies().filter(broker=broker_id, vhost=vhost, queue=queue)
            stored = [*self._segments, *safety_copies.values_list("segment", flat=True).distinct()]
            is_shown &= np.isin(to_segment_ids(records["origin"][rows]), stored)
        return rows[is_shown]

    def _pair_with_copies(self, is_copy: Mask) -> Iterator[tuple[Rows, Rows]]:
        """Yield the stays that a job ended with its undo copies, then with its safety copies. There can be millions."""
        copies = np.flatnonzero(is_copy)
        if not len(copies):
            return
        removers = np.concatenate(
            [
                np.array([0, *map(_identify_remover, one.index.removals)]).take(one.index.records["removal"][rows])
                for one, rows in zip(self._matches, self._related, strict=True)
            ]
        )
        owners, places = np.unique(self._get_column("job")[copies], return_inverse=True)
        removers[copies] = np.array([self._identify_owner(owner) for owner in owners.tolist()]).take(places)
        keys = self._get_column("digest").view("<i8")[::2] ^ (removers * _SPREAD)
        is_safety_copy = ~np.isin(to_segment_ids(self._get_column("origin")[copies]), list(self._segments))
        ended = np.flatnonzero(~is_copy & (removers != 0))
        kept = copies[~is_safety_copy]
        left, right = _pair_keys(keys[ended], keys[kept])
        yield ended[left], kept[right]
        # An undo copy that has no stay is one itself.
        ended = np.concatenate((ended, np.delete(kept, right)))
        kept = copies[is_safety_copy]
        left, right = _pair_keys(keys[ended], keys[kept])
        yield ended[left], kept[right]

    def _identify_owner(self, job_id: int) -> int:
        """Return what `_identify_remover` returns for the removals whose copies this job keeps."""
        found = self.load_job(job_id)
        if found is None or not found.spec.from_archive or found.spec.undo_of is not None:
            return job_id
        kind = get_removal_kind(found.spec)
        return job_id if kind is RemovalKind.REPLAYED else _NUMBERS_BY_KIND[kind]

    def _iter_links(self, is_copy: Mask, is_paired: Mask) -> Iterator[tuple[int, int]]:
        """Yield each step that has a successor, with that successor. A story's links come oldest first."""
        content = self._get_column("content")
        has_ended = is_copy | (self._get_column("removal") > 0)
        places = _find_among(content, content[has_ended])
        places = places[~is_paired[places]]
        places = places[np.lexsort((~has_ended[places], self._get_column("stored_ms")[places], content[places]))]
        is_same = content[places][1:] == content[places][:-1]
        repeated = places[np.append(is_same, False) | np.insert(is_same, 0, False)] if len(places) else places
        for _, same in groupby(repeated.tolist(), content.__getitem__):
            yield from self._link_steps(same)

    def _link_steps(self, places: Iterable[int]) -> Iterator[tuple[int, int]]:
        """Link steps that have the same message ID and body. One event can fail in several consumers."""
        waiting: defaultdict[tuple[_Way, str], deque[int]] = defaultdict(deque)
        followed: set[int] = set()
        for at in places:
            step = self._get_step(at)
            # The closest match comes first.
            likenesses = (step.digest, step.group_key, "")
            for earlier in (waiting[way, like] for way in self._list_ways_in(step) for like in likenesses):
                while earlier and earlier[0] in followed:
                    earlier.popleft()
                if earlier:
                    followed.add(earlier[0])
                    yield earlier[0], at
                    break
            for way in self._list_ways_out(step):
                for like in likenesses:
                    waiting[way, like].append(at)

    def _list_ways_in(self, step: Step) -> list[_Way]:
        if step.own_reason is Reason.EDIT:
            return []
        ways: list[_Way] = []
        job = step.job if step.was_put_back or step.own_reason is Reason.UNDO else None
        if job and job.spec.undo_of is not None:
            # Each job takes over the copies of the one before it.
            while job and (undo_of := job.spec.undo_of) is not None and undo_of < job.job.pk:
                ways.append(("job", undo_of))
                job = self.load_job(undo_of)
            ways.append((RemovalKind.DELETED, step.digest))
        if not step.scan.is_peek:
            ways.append((RemovalKind.ARCHIVED, step.digest))
        ways += _list_put_back_ways(step)
        return [*ways, ("token", step.replay_token.removeprefix(MOVED))] if step.replay_token else ways

    def _list_ways_out(self, step: Step) -> list[_Way]:
        removal = step.removal
        if removal is None:
            return []
        ways: list[_Way] = [(removal.kind, step.digest)]
        if removal.kind is RemovalKind.PUT_BACK or step.put_back:
            ways += _list_put_back_ways(step)
        if found := self.load_job(removal.job_id or 0):
            ways.append(("job", found.job.pk))
            if removal.kind is RemovalKind.REPLAYED:
                ways.append(("token", found.spec.token))
        return ways

    def _get_step(self, at: int) -> Step:
        source = self._matches[int(self._sources[at])]
        index = source.index
        row = int(self._rows[at])
        record = index.records[row]
        stored_ms = int(record["stored_ms"])
        job = self.load_job(int(record["job"]))
        removal = index.removals[record["removal"] - 1] if record["removal"] else None
        copies = [self._get_copy(place) for place in self._copies[:, at].tolist() if place >= 0]
        if source.scan.kind == ScanKind.COPIES:
            copies.insert(0, self._get_copy(at))
            if copies[0].reason is not Reason.ARCHIVED:
                removal = _build_removal(job, stored_ms)
        digest = bytes(record["digest"])
        put_back = None
        if removal and removal.job_id and all(copy.reason is not Reason.UNDO for copy in copies):
            put_back = self._load_put_backs(removal.job_id).get(digest)
        return Step(
            source.scan,
            index,
            row,
            digest.hex(),
            index.group_keys[record["group"]],
            index.tokens[record["token"]],
            int(record["failed_s"]),
            stored_ms,
            job,
            removal,
            put_back,
            tuple(copies),
        )

    def _get_copy(self, at: int) -> Copy:
        source = self._matches[int(self._sources[at])]
        row = int(self._rows[at])
        segment_id, _ = to_position(int(source.index.records["origin"][row]))
        reason, expires_ms = self._segments.get(segment_id, (Reason.ARCHIVED, None))
        return Copy(Reason(reason), expires_ms, source.scan, source.index, row)

    def _get_column(self, name: str) -> NDArray[np.int64]:
        pairs = zip(self._matches, self._related, strict=True)
        return np.concatenate([one.index.records[name][rows] for one, rows in pairs])


def _load_job(pk: int) -> MessageJob | None:
    job = Job.objects.filter(pk=pk, kind=REPLAY).first() if pk else None
    return MessageJob(job, parse_replay_spec(job.params)) if job else None


def _list_put_back_ways(step: Step) -> list[_Way]:
    """Putting back can add headers, and new settings can change the group."""
    return [(RemovalKind.PUT_BACK, step.digest), (RemovalKind.PUT_BACK, step.group_key + step.replay_token)]


def _load_put_backs(job_id: int) -> dict[bytes, Removal]:
    """Return when a job's undo copies were put back in their queue, by digest."""
    found: dict[bytes, Removal] = {}
    for job in Job.objects.filter(kind=REPLAY, pk__gt=job_id, params__undo_of=job_id):
        spec = parse_replay_spec(job.params)
        if spec.is_put_back and not spec.archives:
            lines = ledger.iter_logged_messages(job.pk, ledger.ARRIVED)
            for at_ms, batch in groupby(lines, lambda line: line.written_ms):
                removal = Removal(RemovalKind.PUT_BACK, at_ms, job.by_whom, job.pk)
                found.update((line.entry.digest, removal) for line in batch)
        else:
            # A job that replays the copies again takes them over.
            found |= _load_put_backs(job.pk)
    return found


def _build_removal(found: MessageJob | None, at_ms: int) -> Removal:
    """Return how a message left, if only the job's copy shows that."""
    if found is None:
        return Removal(RemovalKind.DELETED, at_ms)
    return Removal(get_removal_kind(found.spec), at_ms, found.job.by_whom, found.job.pk)


def _identify_remover(removal: Removal) -> int:
    return removal.job_id or _NUMBERS_BY_KIND[removal.kind]


def _pair_keys(first: NDArray[np.int64], second: NDArray[np.int64]) -> tuple[Rows, Rows]:
    """Return the places of equal keys. Each place is used once."""
    _, left, right = np.intersect1d(_number_twins(first), _number_twins(second), return_indices=True)
    return left, right


def _number_twins(keys: NDArray[np.int64]) -> NDArray[np.int64]:
    """Make random keys unique, by adding how often each has occurred before."""
    order = np.argsort(keys, kind="stable")
    ordered = keys[order]
    numbered = np.empty_like(keys)
    numbered[order] = ordered + np.arange(len(keys)) - ordered.searchsorted(ordered)
    return numbered


def _find_among(values: NDArray[np.int64], wanted: NDArray[np.int64]) -> Rows:
    """Return the places of the wanted values. This needs much less memory than `np.isin`."""
    ordered = np.sort(wanted)
    return np.flatnonzero(ordered.take(ordered.searchsorted(values), mode="clip") == values if len(wanted) else [])
