"""Decides whose undo copies of each job survive a restore or move, and keeps the jobs that own them."""

from collections import Counter
from collections.abc import Mapping

from django.db import DEFAULT_DB_ALIAS, connection
from django.db.models import Max, QuerySet, Sum

from brokers.core import clock
from brokers.jobs.models import Job, JobRequest, JobState
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, DeleteSpec, serialize_replay_spec
from brokers.messages.models import ArchiveSegment, DroppedCopies, LedgerBatch, Reason
from brokers.messages.store.damage import find_damage, repair_segments
from brokers.messages.store.segments import get_segments
from dashboard.accounts.models import AuditEntry
from dashboard.install.backup.rows import advance_sequences
from dashboard.install.backup.set_aside import SetAsideRows, build_mapping_sql
from dashboard.install.message_loss import find_unreadable_segments

_CANCELED = "Canceled by a restore. The job was kept for its undo copies."


class UndoMerge:
    """Create this before the rows are replaced from `source`.

    - `kept_segments`: the current database's segments that stay.
    - `outdated_jobs`: the incoming jobs whose copies were since erased, used, dropped or added to.
    - `erased_jobs` and `erased_incoming_jobs`: the jobs in each database whose copies a user erased.
    - `erased_edits`: the incoming jobs whose edited message a user erased.
    """

    def __init__(self, source: str, *, is_damaged: bool) -> None:
        current = _load_job_ids(DEFAULT_DB_ALIAS)
        incoming = _load_job_ids(source)
        self._incoming_ids = {pk: incoming[identity] for identity, pk in current.items() if identity in incoming}
        erasures = _load_erasures(DEFAULT_DB_ALIAS) | _load_erasures(source)
        self.erased_jobs = _find_erased_jobs(DEFAULT_DB_ALIAS, erasures)
        self.erased_incoming_jobs = _find_erased_jobs(source, erasures)
        edited = Job.objects.filter(params__is_edited=True, counts__has_key="erased").values_list("pk", flat=True)
        self.erased_edits = {self._incoming_ids[pk] for pk in edited if pk in self._incoming_ids}
        # Taking all of a job's copies from the backup would bring back those that were used or erased.
        repair_segments(_get_copies(DEFAULT_DB_ALIAS), _get_copies(source))
        newer = self._find_jobs_with_newer_copies(source, is_damaged=is_damaged)
        self.outdated_jobs = {self._incoming_ids[pk] for pk in newer & self._incoming_ids.keys()}
        self.outdated_jobs |= self.erased_incoming_jobs

        kept = get_segments(Reason.UNDO).filter(job_id__in=newer - self.erased_jobs)
        self.kept_segments = set(kept.values_list("pk", flat=True))
        self.kept_count: int = kept.aggregate(total=Sum("count", default=0))["total"]
        owners = kept.values_list("job_id", "key__broker_id", "key__vhost", "key__queue").distinct()
        self._missing_jobs = [_load_job(*owner) for owner in owners if owner[0] not in self._incoming_ids]
        if not is_damaged:
            self._missing_jobs += self._list_missing_follow_ups(source, {owner[0] for owner in owners})
        self._dropped = {pk: count for pk, count in DroppedCopies.objects.values_list("job", "count") if pk in newer}
        self._ledgers = SetAsideRows(LedgerBatch, "job_id", [job.pk for job in self._missing_jobs])

    def insert_missing_jobs(self, broker_ids: Mapping[int, int]) -> Mapping[int, int]:
        """Insert the jobs that only the replaced database had, and return the new ID of every job."""
        job_ids = self._incoming_ids | _choose_free_ids([job.pk for job in self._missing_jobs])
        for job in self._missing_jobs:
            _renumber_job(job, job_ids, broker_ids)
            if job.is_live:
                job.state = JobState.CANCELLED
                job.asked = JobRequest.NOTHING
                job.ended_ms = clock.now_ms()
                job.detail = _CANCELED
        Job.objects.bulk_create(self._missing_jobs)
        advance_sequences([Job], connection)
        self._ledgers.insert(job_id=build_mapping_sql("job_id", job_ids))
        for pk in self._dropped.keys() & job_ids.keys():
            DroppedCopies.objects.update_or_create(job_id=job_ids[pk], defaults={"count": self._dropped[pk]})
        return job_ids

    def _find_jobs_with_newer_copies(self, source: str, *, is_damaged: bool) -> set[int]:
        """Copies that either database has put back or replayed must not be offered a second time."""
        current = _count_copies(DEFAULT_DB_ALIAS)
        incoming = _count_copies(source)
        current_uses = _measure_uses(DEFAULT_DB_ALIAS)
        incoming_uses = _measure_uses(source)
        newer = set()
        for pk in current.keys() | current_uses.keys():
            other = self._incoming_ids.get(pk, 0)
            ours = current.get(pk, (0, 0, 0))
            theirs = incoming.get(other, (0, 0, 0))
            is_intact = not is_damaged and all(readable == total for readable, total, _ in (ours, theirs))
            lead = current_uses[pk] - incoming_uses[other] if is_intact else 0
            if lead > 0 or (lead == 0 and ours > theirs):
                newer.add(pk)
        return newer

    def _list_missing_follow_ups(self, source: str, kept_owners: set[int | None]) -> list[Job]:
        """These jobs show which copies are in doubt, and tell the next restore which ones were used."""
        incoming = _count_by_job(_get_copies(source))
        owners = kept_owners | {pk for pk, other in self._incoming_ids.items() if other in incoming}
        known = kept_owners | self._incoming_ids.keys()
        follow_ups = _get_follow_ups(DEFAULT_DB_ALIAS)
        return [job for job in follow_ups if job.params["undo_of"] in owners and job.pk not in known]


