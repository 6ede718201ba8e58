"""Claims jobs and runs each one in its own thread."""

import logging
import threading

from django.db import InterfaceError, OperationalError, connections, transaction
from django.db.models import Case, F, IntegerField, Q, Value, When
from django.db.models.functions import Coalesce

from brokers.core import clock, leases
from brokers.core.large_tables import match_unindexed
from brokers.core.leases import Lease
from brokers.jobs import kinds
from brokers.jobs.models import ACTIVE, SUPERSEDED, Job, JobRequest, JobState, WorkerLook
from brokers.jobs.running_job import JobFailedError, Reason, RunningJob, StopJob
from brokers.jobs.services import end_job
from brokers.jobs.slots import JOBS_AT_ONCE, Pool, Slot, has_free_slot

logger = logging.getLogger(__name__)

# Another worker takes over a dead worker's jobs after this time.
LEASE_MS = 15_000
# A job with more consecutive interruptions and no progress may be what is crashing the workers.
MOST_INTERRUPTIONS = 5


class Worker:
    """Runs background jobs in this process."""

    def __init__(self, jobs_at_once: int = JOBS_AT_ONCE) -> None:
        self._jobs_at_once = jobs_at_once
        self._threads: dict[threading.Thread, Slot] = {}
        self._looking = threading.Lock()
        self._ending = threading.Event()

    def start_waiting_jobs(self) -> int:
        """Start waiting jobs, oldest first, up to the concurrency limit. Return the number started."""
        with self._looking:
            WorkerLook.objects.update_or_create(pk=1, defaults={"at_ms": clock.now_ms()})
            self._threads = {thread: slot for thread, slot in self._threads.items() if thread.is_alive()}
            taken = 0
            for job_id, pool in _list_waiting_jobs():
                if self._ending.is_set() or not has_free_slot(pool, self._threads.values(), self._jobs_at_once):
                    continue
                lease = _acquire_job_lease(job_id)
                if lease is not None:
                    self._start_job_thread(job_id, lease, Slot(pool))
                    taken += 1
            return taken

    def claim_job(self, job_id: int) -> None:
        """Claim a job and start it in this process once the current transaction commits.

        Call this in the transaction that creates the job, so that no other worker can claim it first.
        """
        lease = _acquire_job_lease(job_id)
        if lease is not None:
            transaction.on_commit(lambda: self._start_job_thread(job_id, lease, Slot(pool=None)))

    def request_shutdown(self) -> None:
        """Ask all running jobs to stop, so that another worker can resume them."""
        self._ending.set()

    def join(self, seconds: float | None = None) -> bool:
        """Wait up to `seconds` for each running job. Return False if any job is still running."""
        for thread in list(self._threads):
            thread.join(seconds)
        return not any(thread.is_alive() for thread in self._threads)

    def _start_job_thread(self, job_id: int, lease: Lease, slot: Slot) -> None:
        thread = threading.Thread(target=self._run_job_in_thread, args=(job_id, lease, slot), name=f"job {job_id}")
        self._threads[thread] = slot
        thread.start()

    def _run_job_in_thread(self, job_id: int, lease: Lease, slot: Slot) -> None:
        try:
            run_job(job_id, lease, self._ending, slot.paced)
        except (OperationalError, InterfaceError) as error:
            # The lease will expire, and the next worker will resume from the saved progress.
            logger.warning("Job %s is waiting for the database: %s", job_id, error)
        finally:
            connections.close_all()


def run_job_now(job_id: int) -> None:
    """Run a short job in this thread, unless a worker has already claimed it."""
    if lease := _acquire_job_lease(job_id):
        run_job(job_id, lease, threading.Event())


