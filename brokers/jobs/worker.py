"""Taking jobs up and running them, each in a thread of its own."""

from __future__ import annotations

import logging
import threading

from django.db import InterfaceError, OperationalError, connections, transaction
from django.db.models import Case, F, IntegerField, Q, Value, When
from django.db.models.functions import Coalesce

from brokers import leases
from brokers.jobs import kinds
from brokers.jobs.models import Job, JobRequest, JobState, WorkerLook
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, Stop
from brokers.jobs.services import end
from brokers.leases import Lease

logger = logging.getLogger(__name__)

# So long after a worker's death another one takes its jobs up.
LEASE_MS = 15_000
JOBS_AT_ONCE = 4
# A job that is interrupted more often in a row, without progress between, may be what kills its workers.
MOST_INTERRUPTIONS = 5
_TAKEN_UP = (JobState.QUEUED, JobState.RUNNING)


class Worker:
    """The jobs that this process runs."""

    def __init__(self, jobs_at_once: int = JOBS_AT_ONCE) -> None:
        self._jobs_at_once = jobs_at_once
        self._threads: set[threading.Thread] = set()
        self._looking = threading.Lock()
        self._ending = threading.Event()

    def look(self) -> int:
        """Take up the jobs that wait, oldest first, as far as there is room; return how many."""
        with self._looking:
            WorkerLook.objects.update_or_create(pk=1, defaults={"at_ms": leases.now_ms()})
            self._threads = {thread for thread in self._threads if thread.is_alive()}
            taken = 0
            for job_id in _waiting():
                if len(self._threads) >= self._jobs_at_once or self._ending.is_set():
                    break
                lease = _take(job_id)
                if lease is not None:
                    self._start(job_id, lease)
                    taken += 1
            return taken

    def claim(self, job_id: int) -> None:
        """Run a job in this process. Call it in the transaction that queues the job, so that no other takes it."""
        lease = _take(job_id)
        if lease is not None:
            transaction.on_commit(lambda: self._start(job_id, lease))

    def ask_to_end(self) -> None:
        """Let each job stop after its present step, for another worker to go on with."""
        self._ending.set()

    def join(self, seconds: float | None = None) -> bool:
        """Wait for the jobs that run; False where some still do after so many seconds."""
        for thread in list(self._threads):
            thread.join(seconds)
        return not any(thread.is_alive() for thread in self._threads)

    def _start(self, job_id: int, lease: Lease) -> None:
        thread = threading.Thread(target=self._run, args=(job_id, lease), name=f"job {job_id}")
        self._threads.add(thread)
        thread.start()

    def _run(self, job_id: int, lease: Lease) -> None:
        try:
            run(job_id, lease, self._ending)
        except (OperationalError, InterfaceError) as error:
            # Its lease runs out, and whoever takes it up then finds how far it got.
            logger.warning("Job %s is waiting for the database: %s", job_id, error)
        finally:
            connections.close_all()


def run(job_id: int, lease: Lease, ending: threading.Event) -> None:
    """Run one job under its lease, and write what became of it. Raises OperationalError where the database is away."""
    job = Job.objects.select_related("broker").get(pk=job_id)
    if job.interruptions > MOST_INTERRUPTIONS:
        sentence = (
            f"The job was interrupted {job.interruptions} times in a row without making progress. Check the worker's "
            "log."
        )
        _settle(job_id, lease, JobState.FAILED, sentence)
        return
    kind = kinds.kind_of(job.kind)
    running = RunningJob(job, lease, ending)
    with running.kept(kind.longest_step_s):
        try:
            kind.run(running)
            state = JobState.DONE
        except Stop as stop:
            if stop.reason is Reason.LOST:
                logger.warning("Job %s (%s) was taken over by another worker.", job_id, job.title)
                return
            state = _STOPPED[stop.reason]
        except (OperationalError, InterfaceError):
            raise
        except JobFailedError as error:
            state, running.sentence = JobState.FAILED, str(error)
        except Exception as error:
            logger.exception("Job %s (%s) failed.", job_id, job.title)
            state, running.sentence = JobState.FAILED, _sentence_of(error)
        _settle(job_id, lease, state, running.sentence, counts=running.counts, progress=running.progress)


_STOPPED = {
    Reason.PAUSED: JobState.PAUSED,
    Reason.CANCELLED: JobState.CANCELLED,
    Reason.WAITING: JobState.WAITING,
    Reason.ENDING: JobState.QUEUED,
}


def _waiting() -> list[int]:
    """Return the jobs that nobody runs and that this process can run."""
    free = leases.free(leases.now_ms(), LEASE_MS)
    rows = Job.objects.filter(free, state__in=_TAKEN_UP, kind__in=kinds.names())
    return list(rows.order_by("id").values_list("id", flat=True))


def _take(job_id: int) -> Lease | None:
    # A job that is free and still marked as running has lost its worker.
    died = Case(When(state=JobState.RUNNING, then=1), default=0, output_field=IntegerField())
    return leases.take(
        Job.objects.filter(pk=job_id),
        LEASE_MS,
        where=Q(state__in=_TAKEN_UP),
        state=JobState.RUNNING,
        interruptions=F("interruptions") + died,
        started_ms=Coalesce(F("started_ms"), Value(leases.now_ms())),
    )


def _settle(job_id: int, lease: Lease, state: JobState, sentence: str, **saved: object) -> None:
    """Write where a job stands after its run, and give its lease back; nothing where another worker has it."""
    with transaction.atomic():
        job = Job.objects.select_for_update().filter(pk=job_id, claim=lease.token).first()
        if job is None:
            return
        for name, value in saved.items():
            setattr(job, name, value)
        job.claim, job.claimed_until_ms, job.interruptions = "", 0, 0
        state = state_after_request(state, JobRequest(job.asked))
        job.asked = JobRequest.NOTHING
        if state in {JobState.DONE, JobState.FAILED, JobState.CANCELLED}:
            end(job, state, sentence or ("The job was canceled." if state is JobState.CANCELLED else ""))
        else:
            job.state, job.sentence = state, sentence
        job.save()


def state_after_request(state: JobState, request: JobRequest) -> JobState:
    """Return where a job stands that stopped as `state`, by what a person asked of it since."""
    if state in {JobState.DONE, JobState.FAILED, JobState.CANCELLED}:
        return state
    if request is JobRequest.CANCEL:
        return JobState.CANCELLED
    if state is JobState.PAUSED and request is JobRequest.NOTHING:
        return JobState.QUEUED
    return JobState.PAUSED if state is JobState.QUEUED and request is JobRequest.PAUSE else state


def _sentence_of(error: Exception) -> str:
    sentence = getattr(error, "sentence", None)
    if isinstance(sentence, str) and sentence:
        return sentence
    return f"The job failed with {type(error).__name__}. See the worker's log for details."
