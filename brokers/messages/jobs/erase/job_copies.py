"""Erases every copy that Warren has of the messages that a job removed."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from brokers.jobs.models import Job, JobAttachment
from brokers.messages.errors import ReplayError
from brokers.messages.index.erasure import erase_from_scans
from brokers.messages.ledger import ledger
from brokers.messages.ledger.attachment import delete_attachments, get_edit_segments
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.store.safety_copies import delete_safety_copies, get_safety_copies
from brokers.messages.store.segments import delete_segments
from brokers.messages.store.undo_copies import get_undo_segments, summarize_undo_copies


@dataclass(frozen=True, slots=True)
class CopyCounts:
    undo_copies: int
    safety_copies: int
    edits: int

    @property
    def total(self) -> int:
        return self.undo_copies + self.safety_copies + self.edits


def list_follow_up_jobs(job: Job) -> list[Job]:
    """Return the jobs that used this job's undo copies or resolved its messages in doubt, and theirs in turn."""
    spec = parse_replay_spec(job.params)
    source = build_queue_lock_key(job.broker_id or 0, spec.vhost, spec.queue)
    later = Job.objects.filter(kind=REPLAY, source=source, pk__gt=job.pk, params__has_any_keys=["undo_of", "settles"])
    found = {job.pk: job}
    for other in later.order_by("pk"):
        spec = parse_replay_spec(other.params)
        if spec.undo_of in found or (spec.settles and spec.settles.job_id in found):
            found[other.pk] = other
    return list(found.values())[1:]


def list_jobs_to_erase(job: Job) -> list[int]:
    """Return the IDs of a job and its follow-up jobs. Raises ReplayError if one of them has not ended."""
    jobs = [job, *list_follow_up_jobs(job)]
    for other in jobs:
        if other.is_live:
            raise ReplayError(f"Job {other.pk} is using these messages. Wait for it to end, or cancel it first.")
    return [other.pk for other in jobs]


def count_copies(job_ids: Sequence[int]) -> CopyCounts:
    return CopyCounts(
        summarize_undo_copies(*job_ids).count,
        get_safety_copies().filter(job__in=job_ids).count(),
        get_edit_segments(job_ids).count() + JobAttachment.objects.filter(job__in=job_ids).count(),
    )


def erase_copies(job: Job) -> None:
    """Call this outside a transaction. After an interruption, it can be repeated. Raises MessagesError."""
    spec = parse_replay_spec(job.params)
    job_ids = list_jobs_to_erase(job)
    safety_copies = get_safety_copies().filter(job__in=job_ids)
    digests = {line.entry.digest for pk in job_ids for line in ledger.iter_logged_messages(pk, ledger.LEFT)}
    digests.update(map(bytes, safety_copies.values_list("digest", flat=True)))
    erase_text = partial(erase_from_scans, job.broker_id or 0, spec.vhost, spec.queue, digests)
    # After an interruption, the safety copies' digests would be unknown.
    erase_text()
    delete_safety_copies(safety_copies)
    delete_attachments(job_ids)
    delete_segments(get_undo_segments(*job_ids))
    # The scan of the copies keeps their text for as long as they exist.
    erase_text()
    if list_jobs_to_erase(job) != job_ids:
        raise ReplayError("Another job took some of the copies in the meantime. Erase them again.")
