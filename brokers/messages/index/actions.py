"""Updates a peek's scan when Warren removes messages from the queue, or puts them back.

Removals are derived from the ledgers and the archive, so they cover the pages, the API and the commands alike.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from hashlib import blake2b
from heapq import merge
from itertools import groupby, islice
from operator import itemgetter
from typing import Final

import numpy as np
from django.db.models import Count, Max, Q, QuerySet
from django.db.models.functions import Coalesce
from numpy.typing import NDArray

from brokers.core import clock
from brokers.jobs.models import Job, JobState
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.index.copies import iter_job_messages, list_origins
from brokers.messages.index.index import DigestMatcher, Mask, ScanIndex, load_index
from brokers.messages.index.records import Removal, RemovalKind, group_by_segment
from brokers.messages.index.segments import iter_scanned_messages
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan, get_peeked_segments
from brokers.messages.index.update import SMALL_READ, STEP_MESSAGES, Update
from brokers.messages.ledger import ledger
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, Spec, parse_replay_spec
from brokers.messages.models import GroupEvent, LedgerBatch, Place, Reason, Scan
from brokers.messages.store.safety_copies import get_removed_messages
from brokers.messages.store.segments import write_segments
from brokers.messages.store.storage import compute_rescue_digest
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import BrokerObject

_MAX_FAILURE_POINTS: Final = 240
_INCOMPLETE: Final = "incomplete"


def get_removal_kind(spec: Spec) -> RemovalKind:
    """Return what a job does with the messages that it takes."""
    if spec.is_put_back:
        return RemovalKind.PUT_BACK
    if spec.archives:
        return RemovalKind.ARCHIVED
    return RemovalKind.DELETED if spec.deletes else RemovalKind.REPLAYED


def store_put_back_messages(job: Job, vhost: str, queue: str, messages: Sequence[RawMessage]) -> None:
    """Add messages that a job has returned to their queue to that queue's peek, if there is one.

    Call this with the messages as they were published, in the transaction that records their confirms.
    """
    if scan := find_latest_scan(job.broker_id or 0, vhost, queue):
        write_segments(*scan.place, Reason.PEEKED, messages, scan_id=scan.pk, job_id=job.pk)


def find_queue_deletion_ms(scan: Scan) -> int | None:
    """Return when a poll last found that a queue was deleted, unless its peek was read after that."""
    queues = BrokerObject.objects.filter(broker=scan.broker_id, kind="queue", vhost=scan.vhost, name=scan.queue)
    last_ms: int | None = queues.values_list(Coalesce("gone_ms", "was_gone_ms"), flat=True).first()
    return last_ms if last_ms and last_ms >= (scan.scanned_ms or 0) else None


def reflects_actions(scan: Scan) -> bool:
    return scan.removals_state == _compute_fingerprint(scan)


def apply_actions(scan: Scan) -> bool:
    """Update `scan` in place. Return False if messages that were put back remain. Raises ScanUnavailableError."""
    state = _compute_fingerprint(scan)
    if state == scan.removals_state:
        return True
    try:
        is_complete = _add_put_back_messages(scan)
    except ArchiveUnreadableError as error:
        raise ScanUnavailableError(error.detail) from error
    # That reads whole ledgers, so the steps between the first and the last skip it.
    if is_complete or scan.removals_state != _INCOMPLETE:
        _replace_removals(scan, state if is_complete else _INCOMPLETE)
    return is_complete


def _add_put_back_messages(scan: Scan) -> bool:
    stored = get_peeked_segments(scan.pk).filter(job_id__in=_get_replays_since_scan(scan).values("pk"))
    counts = sorted(stored.filter(stored_ms__gte=scan.scanned_ms).values_list("pk", "count"))
    if not counts:
        return True
    index = load_index(scan)
    indexed = group_by_segment(index.records["origin"])
    lacking = (
        origin
        for pk, count in counts
        if count > len(indexed.get(pk, ()))
        for origin in sorted(set(list_origins(pk)).difference(indexed.get(pk, ())))
    )
    origins = list(islice(lacking, STEP_MESSAGES + 1))
    if not origins:
        return True
    last = int(index.records["position"].max(initial=0))
    messages = enumerate(iter_job_messages(origins), last + 1)
    update = Update(scan)
    numbered = (message._replace(position=position) for position, message in messages)
    is_complete = update.add_messages(numbered, with_text=len(origins) <= SMALL_READ)
    update.commit()
    return is_complete


def _replace_removals(scan: Scan, state: str) -> None:
    """Derive all removals since the read again, because a job can abandon a batch that it has logged."""
    index = load_index(scan)
    was_there = index.build_mask_for_last_read()
    records = index.records.copy()
    records["removal"][was_there] = 0
    numbers = {removal: number for number, removal in enumerate(index.removals, 1)}
    events: dict[object, tuple[Removal, list[int]]] = {}
    for removal, rows in _iter_queue_removals(scan, index, was_there):
        records["removal"][rows] = numbers.setdefault(removal, len(numbers) + 1)
        events.setdefault((removal.job_id, removal.by_whom), (removal, []))[1].extend(rows)
    update = Update(scan)
    update.replace_rows(index, records, list(numbers))
    count = max(scan.count, int(np.count_nonzero(records["removal"] == 0)))
    with update.committing(removals_state=state, count=count):
        group_ids = dict(scan.groups.values_list("number", "group"))
        GroupEvent.objects.filter(group_id__in=group_ids.values(), scan_number=scan.pk).delete()
        for removal, rows in events.values():
            GroupEvent.objects.bulk_create(_build_removal_events(scan, index, removal, rows, group_ids))


def close_removal_events(scan: Scan, read_ms: int) -> None:
    """Make the history of the removals before a new read permanent. Later removals are counted again."""
    groups = scan.broker.failure_groups.filter(vhost=scan.vhost, queue=scan.queue)
    events = GroupEvent.objects.filter(group__in=groups, scan_number=scan.pk)
    events.filter(at_ms__gt=read_ms).delete()
    events.update(scan_number=read_ms)


def get_last_replay_ms(scan: Scan) -> int:
    """Return when the last replay since the scan ended (now if one is running), in Unix milliseconds, or else 0."""
    jobs = _get_replays_since_scan(scan).values_list("state", "ended_ms")
    return max((clock.now_ms() if state == JobState.RUNNING else ended_ms or 0 for state, ended_ms in jobs), default=0)


def _get_replays_since_scan(scan: Scan) -> QuerySet[Job]:
    since_scan = Q(ended_ms=None) | Q(ended_ms__gte=scan.scanned_ms)
    return Job.objects.filter(since_scan, kind=REPLAY, source=build_queue_lock_key(*scan.place))


def _compute_fingerprint(scan: Scan) -> str:
    """Return a hash that changes whenever Warren may have removed or put back some of a queue's messages."""
    batches = LedgerBatch.objects.filter(job__in=_get_replays_since_scan(scan).values("pk"))
    state = batches.aggregate(Max("pk"), Max("settled_ms"), Count("settled_ms"))
    state["archived"] = get_removed_messages(*scan.place).order_by("archived_ms", "pk").values_list("pk").last()
    return blake2b(repr(state).encode(), digest_size=15).hexdigest()


