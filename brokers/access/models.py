"""The tables of access: plans with their steps, and the history of who might do what.

No password and no password's hash is ever in any of them.
"""

from __future__ import annotations

from typing import ClassVar

from django.db import models

from brokers.access.records import RecordKind
from brokers.jobs.models import Job
from brokers.registry.models import Broker


class PlanState(models.TextChoices):
    """The state of an access plan."""

    PLANNED = "planned"
    APPLYING = "applying"
    APPLIED = "applied"
    # Some steps are done and others are not: it can be resumed or undone.
    STOPPED = "stopped"


class Plan(models.Model):
    """Some edits of one broker's access, and what they mean. Times are Unix milliseconds by our clock."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="access_plans")
    # JSON of brokers.access.plans.edits.Edit and brokers.access.plans.drafts.Preview.
    edits = models.JSONField()
    preview = models.JSONField()
    # Of what the plan was made from: another one on the broker means that it is stale.
    fingerprint = models.CharField(max_length=64)
    state = models.CharField(max_length=10, choices=PlanState.choices, default=PlanState.PLANNED)
    undo_of = models.ForeignKey("self", on_delete=models.SET_NULL, null=True, related_name="undos")
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="+")
    # People as they were called then.
    made_by = models.CharField(max_length=150, blank=True, default="")
    applied_by = models.CharField(max_length=150, blank=True, default="")
    made_ms = models.BigIntegerField()
    applied_ms = models.BigIntegerField(null=True)
    ended_ms = models.BigIntegerField(null=True)
    sentence = models.TextField(blank=True, default="")
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)


class StepOutcome(models.TextChoices):
    """What became of a step. One that has none was not tried, or was cut off."""

    NONE = ""
    DONE = "done"
    FAILED = "failed"


class RecordChange(models.Model):
    """Which record a row is about, before and after; null: there is none."""

    kind = models.CharField(max_length=20, choices=[(str(kind), str(kind)) for kind in RecordKind])
    user = models.TextField(blank=True, default="")
    vhost = models.TextField(blank=True, default="")
    exchange = models.TextField(blank=True, default="")
    before = models.JSONField(null=True)
    after = models.JSONField(null=True)
    # The user gets, or got, a new password.
    password = models.BooleanField(default=False)

    class Meta:
        abstract = True


class PlanStep(RecordChange):
    """One change of a plan, and what became of it."""

    plan = models.ForeignKey(Plan, on_delete=models.CASCADE, related_name="steps")
    number = models.PositiveIntegerField()
    # The broker does it by itself with another step.
    follows = models.BooleanField(default=False)
    outcome = models.CharField(max_length=6, choices=StepOutcome.choices, blank=True, default=StepOutcome.NONE)
    sentence = models.TextField(blank=True, default="")
    # When it ended. Without an outcome: when a call with a new password was sent whose answer never came.
    at_ms = models.BigIntegerField(null=True)
    # Who applied the plan then: somebody else may go on with one that stopped.
    by_whom = models.CharField(max_length=150, blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["plan", "number"], name="access_step"),
        ]


class AccessChange(RecordChange):
    """A record that changed on a broker, as Warren saw it: after `since_ms`, and by `at_ms`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="access_changes")
    since_ms = models.BigIntegerField()
    at_ms = models.BigIntegerField()
    # Who applied the plan that did it; both are empty where it did not go through Warren.
    by_whom = models.CharField(max_length=150, blank=True, default="")
    plan = models.ForeignKey(Plan, on_delete=models.SET_NULL, null=True, related_name="+")

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "-at_ms"], name="access_change_at")]


class AccessSeen(models.Model):
    """The records of a broker as they were read last. One row a broker."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="access_seen")
    # The first reading: of before, nothing is known.
    first_ms = models.BigIntegerField(null=True)
    at_ms = models.BigIntegerField(null=True)
    # brokers.access.history packs them.
    records = models.BinaryField(default=b"")
    due_ms = models.BigIntegerField(default=0)
    # Why the last reading brought nothing.
    problem = models.TextField(blank=True, default="")
