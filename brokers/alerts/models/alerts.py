"""Alerts, their state changes, and the evaluation state of each broker. Times are Unix milliseconds."""

import math
from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.alerts.models.rules import (
    Rule,
)
from brokers.core.severity import ALERT_SEVERITIES, is_as_severe
from brokers.findings.models import Occurrence
from brokers.registry.models import Broker
from brokers.registry.selection import NAME_LENGTH


class AlertPhase(models.TextChoices):
    PENDING = "pending", "Pending"  # the condition holds, but not yet for long enough
    FIRING = "firing", "Firing"
    RECOVERING = "recovering", "Recovering"  # the condition has cleared, but not yet for long enough
    ENDED = "ended", "Ended"


OPEN = (AlertPhase.PENDING, AlertPhase.FIRING, AlertPhase.RECOVERING)


class Alert(models.Model):
    """A period in which one object met a rule's condition. It is pending until that has lasted long enough to fire."""

    rule = models.ForeignKey(Rule, on_delete=models.CASCADE, related_name="alerts")
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="alerts")
    kind = models.CharField(max_length=10)
    slot = models.PositiveIntegerField()
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    object = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    severity = models.CharField(max_length=10, choices=ALERT_SEVERITIES)
    state = models.CharField(max_length=10, choices=AlertPhase.choices)
    began_ms = models.BigIntegerField()
    fired_ms = models.BigIntegerField(null=True)
    # When the condition cleared for good. This is set after the recovery period.
    ended_ms = models.BigIntegerField(null=True)
    # The value at the last state change, and the worst value so far.
    value = models.FloatField(null=True)
    peak = models.FloatField(null=True)
    # `gone` or `no_data` if that is why the condition last held, instead of a value. See `OnMissing`.
    missing = models.CharField(max_length=10, blank=True, default="", db_default="")
    # Why the alert ended, if not by recovering: `gone`, `no_data`, `rule`, `changed`, `deleted` or `broker`.
    # While it is recovering, this is the reason that it will have.
    ended_by = models.CharField(max_length=10, blank=True, default="")
    # What happened to the object, if the alert ended because of a deletion or a purge.
    ending = models.TextField(blank=True, default="", db_default="")
    # Set by the tracker once the alert fires. The problem has the acknowledgment.
    occurrence = models.ForeignKey(Occurrence, on_delete=models.SET_NULL, null=True, related_name="alerts")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            # Prevents two workers from opening the same alert.
            models.UniqueConstraint(
                fields=["rule", "broker", "slot"],
                condition=Q(state__in=["pending", "firing", "recovering"]),
                name="one_open_alert",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "state"], name="alert_by_broker"),
            models.Index(fields=["fired_ms"], name="alert_by_time"),
            models.Index(fields=["broker", "object", "fired_ms"], name="alert_by_object_time"),
            models.Index(fields=["broker", "fired_ms"], name="alert_by_broker_time"),
            models.Index(fields=["state", "ended_ms"], name="alert_by_state"),
        ]

    @property
    def acknowledged_problem(self) -> Occurrence | None:
        """The record of the alert's problem, if its acknowledgment covers the alert."""
        problem = self.occurrence
        if problem is None or problem.acknowledged_ms is None or problem.acknowledged_ms > (self.ended_ms or math.inf):
            return None
        return problem if is_as_severe(problem.acknowledged_severity, self.severity) else None


class Change(models.Model):
    """A state transition of an alert."""

    alert = models.ForeignKey(Alert, on_delete=models.CASCADE, related_name="changes")
    at_ms = models.BigIntegerField(db_index=True)
    before = models.CharField(max_length=10, blank=True, default="")
    after = models.CharField(max_length=10)
    value = models.FloatField(null=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["alert", "at_ms", "after"], name="each_change_once"),
        ]


class Watch(models.Model):
    """The progress and state of rule evaluation for one broker."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="watch")
    # For optimistic locking. An evaluation saves its results only if the version is unchanged, so nothing is saved
    # twice.
    version = models.PositiveBigIntegerField(default=0)
    # The last poll that was evaluated.
    at_ms = models.BigIntegerField(default=0)
    memory = models.BinaryField(default=bytes)
    # The duration and object count of the last evaluation, for display.
    took_ms = models.FloatField(default=0)
    objects_seen = models.PositiveIntegerField(default=0)
    # Maps each rule ID to the last time the rule had data on this broker.
    known_ms = models.JSONField(default=dict)