def run_job(job_id: int, lease: Lease, ending: threading.Event, paced: threading.Event | None = None) -> None:
    """Run a job that this worker has claimed, and save the outcome. Raises OperationalError if the database is down."""
    job = Job.objects.select_related("broker").get(pk=job_id)
    if job.interruptions > MOST_INTERRUPTIONS:
        detail = (
            f"The job was interrupted {job.interruptions} times in a row without making progress. Check the worker's "
            "log."
        )
        _save_outcome(job_id, lease, JobState.FAILED, detail)
        return
    kind = kinds.get_job_kind(job.kind)
    running = RunningJob(job, lease, ending, paced)
    with running.keep_lease_alive(kind.longest_step_s):
        try:
            if job.team_queues:
                running.raise_if_stop_requested()
            kind.run(running)
            state = JobState.DONE
        except StopJob as stop:
            if stop.reason is Reason.LOST:
                logger.warning("Job %s (%s) was taken over by another worker.", job_id, job.title)
                return
            state = _STOPPED[stop.reason]
            running.detail = f"{running.cancel_reason} {running.detail}".strip()
        except OperationalError, InterfaceError:
            raise
        except JobFailedError as error:
            state, running.detail = JobState.FAILED, str(error)
        except Exception as error:
            logger.exception("Job %s (%s) failed.", job_id, job.title)
            state, running.detail = JobState.FAILED, _describe_failure(error)
        _save_outcome(job_id, lease, state, running.detail, counts=running.counts, progress=running.progress)


_STOPPED = {
    Reason.PAUSED: JobState.PAUSED,
    Reason.CANCELLED: JobState.CANCELLED,
    Reason.WAITING: JobState.WAITING,
    Reason.ENDING: JobState.QUEUED,
}


def _list_waiting_jobs() -> list[tuple[int, Pool]]:
    """Return the ID and pool of each unclaimed job that this process can run now."""
    free = leases.build_available_lease_filter(clock.now_ms(), LEASE_MS)
    rows = Job.objects.filter(free, match_unindexed("kind", *kinds.list_kind_names()), state__in=ACTIVE)
    waiting = list(rows.order_by("id").values_list("id", "source", "kind", "params__automatic"))
    in_use = set(Job.objects.filter(state__in=ACTIVE).values_list("source", flat=True))
    return [
        (pk, Pool(kind, bool(automatic)))
        for pk, source, kind, automatic in waiting
        if SUPERSEDED + source not in in_use
    ]


def _acquire_job_lease(job_id: int) -> Lease | None:
    # A job that is unclaimed but still marked as running has lost its worker.
    died = Case(When(state=JobState.RUNNING, then=1), default=0, output_field=IntegerField())
    return leases.acquire_lease(
        Job.objects.filter(pk=job_id),
        LEASE_MS,
        where=Q(state__in=ACTIVE),
        state=JobState.RUNNING,
        interruptions=F("interruptions") + died,
        started_ms=Coalesce(F("started_ms"), Value(clock.now_ms())),
    )


def _save_outcome(job_id: int, lease: Lease, state: JobState, detail: str, **saved: object) -> None:
    """Save the job's state after a run and release its lease. Do nothing if the lease was lost."""
    with transaction.atomic():
        job = Job.objects.select_for_update().filter(pk=job_id, claim=lease.token).first()
        if job is None:
            return
        for name, value in saved.items():
            setattr(job, name, value)
        job.claim, job.claimed_until_ms, job.interruptions = "", 0, 0
        state = resolve_final_state(state, JobRequest(job.asked))
        job.asked = JobRequest.NOTHING
        if state in {JobState.DONE, JobState.FAILED, JobState.CANCELLED}:
            end_job(job, state, detail or ("The job was canceled." if state is JobState.CANCELLED else ""))
        else:
            job.state, job.detail = state, detail
        job.save()


def resolve_final_state(state: JobState, request: JobRequest) -> JobState:
    """Return the state to save after a job stops running, taking any pause or cancel request into account."""
    if state in {JobState.DONE, JobState.FAILED, JobState.CANCELLED}:
        return state
    if request is JobRequest.CANCEL:
        return JobState.CANCELLED
    if state is JobState.PAUSED and request is JobRequest.NOTHING:
        return JobState.QUEUED
    return JobState.PAUSED if state is JobState.QUEUED and request is JobRequest.PAUSE else state


def _describe_failure(error: Exception) -> str:
    detail = getattr(error, "detail", None)
    if isinstance(detail, str) and detail:
        return detail
    return f"The job failed with {type(error).__name__}. See the worker's log for details."
