"""The alert rule. Times are in milliseconds."""

from django.db import models

from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.registry.selection import NAME_LENGTH
from brokers.registry.selection_model import SelectsNames

DEFAULT_ESCALATE_AFTER_MS = 900_000
# A rule can't set these, even on an alert that lacks them, because routes rely on what they mean.
RESERVED_LABELS = frozenset({"alertname", "severity", "broker", "kind", "vhost", "object", "failure_group"})


class OnMissing(models.TextChoices):
    """What a rule does if an object is gone, or exists but has no value."""

    KEEP = "keep", "Keep the alert’s state"  # a deletion resolves the alert
    RESOLVE = "resolve", "Resolve the alert"
    FIRE_IF_GONE = "fire_if_gone", "Fire if it is gone"
    FIRE = "fire", "Fire if it is gone or has no data"


class Rule(SelectsNames):
    """An alert rule, which applies a condition on one metric to all matching objects."""

    name = models.CharField(max_length=200, unique=True)
    measure = models.CharField(max_length=60)
    kind = models.CharField(max_length=10)
    # Glob patterns, as in grants. Empty matches everything.
    broker = models.CharField(max_length=200, blank=True, default="")
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    # Limits a queue rule to dead-letter queues.
    dead_letters = models.BooleanField(default=False)
    # One of these three is set; `states` are names of brokers.metrics.consumer_states.state.ConsumerState.
    above = models.FloatField(null=True, blank=True)
    below = models.FloatField(null=True, blank=True)
    states = models.JSONField(default=list, blank=True)
    # How far ahead to extrapolate the last hour's trend, or 0 to compare the current value.
    predict_ms = models.BigIntegerField(default=0)
    # Whether the thresholds are multiples of the usual range (brokers.metrics.usual_range).
    usual = models.BooleanField(default=False, db_default=False)
    # Compare the average over this time, or the current value if it is 0.
    window_ms = models.BigIntegerField(default=0, db_default=0)
    # Compare the sum of the selected objects on each broker, which then has one alert.
    sum = models.BooleanField(default=False, db_default=False)
    on_missing = models.CharField(max_length=20, choices=OnMissing.choices, default="keep", db_default="keep")
    for_ms = models.BigIntegerField(default=0)
    # How long the condition must stay clear. If null, this follows from `for_ms`.
    resolve_after_ms = models.BigIntegerField(null=True, blank=True)
    # The value at which the alert resolves. If null, it resolves once the condition no longer holds.
    clear = models.FloatField(null=True, blank=True)
    severity = models.CharField(max_length=10, choices=ALERT_SEVERITIES, default=Severity.WARNING.value)
    note = models.TextField(blank=True, default="")
    # Sent to Alertmanager and webhooks.
    labels = models.JSONField(default=dict, blank=True, db_default=models.Value({}, models.JSONField()))
    # Channel names.
    notify = models.JSONField(default=list, blank=True)
    # Also notify the channels of the team that owns each object.
    notify_owners = models.BooleanField(default=False, db_default=False)
    # The channels to notify when a critical alert stays unacknowledged.
    escalate_to = models.JSONField(default=list, blank=True, db_default=models.Value([], models.JSONField()))
    escalate_after_ms = models.BigIntegerField(default=DEFAULT_ESCALATE_AFTER_MS, db_default=DEFAULT_ESCALATE_AFTER_MS)
    # See `brokers.notifications.routing.recurring`.
    mute_recurring = models.BooleanField(default=True, db_default=True)
    # Created by an operator. Operators can edit only these rules, and `rules apply --prune` keeps them.
    self_service = models.BooleanField(default=False, db_default=False)
    enabled = models.BooleanField(default=True)
    # Incremented when the scope or condition changes.
    revision = models.PositiveIntegerField(default=1)
    # The error from the last evaluation, if any.
    error = models.TextField(blank=True, default="")
    changed_ms = models.BigIntegerField()
    changed_by = models.CharField(max_length=150, blank=True, default="")

    def __str__(self) -> str:
        return self.name

    @property
    def is_aggregated(self) -> bool:
        """Whether the rule compares a sum or an average, which no snapshot has."""
        return self.sum or self.window_ms > 0

    @property
    def is_only_for_missing(self) -> bool:
        """Whether only a missing object or value can fire the rule, because no count is below 0."""
        fires = self.on_missing in {OnMissing.FIRE_IF_GONE, OnMissing.FIRE}
        return fires and self.below == 0 and not ("growth" in self.measure or self.predict_ms)
