"""What people do with jobs: start, pause, resume and cancel them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from django.db import IntegrityError, transaction

from brokers import leases
from brokers.jobs.models import LIVE, Job, JobRequest, JobState, WorkerLook
from brokers.jobs.signals import job_ended
from brokers.registry.models import Broker

_TRIES = 3
_CLOCKS_DIFFER_MS = 15_000


class JobError(Exception):
    """A job can't do what was asked. The message is a sentence for the person; `job` is the one that it is about."""

    def __init__(self, sentence: str, job: Job) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.job = job


class BusyError(JobError):
    """Another live job works on the same source: `job`."""


class EndedError(JobError):
    """The job has ended."""


def create(
    kind: str,
    *,
    title: str,
    source: str = "",
    broker: Broker | None = None,
    params: Mapping[str, Any] | None = None,
    by_whom: str = "",
) -> Job:
    """Queue a job; a worker takes it up within about a second of the commit.

    `title` says what it does (`Replay of orders.dlq in /`), `source` names what no other live job may work on. Raises
    BusyError where one does.
    """
    for _ in range(_TRIES):
        try:
            with transaction.atomic():
                return Job.objects.create(
                    kind=kind,
                    title=title,
                    source=source,
                    broker=broker,
                    params=dict(params or {}),
                    by_whom=by_whom[:150],
                    created_ms=leases.now_ms(),
                )
        except IntegrityError as error:
            failure = error
        other = Job.objects.filter(source=source, state__in=LIVE).exclude(source="").first()
        if other is not None:
            who = f", started by {other.by_whom}," if other.by_whom else ""
            # Not its title: that may name a place that the person may not see.
            raise BusyError(
                f"Job {other.pk}{who} is using the same source and is {other.state}. Wait for the job to end, or "
                "cancel it.",
                other,
            ) from failure
        # The other one ended between the two statements.
    raise failure


def pause(job_id: int) -> Job:
    """Let a job stop after its present step. Raises EndedError, Job.DoesNotExist."""
    with _changed(job_id) as job:
        if job.state == JobState.QUEUED:
            job.state = JobState.PAUSED
        elif job.state == JobState.RUNNING and job.asked != JobRequest.CANCEL:
            job.asked = JobRequest.PAUSE
    return job


def resume(job_id: int) -> Job:
    """Let a paused job go on, or say yes to one that waits for it. Raises EndedError, Job.DoesNotExist."""
    with _changed(job_id) as job:
        if job.state in {JobState.PAUSED, JobState.WAITING}:
            job.confirmed = job.confirmed or job.state == JobState.WAITING
            job.state, job.sentence = JobState.QUEUED, ""
        elif job.asked == JobRequest.PAUSE:
            job.asked = JobRequest.NOTHING
    return job


def cancel(job_id: int) -> Job:
    """End a job, after its present step where it runs. Raises EndedError, Job.DoesNotExist."""
    with _changed(job_id) as job:
        if job.state == JobState.RUNNING:
            job.asked = JobRequest.CANCEL
        else:
            end(job, JobState.CANCELLED, "The job was canceled.")
    return job


def end(job: Job, state: JobState, sentence: str) -> None:
    """Set a job's end, and tell whoever listens. The caller holds the row locked, and saves it."""
    job.state, job.sentence, job.ended_ms = state, sentence, leases.now_ms()
    job.asked = JobRequest.NOTHING
    job_ended.send(sender=Job, job=job)


def worker_seen() -> int | None:
    """Return when a worker last looked for jobs (Unix milliseconds), None where none ever did.

    Workers look only while a job is queued, and then about twice a second, also while they are busy. So if a job has
    been queued for some seconds and no worker looked since, there is no worker.
    """
    at_ms = WorkerLook.objects.filter(pk=1).values_list("at_ms", flat=True).first()
    # A time that is still to come was written before the clock was set back, and says nothing.
    return None if at_ms is None or at_ms > leases.now_ms() + _CLOCKS_DIFFER_MS else at_ms


@contextmanager
def _changed(job_id: int) -> Iterator[Job]:
    """Lock a live job's row, and save what the body changes of it."""
    with transaction.atomic():
        job = Job.objects.select_for_update().get(pk=job_id)
        if not job.is_live:
            raise EndedError(f"Job {job.pk} has already ended ({job.state}).", job)
        yield job
        job.save(update_fields=["state", "asked", "confirmed", "sentence", "ended_ms"])
