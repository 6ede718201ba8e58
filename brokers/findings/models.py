"""The stored state of problems. All times are Unix milliseconds."""

from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.core.severity import is_as_severe
from brokers.findings.faults import KEY_LENGTH, ProblemIdentity
from brokers.registry.models import Broker


class Source(models.TextChoices):
    """The subsystem that reported a problem."""

    HEALTH = "health", "Health check"
    ALERT = "alert", "Alert"
    ADVICE = "advice", "Advice"
    PERMISSIONS = "permissions", "Permissions"
    CLIENTS = "clients", "Clients"
    FAILURES = "failures", "Failure groups"


# The source of a fault of Warren itself.
SYSTEM = "system"


class AcknowledgmentScope(models.TextChoices):
    # Covers only its own problem.
    PROBLEM = "problem"
    # Also covers the later symptoms of the problem's queue.
    INCIDENT = "incident"
    # Like `INCIDENT`, but the problem is such a later symptom, which the user hasn't seen.
    INHERITED = "inherited"


INCIDENT_SCOPES = frozenset({AcknowledgmentScope.INCIDENT, AcknowledgmentScope.INHERITED})


class Occurrence(models.Model):
    """A period during which a problem existed, from its start until it was resolved."""

    # Null for a fault of Warren itself.
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, null=True, related_name="occurrences")
    key = models.CharField(max_length=KEY_LENGTH)
    kind = models.CharField(max_length=10)
    vhost = models.TextField(blank=True, default="")
    name = models.TextField(blank=True, default="")
    code = models.CharField(max_length=200)
    # A `Source`, or `SYSTEM`.
    source = models.CharField(max_length=12)
    # These two are from the worst symptom so far.
    severity = models.CharField(max_length=10)
    title = models.TextField()
    # It was more than a recommendation at some point.
    needs_action = models.BooleanField(default=True)
    # Only for events, and for sources other than health checks and alerts. For failing work, `detail` is its total.
    # `links` are pairs of a label and a URL, starting with the fix.
    detail = models.TextField(blank=True, default="")
    links = models.JSONField(default=list, blank=True)
    advice = models.TextField(blank=True, default="", db_default="")
    # The vhost and name of each affected queue, for a problem that isn't on a queue. Their owners are notified.
    # For a failure group, the queue in which its messages failed.
    queues = models.JSONField(default=list, blank=True, db_default=models.Value([], models.JSONField()))
    # The member whose change caused the problem, who is notified too.
    caused_by = models.CharField(max_length=150, blank=True, default="", db_default="")
    # These two are as in `Finding`.
    label = models.TextField(blank=True, default="")
    error = models.TextField(blank=True, default="")
    # When the first symptom began, and when the one in `title` did.
    started_ms = models.BigIntegerField()
    since_ms = models.BigIntegerField()
    # The title of what Warren detects now, if anything, and when it first did.
    symptom = models.TextField(blank=True, default="")
    detected_ms = models.BigIntegerField(null=True)
    # The fault already existed when Warren began to check for it.
    started_before = models.BooleanField(default=False)
    # When the fault was first found missing. If it returns soon, the occurrence continues.
    missing_ms = models.BigIntegerField(null=True)
    ended_ms = models.BigIntegerField(null=True)
    # What ended the problem, such as "The queue was deleted." Empty if it recovered.
    ending = models.TextField(blank=True, default="", db_default="")
    # `ending` records that a user marked the fault as expected, while an alert keeps the problem open.
    is_marked = models.BooleanField(default=False, db_default=False)
    # See `Finding.is_event`.
    is_event = models.BooleanField(default=False, db_default=False)
    acknowledged_ms = models.BigIntegerField(null=True)
    acknowledged_by = models.CharField(max_length=150, blank=True, default="")
    # An acknowledgment does not cover a higher severity.
    acknowledged_severity = models.CharField(max_length=10, blank=True, default="")
    # The `level` and `messages` of the acknowledged loss. Null if unknown, and 0 messages if there was no loss.
    acknowledged_level = models.FloatField(null=True)
    acknowledged_messages = models.BigIntegerField(null=True)
    acknowledged_scope = models.CharField(max_length=10, blank=True, default="", db_default="")
    comment = models.TextField(blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["key"], condition=Q(ended_ms=None), name="one_open_occurrence"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "ended_ms"], name="occurrence_by_end"),
            models.Index(fields=["key", "ended_ms"], name="occurrence_by_key_end"),
            models.Index(fields=["broker", "since_ms"], name="occurrence_by_start"),
            models.Index(fields=["since_ms"], name="occurrence_by_time"),
            models.Index(fields=["ended_ms"], condition=Q(needs_action=False), name="recommendation_by_end"),
        ]

    @property
    def is_acknowledged(self) -> bool:
        """Whether the acknowledgment covers the recorded severity."""
        return is_as_severe(self.acknowledged_severity, self.severity)

    @property
    def problem_identity(self) -> ProblemIdentity:
        return ProblemIdentity(self.broker_id or 0, self.kind, self.vhost, self.name, self.code)


# Two records belong to no detector, and have no findings. One is for the whole run on the latest poll, and its
# `began_ms` is the time of that poll. The other is for the tracker.
POLL_RECORD = "poll"
TRACKING_RECORD = "tracking"


class DetectorRecord(models.Model):
    """A detector's latest findings on a broker, what it remembers, and when it runs next."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="detector_records")
    detector = models.CharField(max_length=50)
    # Changes whenever `findings` does.
    revision = models.BigIntegerField(default=0)
    # The last run raised or hung.
    failed = models.BooleanField(default=False)
    due_ms = models.BigIntegerField(default=0)
    # The start of the last run. A detector that reads the latest poll stores it only with a new result.
    began_ms = models.BigIntegerField(default=0)
    # The start of the first and the last successful run. `POLL_RECORD` has the last one for its detectors.
    first_checked_ms = models.BigIntegerField(null=True)
    checked_ms = models.BigIntegerField(null=True)
    # Null while the detector is running.
    took_ms = models.BigIntegerField(null=True, default=0)
    # When a member last changed the broker through Warren.
    changed_ms = models.BigIntegerField(default=0)
    # Why the broker, or a part of it, couldn't be read.
    error = models.TextField(blank=True, default="")
    # The number of findings over the storage limit.
    omitted = models.PositiveIntegerField(default=0)
    state = models.BinaryField(null=True)
    findings = models.BinaryField(null=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "detector"], name="one_record_per_detector"),
        ]