def _iter_queue_removals(scan: Scan, index: ScanIndex, among: Mask) -> Iterator[tuple[Removal, list[int]]]:
    """Yield each batch that left the queue, with its rows. A message that was put back can leave a second time."""
    if not among.any():
        return
    matcher = DigestMatcher(index, among)
    jobs = [(job, parse_replay_spec(job.params)) for job in _get_replays_since_scan(scan).order_by("pk")]
    readers = [(job, get_removal_kind(spec)) for job, spec in jobs if not spec.from_archive]
    # How often the ledgers account for an archived message, at the first row that has its digest.
    logged = np.zeros(len(index), np.int32)
    for _, digest in _iter_logged_removals(scan, [one for one in readers if one[1] is RemovalKind.ARCHIVED]):
        if (row := matcher.find(digest)) is not None:
            logged[row] += 1

    def is_unlogged(departure: tuple[Removal, bytes]) -> bool:
        row = matcher.find(departure[1])
        if row is not None and logged[row]:
            logged[row] -= 1
            return False
        return True

    streams = _iter_logged_removals(scan, readers), filter(is_unlogged, _iter_archived_removals(scan))
    for removal, batch in groupby(merge(*streams, key=lambda departure: departure[0].at_ms), itemgetter(0)):
        yield removal, [row for _, digest in batch if (row := matcher.claim(digest, removal.at_ms)) is not None]


def _iter_logged_removals(scan: Scan, jobs: Sequence[tuple[Job, RemovalKind]]) -> Iterator[tuple[Removal, bytes]]:
    for job, kind in jobs:
        lines = ledger.iter_logged_messages(job.pk, ledger.LEFT, Q(written_ms__gte=scan.scanned_ms))
        for at_ms, batch in groupby(lines, lambda line: line.written_ms):
            removal = Removal(kind, at_ms, job.by_whom, job.pk)
            yield from ((removal, line.entry.digest) for line in batch)


def _iter_archived_removals(scan: Scan) -> Iterator[tuple[Removal, bytes]]:
    archived = get_removed_messages(*scan.place).filter(archived_ms__gt=scan.scanned_ms).order_by("archived_ms", "pk")
    # The ledger already accounts for the copies that a replay stored.
    archived = archived.exclude(place=Place.COPY, job__isnull=False, rescue_digest=None)
    rows = archived.values_list("archived_ms", "archived_by", "digest", "rescue_digest")
    for archived_ms, by_whom, stored, rescue in rows.iterator():
        digest = bytes(stored)
        if rescue:
            digest = _map_rescue_digests(scan, scan.scanned_ms).get(bytes(rescue), digest)
        yield Removal(RemovalKind.ARCHIVED, archived_ms, by_whom), digest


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
    groups = records["group"]
    failed_s = records["failed_s"]
    for number in np.unique(groups).tolist():
        if number not in group_ids:
            continue  # Regrouping has moved these messages to a group that the peek doesn't list.
        times = failed_s[groups == number]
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
