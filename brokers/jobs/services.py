"""Creates, pauses, resumes and cancels jobs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

from django.db import IntegrityError, transaction

from brokers.core import clock
from brokers.jobs.models import ACTIVE, LIVE, SUPERSEDED, Job, JobRequest, JobState, WorkerLook
from brokers.jobs.signals import job_ended
from brokers.jobs.uploads import delete_upload
from brokers.registry.models import Broker

_TRIES = 3
_CLOCKS_DIFFER_MS = 15_000


class JobError(Exception):
    """An operation on a job failed. `detail` is the error message and `job` is the job concerned."""

    def __init__(self, detail: str, job: Job) -> None:
        super().__init__(detail)
        self.detail = detail
        self.job = job


class BusyError(JobError):
    """Another unfinished job is using the same resource. `job` is the other job."""

    def __init__(self, job: Job) -> None:
        who = f", started by {job.by_whom}," if job.by_whom else ""
        advice = "Wait for the job to end" if job.state in ACTIVE else "Resume the job"
        # Omit the job's title, which may name a resource that this user can't view.
        super().__init__(
            f"Job {job.pk}{who} is using the same source and is {job.state}. {advice}, or cancel it.",
            job,
        )


class JobEndedError(JobError):
    """Raised on an attempt to pause, resume or cancel a job that has already ended."""


def create_job(
    kind: str,
    *,
    title: str,
    source: str = "",
    share_key: str | None = None,
    broker: Broker | None = None,
    params: Mapping[str, Any] | None = None,
    by_whom: str = "",
) -> Job:
    """Create a job and queue it. A worker starts it about a second after the transaction commits.

    `title` describes the job to users. `source` names a resource that only one job may use at a time. Raises BusyError
    if another unfinished job is using that resource, unless only that job is automatic. This check skips jobs with
    a `share_key`, so a caller whose source can be shared must look for conflicts itself.
    """
    for _ in range(_TRIES):
        try:
            with transaction.atomic():
                return Job.objects.create(
                    kind=kind,
                    title=title,
                    source=source,
                    share_key=share_key,
                    broker=broker,
                    params=dict(params or {}),
                    by_whom=by_whom[:150],
                    created_ms=clock.now_ms(),
                )
        except IntegrityError as error:
            failure = error
        other = Job.objects.filter(source=source, state__in=LIVE).exclude(source="").first()
        if other is not None and other.is_automatic and not (params or {}).get("automatic"):
            _supersede_job(other.pk)
        elif other is not None:
            raise BusyError(other) from failure
        # The other job ended between the two statements.
    raise failure


def pause_job(job_id: int) -> Job:
    """Pause a job as soon as it can safely stop. Raises JobEndedError or Job.DoesNotExist."""
    with _lock_unfinished_job(job_id) as job:
        if job.state == JobState.QUEUED:
            job.state = JobState.PAUSED
        elif job.state == JobState.RUNNING and job.asked != JobRequest.CANCEL:
            job.asked = JobRequest.PAUSE
    return job


def resume_job(job_id: int) -> Job:
    """Resume a job that is paused or is waiting for confirmation. Raises JobEndedError or Job.DoesNotExist."""
    with _lock_unfinished_job(job_id) as job:
        if job.state in {JobState.PAUSED, JobState.WAITING}:
            job.confirmed = job.confirmed or job.state == JobState.WAITING
            job.state, job.detail = JobState.QUEUED, ""
        elif job.asked == JobRequest.PAUSE:
            job.asked = JobRequest.NOTHING
    return job


def cancel_job(job_id: int, detail: str = "The job was canceled.") -> Job:
    """Cancel a job as soon as it can safely stop. Raises JobEndedError or Job.DoesNotExist."""
    with _lock_unfinished_job(job_id) as job:
        if job.state == JobState.RUNNING:
            job.asked = JobRequest.CANCEL
        else:
            end_job(job, JobState.CANCELLED, detail)
    return job


def end_job(job: Job, state: JobState, detail: str) -> None:
    """Set a job's final state and send the `job_ended` signal. The caller must lock and save the row."""
    job.state, job.detail, job.ended_ms = state, detail, clock.now_ms()
    job.asked = JobRequest.NOTHING
    job_ended.send(sender=Job, job=job)
    if token := job.params.get("parts_token"):
        transaction.on_commit(lambda: delete_upload(token))


def get_worker_last_seen() -> int | None:
    """Return when a worker last checked for jobs, in Unix milliseconds, or None if unknown.

    Use this to detect that no worker is running. While a job is queued, even busy workers check about twice a second.
    While no job is queued, they don't check, so an old timestamp is normal.
    """
    at_ms = WorkerLook.objects.filter(pk=1).values_list("at_ms", flat=True).first()
    # A future time was written before the clock was set back, so ignore it.
    return None if at_ms is None or at_ms > clock.now_ms() + _CLOCKS_DIFFER_MS else at_ms


def _supersede_job(job_id: int) -> None:
    """Free an automatic job's source. If the job is running, workers let it end before they start its successor."""
    with suppress(JobEndedError, Job.DoesNotExist), _lock_unfinished_job(job_id) as job:
        if job.state == JobState.RUNNING:
            Job.objects.filter(pk=job_id).update(source=SUPERSEDED + job.source.removeprefix(SUPERSEDED))
        else:
            end_job(job, JobState.CANCELLED, "The job gave way to another job.")


@contextmanager
def _lock_unfinished_job(job_id: int) -> Iterator[Job]:
    """Lock an unfinished job for the duration of a `with` block, and save the job when the block exits."""
    with transaction.atomic():
        job = Job.objects.select_for_update().get(pk=job_id)
        if not job.is_live:
            raise JobEndedError(f"Job {job.pk} has already ended ({job.state}).", job)
        yield job
        job.save(update_fields=["state", "asked", "confirmed", "detail", "ended_ms"])
