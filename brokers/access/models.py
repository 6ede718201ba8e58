"""Models for access plans, their steps and the history of access changes.

Passwords and password hashes are never stored.
"""

from typing import ClassVar

from django.db import models

from brokers.access.records import RecordKind
from brokers.jobs.models import Job
from brokers.rabbitmq.permissions.expression import Engine, get_regex_engine
from brokers.registry.models import Broker

# The fingerprint of a plan whose review decisions have changed.
OUTDATED = "outdated"


class PlanState(models.TextChoices):
    """The state of an access plan."""

    PLANNED = "planned"
    APPLYING = "applying"
    APPLIED = "applied"
    # Partly applied. The plan can be resumed or undone.
    STOPPED = "stopped"


class Plan(models.Model):
    """A set of changes to a broker's users, vhosts and permissions, with a preview of their effects.

    Times are Unix milliseconds on Warren's clock.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="access_plans")
    # JSON of brokers.access.plans.edits.Edit and brokers.access.plans.drafts.PlanPreview.
    edits = models.JSONField()
    preview = models.JSONField()
    # A hash of the broker state that the plan is based on. The plan is stale if the hash changes.
    fingerprint = models.CharField(max_length=64)
    state = models.CharField(max_length=10, choices=PlanState.choices, default=PlanState.PLANNED)
    undo_of = models.ForeignKey("self", on_delete=models.SET_NULL, null=True, related_name="undos")
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="+")
    # User names at the time.
    made_by = models.CharField(max_length=150, blank=True, default="")
    applied_by = models.CharField(max_length=150, blank=True, default="")
    made_ms = models.BigIntegerField()
    applied_ms = models.BigIntegerField(null=True)
    ended_ms = models.BigIntegerField(null=True)
    detail = models.TextField(blank=True, default="", db_column="sentence")
    # JSON of brokers.access.plans.connection_check.ConnectionCheck. Null if the plan has revoked nothing.
    connection_check = models.JSONField(null=True)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["made_ms"], name="access_plan_made"),
            models.Index(
                fields=["applied_ms", "made_ms"], name="access_plan_unapplied", condition=models.Q(applied_ms=None)
            ),
            models.Index(fields=["broker", "ended_ms"], name="access_plan_ended"),
            models.Index(fields=["broker", "claimed_until_ms"], name="access_plan_claimed"),
        ]


class Trial(models.Model):
    """Compares a plan with the usage since `started_ms`, until the plan is applied. Results are not stored."""

    plan = models.OneToOneField(Plan, on_delete=models.CASCADE, related_name="trial")
    started_ms = models.BigIntegerField()
    started_by = models.CharField(max_length=150)
    # The broker's versions at the start.
    rabbitmq = models.TextField()
    erlang = models.TextField()

    @property
    def engine(self) -> Engine:
        return get_regex_engine(self.rabbitmq, self.erlang)


class StepOutcome(models.TextChoices):
    """The outcome of a plan step. NONE means that the step was not attempted or was interrupted."""

    NONE = ""
    DONE = "done"
    FAILED = "failed"


class RecordChange(models.Model):
    """The old and new values of a record. `before` is null for a creation, and `after` is null for a deletion."""

    kind = models.CharField(max_length=20, choices=[(str(kind), str(kind)) for kind in RecordKind])
    user = models.TextField(blank=True, default="")
    vhost = models.TextField(blank=True, default="")
    exchange = models.TextField(blank=True, default="")
    before = models.JSONField(null=True)
    after = models.JSONField(null=True)
    # Whether the change sets a new password.
    password = models.BooleanField(default=False)

    class Meta:
        abstract = True


class PlanStep(RecordChange):
    plan = models.ForeignKey(Plan, on_delete=models.CASCADE, related_name="steps")
    number = models.PositiveIntegerField()
    # The broker makes this change automatically as a side effect of another step.
    follows = models.BooleanField(default=False)
    outcome = models.CharField(max_length=6, choices=StepOutcome.choices, blank=True, default=StepOutcome.NONE)
    detail = models.TextField(blank=True, default="", db_column="sentence")
    # When the step ended. If there is no outcome, when an unanswered request with a new password was sent.
    at_ms = models.BigIntegerField(null=True)
    # The user who applied this step. A different user can resume a stopped plan.
    by_whom = models.CharField(max_length=150, blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["plan", "number"], name="access_step"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["at_ms"], name="access_step_at"),
        ]


# The steps after which RabbitMQ may refuse something new. Without topic permissions, every routing key is allowed.
MAY_REDUCE_ACCESS = models.Q(kind=RecordKind.PERMISSIONS, before__isnull=False) | models.Q(
    kind=RecordKind.TOPIC_PERMISSIONS, after__isnull=False
)


class AccessChange(RecordChange):
    """A change to a user, vhost, permission or limit, made between `since_ms` and `at_ms`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="access_changes")
    since_ms = models.BigIntegerField()
    at_ms = models.BigIntegerField()
    # The member who made the change, and its plan if it had one. Both are empty for changes made outside Warren.
    by_whom = models.CharField(max_length=150, blank=True, default="")
    plan = models.ForeignKey(Plan, on_delete=models.SET_NULL, null=True, related_name="+")
    # The broker users who made a change outside Warren, if the event listener saw it, or member_changes.GATEWAY.
    author = models.TextField(blank=True, default="", db_default="")

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "-at_ms"], name="access_change_at"),
            models.Index(fields=["at_ms"], name="access_change_time"),
        ]


class AccessSeen(models.Model):
    """A broker's users, vhosts, permissions and limits as they were last fetched."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="access_seen")
    # When the history starts.
    first_ms = models.BigIntegerField(null=True)
    at_ms = models.BigIntegerField(null=True)
    # Serialized by brokers.access.history.
    records = models.BinaryField(default=b"")
    due_ms = models.BigIntegerField(default=0)
    # Why the last fetch failed.
    problem = models.TextField(blank=True, default="")
