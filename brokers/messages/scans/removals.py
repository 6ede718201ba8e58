"""Updates a stored queue scan when Warren removes some of the scanned messages from the queue.

Removals are detected from the replay logs and the archive, which cover the UI, the API and the CLI alike.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import blake2b
from typing import Final

import numpy as np
from django.db import transaction
from django.db.models import Count, Max, Q, QuerySet
from numpy.typing import NDArray

from brokers import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.archive_storage import compute_rescue_digest
from brokers.messages.models import GroupEvent, InboxLetter, LedgerPage, Scan, ScanGroup
from brokers.messages.replay import ledger
from brokers.messages.replay.replay_job import build_queue_lock_key
from brokers.messages.replay.spec import REPLAY
from brokers.messages.scans.index import ScanIndex, get_mask_of_remaining_messages, load_index
from brokers.messages.scans.store import ScanUnavailableError, iter_message_chunks

_TREND_POINTS: Final = 48
_MAX_FAILURE_POINTS: Final = 240
_KINDS: Final = {"inbox": GroupEvent.Kind.ARCHIVED, "nowhere": GroupEvent.Kind.DELETED}


@dataclass(frozen=True, slots=True)
class _Removal:
    kind: GroupEvent.Kind
    at_ms: int
    by_whom: str
    job_id: int | None
    digests: Counter[bytes]


def exclude_removed_messages_from_scan(scan: Scan) -> None:
    """Update a scan to leave out the messages that Warren has since removed from the queue.

    Raises ScanUnavailableError.
    """
    state = _compute_removals_fingerprint(scan)
    if state == scan.removals_state:
        return
    index = load_index(scan)
    removed = np.zeros(len(index), np.bool_)
    group_ids = dict(scan.groups.values_list("number", "group_id"))
    events: list[GroupEvent] = []
    rows_by_digest: defaultdict[bytes, list[int]] = defaultdict(list)
    for removal in _iter_message_removals(scan):
        if not rows_by_digest:
            for row in reversed(range(len(index))):
                rows_by_digest[index.get_digest(row)].append(row)
        rows = [rows_by_digest[digest].pop() for digest in removal.digests.elements() if rows_by_digest.get(digest)]
        removed[rows] = True
        events += _build_removal_events(scan, index, removal, rows, group_ids)
    scan.removed, scan.removals_state = np.packbits(removed).tobytes(), state
    with transaction.atomic():
        # Updating the row first makes concurrent requests take turns.
        current = Scan.objects.filter(pk=scan.pk, version=scan.version)
        if not current.update(removed=scan.removed, removals_state=state):
            raise ScanUnavailableError
        GroupEvent.objects.filter(group_id__in=group_ids.values(), scan_number=scan.pk).delete()
        GroupEvent.objects.bulk_create(events)
        groups = list(scan.groups.defer("sealed"))
        update_group_counts(scan, index, groups)
        ScanGroup.objects.bulk_update(groups, ["count", "came_back", "first_failure_s", "last_failure_s", "trend"], 100)


def update_group_counts(scan: Scan, index: ScanIndex, groups: Sequence[ScanGroup]) -> None:
    """Recompute the message count and failure times of each of a scan's failure groups.

    The caller must save the groups.
    """
    left, came_back, numbers = (
        get_mask_of_remaining_messages(scan),
        index.repeated_failures_mask,
        index.records["group"].copy(),
    )
    first_s, last_s = index.get_failure_time_range(left)
    for group in groups:
        mask = left & (numbers == group.number)
        times = index.get_failure_times(mask)
        group.count, group.came_back = int(mask.sum()), int((mask & came_back).sum())
        group.first_failure_s, group.last_failure_s, group.trend = None, None, []
        if len(times) and first_s and last_s:
            group.first_failure_s, group.last_failure_s = int(times.min()), int(times.max())
            group.trend = np.histogram(times, _TREND_POINTS, (first_s, last_s + 1))[0].tolist()


def get_last_replay_ms(scan: Scan) -> int:
    """Return when the scanned queue was last replayed, in Unix milliseconds.

    This is the end time of the latest replay, or the current time if one is still running. Return 0 if there has been
    no replay since the scan.
    """
    jobs = _get_replays_since_scan(scan).values_list("state", "ended_ms")
    return max((clock.now_ms() if state == JobState.RUNNING else ended_ms or 0 for state, ended_ms in jobs), default=0)


def _get_replays_since_scan(scan: Scan) -> QuerySet[Job]:
    since_scan = Q(ended_ms=None) | Q(ended_ms__gte=scan.scanned_ms)
    return Job.objects.filter(
        since_scan, kind=REPLAY, source=build_queue_lock_key(scan.broker_id, scan.vhost, scan.queue)
    )


def _get_archived_messages(scan: Scan) -> QuerySet[InboxLetter]:
    return InboxLetter.objects.filter(broker_id=scan.broker_id, vhost=scan.vhost, queue=scan.queue)


def _compute_removals_fingerprint(scan: Scan) -> str:
    """Return a hash that changes whenever Warren may have removed messages from the scanned queue."""
    pages = LedgerPage.objects.filter(job__in=_get_replays_since_scan(scan).values("pk"))
    state = (
        pages.aggregate(Max("pk"), Max("settled_ms"), Count("settled_ms")),
        _get_archived_messages(scan).aggregate(Max("pk")),
    )
    return blake2b(repr(state).encode(), digest_size=16).hexdigest()


def _iter_message_removals(scan: Scan) -> Iterator[_Removal]:
    archived_by_jobs: Counter[bytes] = Counter()
    jobs = (
        _get_replays_since_scan(scan)
        .order_by("pk")
        .values_list("pk", "by_whom", "params__target__kind", "params__inbox")
    )
    for job_id, by_whom, target, from_archive in jobs:
        if from_archive:
            continue
        lines = list(ledger.iter_logged_messages(job_id, ledger.LEFT, Q(written_ms__gte=scan.scanned_ms)))
        if lines:
            digests = Counter(line.entry.digest for line in lines)
            if target == "inbox":
                archived_by_jobs += digests
            yield _Removal(_KINDS.get(target, GroupEvent.Kind.REPLAYED), lines[0].written_ms, by_whom, job_id, digests)
    batches: defaultdict[str, list[tuple[int, bytes]]] = defaultdict(list)
    archived = _get_archived_messages(scan).filter(taken_ms__gt=scan.scanned_ms).order_by("pk")
    rows = archived.values_list("taken_ms", "taken_by", "digest", "rescue_digest")
    for taken_ms, by_whom, stored_digest, rescue_digest in rows:
        digest = bytes(stored_digest)
        if rescue_digest:
            digest = _map_rescue_digests(scan, scan.scanned_ms).get(bytes(rescue_digest), digest)
        if archived_by_jobs[digest] > 0:
            archived_by_jobs[digest] -= 1
        else:
            batches[by_whom].append((taken_ms, digest))
    for by_whom, batch in batches.items():
        yield _Removal(GroupEvent.Kind.ARCHIVED, batch[-1][0], by_whom, None, Counter(digest for _, digest in batch))


@lru_cache(maxsize=2)
def _map_rescue_digests(scan: Scan, _scanned_ms: int | None) -> dict[bytes, bytes]:
    """Return each scanned message's digest, keyed by the digest that identifies it in a safety queue.

    The time is part of the cache key, because a restored database can reuse a scan's ID.
    """
    return {
        compute_rescue_digest(message.letter, scan.queue): bytes.fromhex(message.digest)
        for chunk in iter_message_chunks(scan)
        for message in chunk
    }


def _build_removal_events(
    scan: Scan, index: ScanIndex, removal: _Removal, rows: list[int], group_ids: dict[int, int]
) -> Iterator[GroupEvent]:
    records = index.records[rows]
    for number in np.unique(records["group"]).tolist():
        if number not in group_ids:
            raise ScanUnavailableError
        times = records["failed_s"][records["group"] == number]
        yield GroupEvent(
            group_id=group_ids[number],
            kind=removal.kind,
            at_ms=removal.at_ms,
            by_whom=removal.by_whom,
            count=len(times),
            job_id=removal.job_id,
            scan_number=scan.pk,
            failures=_build_time_histogram(times[times > 0]),
        )


def _build_time_histogram(times: NDArray[np.int64]) -> list[list[int]]:
    for step in (1, 10, 60, 600, 3600, 86_400):
        starts, counts = np.unique(times // step * step, return_counts=True)
        if len(starts) <= _MAX_FAILURE_POINTS:
            break
    points: list[list[int]] = np.column_stack((starts, counts))[-_MAX_FAILURE_POINTS:].tolist()
    return points
