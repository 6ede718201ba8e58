"""The interface that a job's run function uses to save progress and to check for stop requests."""

import logging
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from enum import StrEnum
from typing import Any, NoReturn

from django.db import DatabaseError, InterfaceError, connections, transaction

from brokers.core import clock
from brokers.core.leases import Lease
from brokers.jobs.models import Job, JobRequest
from brokers.jobs.queue_owners import describe_changed_owner

logger = logging.getLogger(__name__)

# The minimum number of seconds between database syncs while a job runs.
SYNC_S = 0.5


class Reason(StrEnum):
    """Why a job stopped early."""

    PAUSED = "paused"
    CANCELLED = "cancelled"
    WAITING = "waiting"
    # The worker is shutting down. Another worker resumes the job immediately.
    ENDING = "ending"
    # Another worker has taken over the job. Don't touch anything that it may be using.
    LOST = "lost"


class StopJob(Exception):  # noqa: N818 - no error, but how a run function ends early
    """Raised inside a running job to make it stop. Code that catches this must clean up and re-raise it."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason.value)
        self.reason = reason


class JobFailedError(Exception):
    """An expected job failure. The error message is shown to the user, and no traceback is logged."""


class RunningJob:
    """A background job that this worker is running. Use it only from the job's own thread.

    - `counts`: the totals that are shown to users.
    - `progress`: the state that another worker needs to resume the job.
    - `detail`: the result message for the job's page.
    - `paced`: set this if the job mostly waits, so that it no longer keeps another job from starting.
    """

    def __init__(self, job: Job, lease: Lease, ending: threading.Event, paced: threading.Event | None = None) -> None:
        self.job = job
        self.params: Mapping[str, Any] = job.params
        self.counts: dict[str, Any] = dict(job.counts)
        self.progress: dict[str, Any] = dict(job.progress)
        self.detail = ""
        # Set if Warren canceled the job by itself.
        self.cancel_reason = ""
        self.paced = paced or threading.Event()
        self._lease = lease
        self._ending = ending
        self._request = ""
        self._lost = False
        self._unsaved = False
        self._sync_at = 0.0
        self._checked_at = clock.monotonic()

    def raise_if_stop_requested(self) -> None:
        """Raise StopJob if the job should stop. This is cheap, so call it often."""
        self._checked_at = clock.monotonic()
        if self._checked_at >= self._sync_at:
            self._sync_with_database()
        if self._lost:
            raise StopJob(Reason.LOST)
        if self._request == JobRequest.CANCEL:
            raise StopJob(Reason.CANCELLED)
        if self._ending.is_set():
            raise StopJob(Reason.ENDING)
        if self._request == JobRequest.PAUSE:
            if self.job.asked == JobRequest.PAUSE:
                # An earlier worker may have paused the job, and then failed to save its state.
                self.detail = self.job.detail
            raise StopJob(Reason.PAUSED)

    def save_progress(
        self, *, counts: Mapping[str, Any] | None = None, progress: Mapping[str, Any] | None = None
    ) -> None:
        """Update the job's counts and progress with JSON-serializable values.

        The values are written at most twice a second, and again when the job stops. A crash can lose the latest update,
        so store critical data elsewhere.
        """
        self.counts.update(counts or {})
        self.progress.update(progress or {})
        self._unsaved = True
        if clock.monotonic() >= self._sync_at:
            self._sync_with_database()

    def persist_progress(self, progress: Mapping[str, Any], *, follow_up: bool = False) -> None:
        """Save progress at once, so that it survives a crash. `follow_up` requests a check after the job stops."""
        self.save_progress(progress=progress)
        with self.transaction():
            due = {"follow_up_ms": clock.now_ms()} if follow_up else {}
            Job.objects.filter(pk=self.job.pk).update(counts=self.counts, progress=self.progress, **due)

    def pause(self, detail: str) -> NoReturn:
        """Pause the job until a user resumes it. `detail` gives the reason."""
        with self.transaction():
            Job.objects.filter(pk=self.job.pk, asked=JobRequest.NOTHING).update(asked=JobRequest.PAUSE, detail=detail)
        self.detail = detail
        raise StopJob(Reason.PAUSED)

    def require_confirmation(self, detail: str) -> None:
        """Suspend the job with the prompt `detail`, unless a user has already confirmed it."""
        if not self.job.confirmed:
            self.detail = detail
            raise StopJob(Reason.WAITING)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Run the `with` block in a transaction that commits only if this worker still holds the job's lease.

        If the lease was lost, the job is stopped. Keep the block short, because it locks other workers out of the job.
        """
        with transaction.atomic():
            if not self._lease.renew():
                self._lost = True
                raise StopJob(Reason.LOST)
            yield

    @contextmanager
    def keep_lease_alive(self, longest_step_s: float) -> Iterator[None]:
        """Keep renewing the job's lease in a background thread while the `with` block runs.

        Renewal pauses if the job has not called `raise_if_stop_requested` for `longest_step_s` seconds, because the
        job is probably stuck.
        """
        over = threading.Event()

        def renew_periodically() -> None:
            while not over.wait(self._lease.span_ms / 4000):
                if clock.monotonic() - self._checked_at <= longest_step_s:
                    self._renew_lease()

        thread = threading.Thread(target=renew_periodically, name=f"lease of job {self.job.pk}", daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def _renew_lease(self) -> None:
        try:
            self._lost = not self._lease.renew()
        except (DatabaseError, InterfaceError) as error:
            logger.warning("Could not renew the lease of job %s: %s. Retrying.", self.job.pk, error)
        finally:
            # Otherwise, each job would use two of the database's connections.
            connections.close_all()

    def _sync_with_database(self) -> None:
        """Save the job's counts and progress, and check whether a user has asked to pause or cancel the job."""
        if self._unsaved:
            moved = self.counts != self.job.counts or self.progress != self.job.progress
            self._lease.renew(counts=self.counts, progress=self.progress, **({"interruptions": 0} if moved else {}))
            self._unsaved = False
        request = Job.objects.filter(pk=self.job.pk, claim=self._lease.token).values_list("asked", flat=True).first()
        self._lost, self._request = request is None, request or ""
        self._sync_at = clock.monotonic() + SYNC_S
        if reason := describe_changed_owner(self.job):
            self._request = JobRequest.CANCEL
            self.cancel_reason = reason
