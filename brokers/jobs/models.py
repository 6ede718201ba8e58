"""Models for background jobs, their attachments and the time when a worker last checked for jobs."""

from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.registry.models import Broker


class JobState(models.TextChoices):
    """A job's state. Done, failed and canceled are final states."""

    QUEUED = "queued"
    RUNNING = "running"
    WAITING = "waiting"  # for a user's confirmation
    PAUSED = "paused"
    DONE = "done"
    FAILED = "failed"
    CANCELLED = "cancelled"


LIVE = (JobState.QUEUED, JobState.RUNNING, JobState.WAITING, JobState.PAUSED)
# In these states, a worker owns the job's counts and progress.
ACTIVE = (JobState.QUEUED, JobState.RUNNING)
# The prefix of the source of a running automatic job that another job is waiting for.
SUPERSEDED = "superseded:"


class JobRequest(models.TextChoices):
    """A user's request to pause or cancel a running job."""

    NOTHING = ""
    PAUSE = "pause"
    CANCEL = "cancel"


class Job(models.Model):
    """A long-running background job. Timestamps are Unix milliseconds."""

    kind = models.CharField(max_length=40)
    broker = models.ForeignKey(Broker, on_delete=models.SET_NULL, null=True, related_name="jobs")
    # The resource that the job uses while it is live. Empty if the job needs none.
    source = models.TextField(blank=True, default="")
    # Null if the job needs its source to itself. Jobs with different keys can share a source.
    share_key = models.CharField(max_length=64, null=True)  # noqa: DJ001 - a default would rebuild the table on SQLite
    title = models.TextField()
    params = models.JSONField(default=dict)
    state = models.CharField(max_length=10, choices=JobState.choices, default=JobState.QUEUED)
    # `counts` is shown to users. `progress` tells the next worker where to resume.
    counts = models.JSONField(default=dict)
    progress = models.JSONField(default=dict)
    # A message that describes the outcome, or the confirmation that the job is waiting for.
    detail = models.TextField(blank=True, default="", db_column="sentence")
    created_ms = models.BigIntegerField()
    started_ms = models.BigIntegerField(null=True)
    ended_ms = models.BigIntegerField(null=True)
    # The user's name when the job was created.
    by_whom = models.CharField(max_length=150, blank=True, default="")
    # [vhost, queue, team ID] for each queue that the user may use only because that team owns it.
    team_queues = models.JSONField(null=True)
    # The audit log entry to close when the job ends.
    audit_id = models.BigIntegerField(null=True, db_index=True)
    asked = models.CharField(max_length=6, choices=JobRequest.choices, blank=True, default=JobRequest.NOTHING)
    # Whether a user gave the confirmation that the job was waiting for.
    confirmed = models.BooleanField(default=False)
    # The number of consecutive worker crashes or database outages with no progress in between.
    interruptions = models.PositiveSmallIntegerField(default=0)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    # When to check the results of a job that has stopped. Null if there is nothing more to learn.
    follow_up_ms = models.BigIntegerField(null=True, db_index=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                fields=["source"],
                condition=Q(state__in=list(map(str, LIVE))) & ~Q(source="") & Q(share_key=None),
                name="job_source",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["state"], name="job_state"),
            models.Index(fields=["source", "kind"], name="job_by_source"),
            models.Index(fields=["kind", "id"], name="job_by_kind"),
            models.Index(fields=["ended_ms"], name="job_by_end", condition=models.Q(ended_ms__isnull=False)),
        ]

    @property
    def is_live(self) -> bool:
        return self.state in LIVE

    @property
    def is_automatic(self) -> bool:
        """Whether Warren started this job on its own. Such a job is short, and gives way to all others."""
        return bool(self.params.get("automatic"))


class WorkerLook(models.Model):
    """A single row that records when a worker last checked for jobs."""

    at_ms = models.BigIntegerField()


class JobAttachment(models.Model):
    """A large input for a job. It is kept out of `Job.params` so that listing jobs stays fast."""

    job = models.OneToOneField(Job, on_delete=models.CASCADE, primary_key=True, related_name="attachment")
    data = models.BinaryField()


class UploadPart(models.Model):
    """A compressed, encrypted part of an input that is too large for one transaction. See `brokers.jobs.uploads`."""

    token = models.CharField(max_length=32, db_index=True)
    created_ms = models.BigIntegerField()
    sealed = models.BinaryField()
