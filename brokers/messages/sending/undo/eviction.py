"""Frees up undo space by dropping the oldest copies of replayed messages whose acks RabbitMQ has counted.

All other copies stay until they expire. That includes a deletion's, and those that another job is about to use.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from django.db import transaction
from django.db.models import F, Q, QuerySet, Sum

from brokers.core.text.formats import format_size
from brokers.core.text.wording import join_as_english_list
from brokers.jobs.models import LIVE, Job
from brokers.messages.batching import split_into_batches
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.ledger.watch_state import load_watch
from brokers.messages.models import ArchiveSegment, DroppedCopies, Reason
from brokers.messages.store import segments
from brokers.messages.store.space import measure_undo_space
from brokers.messages.store.undo_copies import get_ids_of_jobs_with_copies

# This share of the limit is freed up in addition, so that a job doesn't measure and evict for every batch.
_SPARE_SHARE: Final = 0.01
# Other writers wait for each transaction.
_DROPPED_AT_ONCE: Final = 50
_SETTINGS: Final = "Settings › Messages"


class _Segment(NamedTuple):
    pk: int
    job_id: int
    stored_bytes: int


class UndoSpace:
    """The undo space at one moment. Sizes are in bytes.

    `acked` has the current `Watch.acked` of the calling job, by its ID. The other jobs' values are loaded as needed.
    """

    def __init__(self, acked: Mapping[int, int] | None = None) -> None:
        self._acked = dict(acked or {})
        self._space = measure_undo_space()
        self.free_bytes = self._space.free_bytes

    def measure_obtainable(self, wanted: float) -> int:
        """Return the space that is free after evicting up to `wanted`, without dropping anything."""
        return self._add_freed(sum(segment.stored_bytes for segment in self._select_evictable(wanted)))

    def measure_obtainable_after_acks(self) -> int:
        """Return the space that eviction could provide once all replayed messages are acked."""
        return self._add_freed(_get_copies_of_sent_messages().aggregate(size=Sum("stored_bytes", default=0))["size"])

    def evict(self, wanted: int) -> None:
        """Drop copies until `wanted` is free, or no more may be dropped. Call this outside a transaction."""
        if wanted <= self.free_bytes:
            return
        evicted = self._select_evictable(wanted + self._space.limit_bytes * _SPARE_SHARE)
        by_job: defaultdict[int, list[_Segment]] = defaultdict(list)
        for segment in evicted:
            by_job[segment.job_id].append(segment)
        for job_id, members in by_job.items():
            for batch in split_into_batches(members, lambda segment: segment.stored_bytes, _DROPPED_AT_ONCE):
                _drop_segments(job_id, [segment.pk for segment in batch])
        self._space = measure_undo_space()
        self.free_bytes = self._space.free_bytes

    def describe_shortage(self, wanted: float) -> str:
        """Return why `wanted` can't be freed up, and how to get more space. The text names no broker or queue."""
        space = self._space
        if space.disk_bytes is not None and space.disk_bytes < wanted:
            return "Warren's disk is almost full. Free up disk space."
        limit = format_size(space.limit_bytes)
        if wanted > space.limit_bytes:
            return f"The undo size limit is {limit}, but {format_size(wanted)} is needed. Raise it in {_SETTINGS}."
        parts = [f"{format_size(size)} of {kind}" for kind, size in self._measure_protected_copies().most_common()]
        return (
            f"The undo space of {limit} holds {join_as_english_list(parts)}. "
            f"Erase some of them under Dead letters › Archive, or raise the limit in {_SETTINGS}."
        )

    def _add_freed(self, freed: int) -> int:
        """Eviction doesn't help a full disk, because the database's files don't shrink."""
        space = self._space
        size = space.limit_bytes - space.used_bytes + freed
        if space.disk_bytes is not None:
            size = min(size, space.disk_bytes)
        return max(0, size)

    def _select_evictable(self, wanted: float) -> list[_Segment]:
        lacking = self._space.used_bytes + wanted - self._space.limit_bytes
        if lacking <= 0:
            return []
        selected = []
        for segment in self._iter_evictable():
            selected.append(segment)
            lacking -= segment.stored_bytes
            if lacking <= 0:
                break
        return selected

    def _iter_evictable(self) -> Iterator[_Segment]:
        oldest_first = _get_copies_of_sent_messages().order_by("expires_ms", "job_id", "required_acks")
        rows = oldest_first.values_list("pk", "job_id", "stored_bytes", "required_acks")
        for pk, job_id, size, required in rows.iterator():
            if job_id and required and required <= self._count_acked(job_id):
                yield _Segment(pk, job_id, size)

    def _count_acked(self, job_id: int) -> int:
        if job_id not in self._acked:
            progress = Job.objects.filter(pk=job_id).values_list("progress", flat=True).first()
            self._acked[job_id] = load_watch(progress or {}).acked
        return self._acked[job_id]

    def _measure_protected_copies(self) -> Counter[str]:
        evictable: Counter[int] = Counter()
        for segment in self._iter_evictable():
            evictable[segment.job_id] += segment.stored_bytes
        owners = Job.objects.filter(pk__in=get_ids_of_jobs_with_copies()).values_list("pk", "params")
        replays = {pk for pk, params in owners if parse_replay_spec(params).target}
        in_use = _list_jobs_whose_copies_are_in_use()
        totals = (
            segments.get_segments(Reason.UNDO)
            .values_list("job_id")
            .annotate(
                expiring=Sum("stored_bytes", filter=Q(expires_ms__isnull=False), default=0),
                unanswered=Sum("stored_bytes", filter=Q(expires_ms=None), default=0),
            )
        )
        sizes: Counter[str] = Counter()
        for job_id, expiring, unanswered in totals:
            sizes["copies that await an answer about their consumer"] += unanswered
            if job_id not in replays:
                sizes["deleted messages"] += expiring
            elif job_id in in_use:
                sizes["copies that an unfinished job is using"] += expiring
            else:
                sizes["replayed messages whose acks RabbitMQ hasn't counted"] += expiring - evictable[job_id]
        return +sizes


def _list_jobs_whose_copies_are_in_use() -> set[int]:
    unfinished = Job.objects.filter(kind=REPLAY, state__in=LIVE).values_list("params", flat=True)
    return {params["undo_of"] for params in unfinished if params.get("undo_of") is not None}


def _get_copies_of_sent_messages() -> QuerySet[ArchiveSegment]:
    """Return the segments that may be dropped once their messages are acked."""
    sent = ArchiveSegment.objects.filter(required_acks__isnull=False, expires_ms__isnull=False)
    return sent.exclude(job_id__in=_list_jobs_whose_copies_are_in_use())


@transaction.atomic
def _drop_segments(job_id: int, ids: list[int]) -> None:
    count = segments.delete_segments(ArchiveSegment.objects.filter(pk__in=ids))
    if count and Job.objects.filter(pk=job_id).exists():
        DroppedCopies.objects.get_or_create(job_id=job_id)
        DroppedCopies.objects.filter(job=job_id).update(count=F("count") + count)