def _get_follow_ups(using: str) -> QuerySet[Job]:
    return Job.objects.using(using).filter(kind=REPLAY, params__has_key="undo_of").exclude(broker=None)


def _measure_uses(using: str) -> Counter[int]:
    """Return a number for each job that grows as its copies are used, erased or dropped."""
    uses = Counter({job.pk: job.counts["erased"] for job in Job.objects.using(using).filter(counts__has_key="erased")})
    uses.update(dict(DroppedCopies.objects.using(using).values_list("job", "count")))
    for job in _get_follow_ups(using):
        uses[job.params["undo_of"]] += 1 + job.ledger.count()
    return uses


def _load_job_ids(using: str) -> dict[tuple[int, str], int]:
    """Return the IDs by creation time and title, which are the same in every database."""
    jobs = Job.objects.using(using).values_list("created_ms", "title", "pk")
    return {(created_ms, title): pk for created_ms, title, pk in jobs}


def _load_erasures(using: str) -> set[tuple[int, str, str]]:
    """Return the creation time, vhost and queue of each job on which a user chose *Erase now*."""
    entries = AuditEntry.objects.using(using).filter(action="letters.erase", outcome="done")
    return set(entries.values_list("intent__job_created_ms", "vhost", "subject"))


def _find_erased_jobs(using: str, erasures: set[tuple[int, str, str]]) -> set[int]:
    """An erasure also covers the jobs that took over the copies."""
    erased: set[int] = set()
    jobs = Job.objects.using(using).filter(kind=REPLAY).order_by("pk").values_list("pk", "created_ms", "params")
    for pk, created_ms, params in jobs.iterator():
        if (created_ms, params.get("vhost"), params.get("queue")) in erasures or params.get("undo_of") in erased:
            erased.add(pk)
    return erased


def _get_copies(using: str) -> QuerySet[ArchiveSegment]:
    return get_segments(Reason.UNDO).using(using)


def _count_by_job(stored: QuerySet[ArchiveSegment]) -> Counter[int]:
    return Counter({pk or 0: total for pk, total in stored.values_list("job_id").annotate(Sum("count"))})


def _count_copies(using: str) -> dict[int, tuple[int, int, int]]:
    """Return each job's number of copies with a known key, of all copies, and of undamaged ones."""
    copies = _get_copies(using)
    unreadable = _count_by_job(copies & find_unreadable_segments(using))
    damaged = _count_by_job(copies.filter(pk__in=find_damage(copies)))
    return {pk: (total - unreadable[pk], total, total - damaged[pk]) for pk, total in _count_by_job(copies).items()}


def _load_job(pk: int | None, broker_id: int, vhost: str, queue: str) -> Job:
    """Return the job that owns some copies, or a substitute if its row was lost with a damaged table."""
    job = Job.objects.filter(pk=pk or 0).first() or Job(
        pk=pk,
        kind=REPLAY,
        title=f"Recovered undo copies from {queue}",
        params=serialize_replay_spec(DeleteSpec(vhost, queue, keeps_undo=True)),
        state=JobState.DONE,
        created_ms=clock.now_ms(),
        ended_ms=clock.now_ms(),
    )
    job.broker_id = broker_id
    return job


def _choose_free_ids(wanted: list[int]) -> dict[int, int]:
    """Keep the jobs in order, after the restored ones. If possible, keep their IDs, so that links still work."""
    offset = max(0, Job.objects.aggregate(last=Max("pk", default=0))["last"] + 1 - min(wanted, default=0))
    return {pk: pk + offset for pk in wanted}


def _renumber_job(job: Job, job_ids: Mapping[int, int], broker_ids: Mapping[int, int]) -> None:
    """Replace the job's references. One without a counterpart becomes -1, because its ID may now be another row's."""
    params = job.params
    job.pk = job_ids[job.pk]
    job.broker_id = broker_ids[job.broker_id or 0]
    job.source = build_queue_lock_key(job.broker_id, params["vhost"], params["queue"])
    job.follow_up_ms = None
    for values, name, ids in (
        (params, "undo_of", job_ids),
        (params.get("settles", {}), "job_id", job_ids),
        (params.get("target", {}), "broker_id", broker_ids),
    ):
        if name in values:
            values[name] = ids.get(values[name], -1)
