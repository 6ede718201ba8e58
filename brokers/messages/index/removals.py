"""Updates a scan when Warren removes some of its messages from the queue.

Removals are detected from the replay logs and the archive, which cover the UI, the API and the CLI alike.
"""

from collections.abc import Iterator
from functools import lru_cache
from hashlib import blake2b
from itertools import chain
from typing import Final

import numpy as np
from django.db import transaction
from django.db.models import Count, Max, Q, QuerySet
from numpy.typing import NDArray

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.index.group_rows import COUNTED_FIELDS, update_group_counts
from brokers.messages.index.index import DigestMatcher, RecentRemovals, ScanIndex, load_index
from brokers.messages.index.records import Removal, RemovalKind
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.index.store import ScanUnavailableError, encrypt_value
from brokers.messages.ledger import ledger
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import ArchivedMessage, GroupEvent, LedgerBatch, Place, Scan, ScanGroup
from brokers.messages.store.safety_copies import get_removed_messages
from brokers.messages.store.storage import compute_rescue_digest

_MAX_FAILURE_POINTS: Final = 240
_KINDS_BY_COUNT: Final = {"to_inbox": RemovalKind.ARCHIVED, "deleted": RemovalKind.DELETED}


def exclude_removed_messages_from_scan(scan: Scan) -> None:
    """Update a scan to leave out the messages that Warren has since removed. Raises ScanUnavailableError."""
    state = _compute_removals_fingerprint(scan)
    if state == scan.removals_state:
        return
    index, groups = load_index(scan, with_recent_removals=False), list(scan.groups.all())
    group_ids = {group.number: group.group_id for group in groups}
    events: list[GroupEvent] = []
    for removal, rows in _iter_queue_removals(scan, index):
        index.removals.append(removal)
        index.records["removal"][rows] = len(index.removals)
        if removal.kind in GroupEvent.Kind.values:
            events += _build_removal_events(scan, index, removal, rows, group_ids)
    removed = encrypt_value(scan, RecentRemovals(index.records["removal"].tobytes(), index.removals))
    if max(group_ids, default=-1) >= len(index.group_keys):
        raise ScanUnavailableError
    update_group_counts(scan, index, groups)
    with transaction.atomic():
        # Updating the row first makes concurrent requests take turns.
        current = Scan.objects.filter(pk=scan.pk, revision=scan.revision)
        if not current.update(removed=removed, removals_state=state):
            raise ScanUnavailableError
        GroupEvent.objects.filter(group_id__in=group_ids.values(), scan_number=scan.pk).delete()
        GroupEvent.objects.bulk_create(events)
        ScanGroup.objects.bulk_update(groups, COUNTED_FIELDS, 100)
    scan.removed, scan.removals_state = removed, state


def close_removal_events(scan: Scan, read_ms: int) -> None:
    """Make the history of the removals before a new read permanent. Later removals are counted again."""
    groups = scan.broker.failure_groups.filter(vhost=scan.vhost, queue=scan.queue)
    events = GroupEvent.objects.filter(group__in=groups, scan_number=scan.pk)
    events.filter(at_ms__gt=read_ms).delete()
    events.update(scan_number=read_ms)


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


def _get_archived_messages(scan: Scan) -> QuerySet[ArchivedMessage]:
    return get_removed_messages(scan.broker_id, scan.vhost, scan.queue)


def _compute_removals_fingerprint(scan: Scan) -> str:
    """Return a hash that changes whenever Warren may have removed some of a scan's messages."""
    batches = LedgerBatch.objects.filter(job__in=_get_replays_since_scan(scan).values("pk"))
    state = batches.aggregate(Max("pk"), Max("settled_ms"), Count("settled_ms"))
    state["archived"] = _get_archived_messages(scan).order_by("archived_ms", "pk").values_list("pk").last()
    return blake2b(repr(state).encode(), digest_size=15).hexdigest()


def _iter_queue_removals(scan: Scan, index: ScanIndex) -> Iterator[tuple[Removal, list[int]]]:
    matcher, is_archived_by_job = DigestMatcher(index, index.remaining_mask), np.zeros(len(index), np.bool_)
    jobs = _get_replays_since_scan(scan).order_by("pk")
    for job_id, by_whom, params in jobs.values_list("pk", "by_whom", "params"):
        spec = parse_replay_spec(params)
        lines = ledger.iter_logged_messages(job_id, ledger.LEFT, Q(written_ms__gte=scan.scanned_ms))
        if not spec.from_archive and (first := next(lines, None)):
            rows = [row for line in chain([first], lines) if (row := matcher.claim(line.entry.digest)) is not None]
            is_archived_by_job[rows] = spec.archives
            yield (
                Removal(_KINDS_BY_COUNT.get(spec.count_name, RemovalKind.REPLAYED), first.written_ms, by_whom, job_id),
                rows,
            )
    if not index.remaining_mask.any():
        return
    counted = DigestMatcher(index, is_archived_by_job)
    batches: dict[str, tuple[Removal, list[int]]] = {}
    archived = _get_archived_messages(scan).filter(archived_ms__gt=scan.scanned_ms).order_by("archived_ms", "pk")
    # The ledger already accounts for the copies that a replay stored.
    archived = archived.exclude(place=Place.COPY, job__isnull=False, rescue_digest=None)
    for archived_ms, by_whom, stored, rescue in archived.values_list(
        "archived_ms", "archived_by", "digest", "rescue_digest"
    ).iterator():
        digest = (
            _map_rescue_digests(scan, scan.scanned_ms).get(bytes(rescue), bytes(stored)) if rescue else bytes(stored)
        )
        if counted.claim(digest) is None and (row := matcher.claim(digest)) is not None:
            batches.setdefault(by_whom, (Removal(RemovalKind.ARCHIVED, archived_ms, by_whom), []))[1].append(row)
    yield from batches.values()


@lru_cache(maxsize=2)
def _map_rescue_digests(scan: Scan, _scanned_ms: int | None) -> dict[bytes, bytes]:
    """Return each scanned message's digest, keyed by the digest that identifies it in a safety queue.

    The time is part of the cache key, because a rescan keeps the scan's row.
    """
    return {
        compute_rescue_digest(message.raw, scan.queue): bytes.fromhex(message.digest)
        for message in iter_scanned_messages(scan)
    }


def _build_removal_events(
    scan: Scan, index: ScanIndex, removal: Removal, rows: list[int], group_ids: dict[int, int]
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
