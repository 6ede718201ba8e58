"""The tables of jobs: one row a job, whose state is the truth, and one that says when a worker last looked for jobs."""

from __future__ import annotations

from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.registry.models import Broker


class JobState(models.TextChoices):
    """Where a job stands. The first four are live, the others are ends."""

    QUEUED = "queued"
    RUNNING = "running"
    WAITING = "waiting"  # for a person's yes
    PAUSED = "paused"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"


LIVE = (JobState.QUEUED, JobState.RUNNING, JobState.WAITING, JobState.PAUSED)


class JobRequest(models.TextChoices):
    """What a person asked of a job while it runs."""

    NOTHING = ""
    PAUSE = "pause"
    CANCEL = "cancel"


class Job(models.Model):
    """Work that may take an hour. Times are Unix milliseconds by our clock."""

    kind = models.CharField(max_length=40)
    broker = models.ForeignKey(Broker, on_delete=models.SET_NULL, null=True, related_name="jobs")
    # What at most one live job may work on; empty: nothing that others could want.
    source = models.TextField(blank=True, default="")
    title = models.TextField()
    params = models.JSONField(default=dict)
    state = models.CharField(max_length=10, choices=JobState.choices, default=JobState.QUEUED)
    # What was done so far, for people, and where to go on from, for the next worker.
    counts = models.JSONField(default=dict)
    progress = models.JSONField(default=dict)
    # What became of it, or what it waits for.
    sentence = models.TextField(blank=True, default="")
    created_ms = models.BigIntegerField()
    started_ms = models.BigIntegerField(null=True)
    ended_ms = models.BigIntegerField(null=True)
    # The person as they were called then.
    by_whom = models.CharField(max_length=150, blank=True, default="")
    # The entry in the audit trail that is closed when the job ends.
    audit_id = models.BigIntegerField(null=True, db_index=True)
    asked = models.CharField(max_length=6, choices=JobRequest.choices, blank=True, default=JobRequest.NOTHING)
    # A person said yes after it had waited for one.
    confirmed = models.BooleanField(default=False)
    # How often in a row its worker died, or lost the database, without any progress between.
    interruptions = models.PositiveSmallIntegerField(default=0)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                fields=["source"], condition=Q(state__in=list(map(str, LIVE))) & ~Q(source=""), name="job_source"
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["state"], name="job_state")]

    @property
    def is_live(self) -> bool:
        """Tell whether it may still do anything."""
        return self.state in LIVE


class WorkerLook(models.Model):
    """One row: when a worker last looked for jobs."""

    at_ms = models.BigIntegerField()
