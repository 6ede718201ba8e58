"""Models for the state and history of failure groups, which outlive scans."""

from typing import ClassVar

from django.db import models, transaction

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.registry.models import Broker

# The longest note on a failure group, in characters.
MAX_NOTE = 2000


class GroupState(models.TextChoices):
    """The state of a failure group. New and reopened groups are problems."""

    OPEN = "open"
    NEW = "new"
    REOPENED = "reopened"
    RESOLVED = "resolved"


class FailureGroup(models.Model):
    """A group of messages in one queue that failed for the same reason. No message content is stored.

    The row refers to its queue by name and is independent of any scan. It therefore survives when a scan expires, or
    when the queue is deleted and redeclared.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="failure_groups")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    key = models.CharField(max_length=64)
    # The last grouping version that found the key in this queue, or 0 if unknown.
    grouping_version = models.PositiveSmallIntegerField(default=0, db_default=0)
    # The exception's type or the dead-letter reason, never the exception's message.
    title = models.TextField(blank=True, default="")
    # The last scan that found the group, in Unix milliseconds.
    read_ms = models.BigIntegerField()
    # The earliest failure in any scan, in Unix seconds.
    first_failure_s = models.BigIntegerField(null=True)
    # Groups that were split from one another share it.
    silence = models.ForeignKey("health.Silence", on_delete=models.SET_NULL, null=True, related_name="groups")
    # Empty until a scan has decided whether the group is new.
    stored_state = models.CharField(max_length=10, choices=GroupState.choices, default="", db_default="", db_index=True)
    # Since when the state applies, in Unix milliseconds.
    state_ms = models.BigIntegerField(default=0, db_default=0)
    # When Warren set the state. A scan can detect a failure long after it began.
    detected_ms = models.BigIntegerField(default=0, db_default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue", "key"], name="failure_group"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["key"], name="failure_group_key"),
            models.Index(fields=["read_ms"], name="failure_group_read"),
        ]

    @property
    def state(self) -> GroupState:
        return GroupState(self.stored_state or GroupState.OPEN)

    @property
    def silenced(self) -> bool:
        return self.silence_id is not None

    @transaction.atomic
    def change_state(
        self, state: GroupState, since_ms: int, event: str = "", by_whom: str = "", job: Job | None = None
    ) -> bool:
        """Set the state and add `event` to the history. Return False if another process changed the state first."""
        unchanged = FailureGroup.objects.filter(pk=self.pk, stored_state=self.stored_state, state_ms=self.state_ms)
        is_updated = bool(unchanged.update(stored_state=state, state_ms=since_ms, detected_ms=clock.now_ms()))
        if is_updated and event:
            self.events.create(kind=event, at_ms=clock.now_ms(), by_whom=by_whom[:150], job=job)
        self.refresh_from_db(fields=["stored_state", "state_ms", "detected_ms"])
        return is_updated


class ScanBaseline(models.Model):
    """What a queue's last scan covered. It outlives the scan, so that the next one can still detect new failures."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # As in `Scan`.
    scanned_ms = models.BigIntegerField()
    version = models.CharField(max_length=200)
    is_complete = models.BooleanField()
    is_empty = models.BooleanField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="scan_baseline"),
        ]


class GroupEvent(models.Model):
    """An entry in the history of a group of failed messages."""

    class Kind(models.TextChoices):
        """The type of event."""

        NOTE = "note"
        SILENCED = "silenced"
        UNSILENCED = "unsilenced"
        REPLAYED = "replayed"
        ARCHIVED = "archived"
        DELETED = "deleted"
        PUT_BACK = "put_back"
        CAME_BACK = "came_back"
        RESOLVED = "resolved"
        UNRESOLVED = "unresolved"
        REOPENED = "reopened"

    group = models.ForeignKey(FailureGroup, on_delete=models.CASCADE, related_name="events")
    kind = models.CharField(max_length=12, choices=Kind.choices)
    at_ms = models.BigIntegerField()
    by_whom = models.CharField(max_length=150, blank=True, default="")
    text = models.TextField(blank=True, default="")
    count = models.PositiveIntegerField(default=0)
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="+")
    # The scan that contained the removed messages. A job that spans two scans has an event for each.
    scan_number = models.BigIntegerField(null=True)
    # When the removed messages had failed: pairs of Unix seconds and a count.
    failures = models.JSONField(default=list)
