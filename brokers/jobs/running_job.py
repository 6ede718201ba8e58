"""What a run function works with: its job, what people ask of it, and where to save how far it got."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from enum import StrEnum
from typing import Any

from django.db import DatabaseError, InterfaceError, connections, transaction

from brokers.jobs.models import Job, JobRequest
from brokers.leases import Lease

logger = logging.getLogger(__name__)

# The database is asked, and written to, this often at most while a job runs; seconds.
SYNC_S = 0.5


class Reason(StrEnum):
    """Why a job stops before its end."""

    PAUSED = "paused"
    CANCELLED = "cancelled"
    WAITING = "waiting"
    # The worker was asked to end: another one goes on at once.
    ENDING = "ending"
    # Another worker has the job: touch nothing that it may be at.
    LOST = "lost"


class Stop(Exception):  # noqa: N818 - no error, but how a run function ends early
    """Raised between two steps of a job. Let go of what is held, and let it pass."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason.value)
        self.reason = reason


class JobFailedError(Exception):
    """A job failed in a foreseen way. The message is its sentence; no traceback is logged."""


class RunningJob:
    """A job while this worker runs it. To be used by the thread that the run function was called in.

    `counts` (for people) and `progress` (for the next worker) hold what was saved last. `sentence` is what the job's
    page says of its end; set it at any time.
    """

    def __init__(self, job: Job, lease: Lease, ending: threading.Event) -> None:
        self.job = job
        self.params: Mapping[str, Any] = job.params
        self.counts: dict[str, Any] = dict(job.counts)
        self.progress: dict[str, Any] = dict(job.progress)
        self.sentence = ""
        self._lease = lease
        self._ending = ending
        self._request = ""
        self._lost = False
        self._unsaved = False
        self._sync_at = 0.0
        self._checked_at = time.monotonic()

    def check(self) -> None:
        """Call this between two steps. Raises Stop where the job is to end here. It is cheap: call it often."""
        self._checked_at = time.monotonic()
        if self._checked_at >= self._sync_at:
            self._sync()
        if self._lost:
            raise Stop(Reason.LOST)
        if self._request == JobRequest.CANCEL:
            raise Stop(Reason.CANCELLED)
        if self._ending.is_set():
            raise Stop(Reason.ENDING)
        if self._request == JobRequest.PAUSE:
            raise Stop(Reason.PAUSED)

    def save(self, *, counts: Mapping[str, Any] | None = None, progress: Mapping[str, Any] | None = None) -> None:
        """Update some counts and some of the progress (JSON).

        They are written at most twice a second and when the run function ends, so a worker that is killed may lose the
        last half second of them. What must not be lost belongs in tables of the kind's own.
        """
        self.counts.update(counts or {})
        self.progress.update(progress or {})
        self._unsaved = True
        if time.monotonic() >= self._sync_at:
            self._sync()

    def need_yes(self, sentence: str) -> None:
        """Return where a person said yes; else raise Stop, and let the job wait for one. `sentence` says for what."""
        if not self.job.confirmed:
            self.sentence = sentence
            raise Stop(Reason.WAITING)

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Run the body in a transaction that commits only while this worker has the job. Raises Stop where it is lost.

        No other worker can take the job before the transaction has ended, so keep it short.
        """
        with transaction.atomic():
            if not self._lease.renew():
                self._lost = True
                raise Stop(Reason.LOST)
            yield

    @contextmanager
    def kept(self, longest_step_s: float) -> Iterator[None]:
        """Renew the lease from a thread while the body runs, unless a step takes longer than that: then it is stuck."""
        over = threading.Event()

        def renew() -> None:
            while not over.wait(self._lease.span_ms / 4000):
                if time.monotonic() - self._checked_at <= longest_step_s:
                    self._renew()
            connections.close_all()

        thread = threading.Thread(target=renew, name=f"lease of job {self.job.pk}", daemon=True)
        thread.start()
        try:
            yield
        finally:
            over.set()
            thread.join()

    def _renew(self) -> None:
        try:
            self._lost = not self._lease.renew()
        except (DatabaseError, InterfaceError) as error:
            logger.warning("Could not renew the lease of job %s: %s. Retrying.", self.job.pk, error)
            connections.close_all()

    def _sync(self) -> None:
        """Write what is unsaved, and read what people ask."""
        if self._unsaved:
            moved = self.counts != self.job.counts or self.progress != self.job.progress
            self._lease.renew(counts=self.counts, progress=self.progress, **({"interruptions": 0} if moved else {}))
            self._unsaved = False
        request = Job.objects.filter(pk=self.job.pk, claim=self._lease.token).values_list("asked", flat=True).first()
        self._lost, self._request = request is None, request or ""
        self._sync_at = time.monotonic() + SYNC_S
