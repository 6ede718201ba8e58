"""The tables of alerting: rules, the alerts that they raised, each change of those, silences, channels, notifications.

All times are Unix milliseconds.
"""

from __future__ import annotations

from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.registry.models import Broker

# A name of RabbitMQ's has up to 255 bytes; a vhost made over HTTP may be longer (brokers.registry.slots).
NAME_LENGTH = 1020


class AlertSeverity(models.TextChoices):
    """An alert's severity."""

    NOTICE = "notice", "Notice"
    WARNING = "warning", "Warning"
    CRITICAL = "critical", "Critical"


class Rule(models.Model):
    """One condition on one measure of many objects. `brokers.alerts.condition.Condition` is its typed form."""

    name = models.CharField(max_length=200, unique=True)
    measure = models.CharField(max_length=60)
    kind = models.CharField(max_length=10)
    # Patterns, as in grants; empty: all.
    broker = models.CharField(max_length=200, blank=True, default="")
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    object = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    # Of queues: dead-letter queues alone.
    dead_letters = models.BooleanField(default=False)
    # One of these three is set; `states` are names of brokers.lag.state.ConsumerState.
    above = models.FloatField(null=True, blank=True)
    below = models.FloatField(null=True, blank=True)
    states = models.JSONField(default=list, blank=True)
    # How far ahead the threshold may lie on the line through the last hour; 0: it is compared with the value itself.
    predict_ms = models.BigIntegerField(default=0)
    for_ms = models.BigIntegerField(default=0)
    # The level at which it counts as over; empty: where the condition no longer holds.
    clear = models.FloatField(null=True, blank=True)
    severity = models.CharField(max_length=10, choices=AlertSeverity.choices, default=AlertSeverity.WARNING)
    note = models.TextField(blank=True, default="")
    # Names of channels.
    notify = models.JSONField(default=list, blank=True)
    enabled = models.BooleanField(default=True)
    # Grows with each change of what the rule watches or when it fires: alerts of before are ended then.
    revision = models.PositiveIntegerField(default=1)
    # Why it could not be evaluated the last time; empty: it could.
    error = models.TextField(blank=True, default="")
    changed_ms = models.BigIntegerField()
    changed_by = models.CharField(max_length=150, blank=True, default="")

    def __str__(self) -> str:
        return self.name


class AlertPhase(models.TextChoices):
    """Where an alert stands."""

    PENDING = "pending", "Pending"  # the condition holds, and not long enough yet
    FIRING = "firing", "Firing"
    RECOVERING = "recovering", "Recovering"  # the condition no longer holds, and not long enough yet
    ENDED = "ended", "Ended"


OPEN = (AlertPhase.PENDING, AlertPhase.FIRING, AlertPhase.RECOVERING)


class Alert(models.Model):
    """One object that met a rule's condition, from the first moment to the end. It may never have fired."""

    rule = models.ForeignKey(Rule, on_delete=models.CASCADE, related_name="alerts")
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="alerts")
    kind = models.CharField(max_length=10)
    slot = models.PositiveIntegerField()
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    object = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    severity = models.CharField(max_length=10, choices=AlertSeverity.choices)
    state = models.CharField(max_length=10, choices=AlertPhase.choices)
    began_ms = models.BigIntegerField()
    fired_ms = models.BigIntegerField(null=True)
    # When the condition was over for good, which is known a while later.
    ended_ms = models.BigIntegerField(null=True)
    # The value at the last change, and the one furthest beyond the threshold so far.
    value = models.FloatField(null=True)
    peak = models.FloatField(null=True)
    # Why it ended, where that is not because the value went back: `gone`, `rule`, `changed`, `broker`.
    ended_by = models.CharField(max_length=10, blank=True, default="")
    # When a notification of its firing was written, and one of its end; empty: nobody was told.
    told_ms = models.BigIntegerField(null=True)
    end_told_ms = models.BigIntegerField(null=True)
    # A silence is over that covered it, and who was told before is told again.
    tell_again = models.BooleanField(default=False, db_default=False)
    acknowledged_ms = models.BigIntegerField(null=True)
    acknowledged_by = models.CharField(max_length=150, blank=True, default="")
    comment = models.TextField(blank=True, default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            # Two workers can't open the same alert.
            models.UniqueConstraint(
                fields=["rule", "broker", "slot"],
                condition=Q(state__in=["pending", "firing", "recovering"]),
                name="one_open_alert",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "state"], name="alert_by_broker"),
            models.Index(fields=["fired_ms"], name="alert_by_time"),
            models.Index(fields=["broker", "object"], name="alert_by_object"),
            # What dashboard.notifying has yet to tell, and the end of what it told.
            models.Index(fields=["rule", "broker"], name="alert_untold", condition=Q(state="firing", told_ms=None)),
            models.Index(fields=["rule", "broker"], name="alert_again", condition=Q(tell_again=True)),
            models.Index(
                fields=["rule", "broker"],
                name="alert_end_untold",
                condition=Q(told_ms__isnull=False, end_told_ms=None),
            ),
        ]


class Change(models.Model):
    """An alert went from one state to another at a poll."""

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
    """How far the rules have been evaluated on one broker, and what they remember: `brokers.alerts.memory`."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="watch")
    # Grows in the transaction that writes what an evaluation found, on the condition that it is what was read before:
    # of two workers one wins, and nothing is written twice.
    version = models.PositiveBigIntegerField(default=0)
    # The last poll that was evaluated.
    at_ms = models.BigIntegerField(default=0)
    memory = models.BinaryField(default=bytes)
    # How long the last evaluation took, and of how many objects, for the page.
    took_ms = models.FloatField(default=0)
    objects_seen = models.PositiveIntegerField(default=0)
    # When each rule last had a value to look at on this broker (Unix ms), by its id.
    known_ms = models.JSONField(default=dict)


class Silence(models.Model):
    """Who wants to hear nothing of which alerts, until when and why. Patterns as in grants; empty: all."""

    reason = models.TextField()
    created_by = models.CharField(max_length=150, blank=True, default="")
    created_ms = models.BigIntegerField()
    starts_ms = models.BigIntegerField()
    ends_ms = models.BigIntegerField(db_index=True)
    rule = models.ForeignKey(Rule, on_delete=models.CASCADE, null=True, blank=True, related_name="silences")
    broker = models.CharField(max_length=200, blank=True, default="")
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    object = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    # It is over, and what still fired then was told again.
    done = models.BooleanField(default=False, db_default=False)


class Channel(models.Model):
    """Where notifications go: the settings of its kind, sealed since they hold addresses with secrets in them."""

    name = models.CharField(max_length=200, unique=True)
    kind = models.CharField(max_length=20)
    sealed = models.BinaryField(default=bytes)
    enabled = models.BooleanField(default=True)
    # Where something is told that another channel could not deliver, and rules that name no channel.
    fallback = models.BooleanField(default=False)
    # The least severity that it is told of.
    least = models.CharField(max_length=10, choices=AlertSeverity.choices, default=AlertSeverity.NOTICE)
    changed_ms = models.BigIntegerField()
    changed_by = models.CharField(max_length=150, blank=True, default="")
    # How the last delivery went; `failing_since_ms` is set from the first failure to the next success.
    last_ms = models.BigIntegerField(null=True)
    last_error = models.TextField(blank=True, default="")
    failing_since_ms = models.BigIntegerField(null=True)
    # When another channel was told that this one fails; empty: not since it last worked.
    failure_told_ms = models.BigIntegerField(null=True)

    def __str__(self) -> str:
        return self.name


class Notification(models.Model):
    """One message to one channel about what one rule found on one broker. Written with the changes it tells of.

    `key` is the same at each try, so that a receiver can tell a repetition. Who sends it holds its lease
    (`brokers.leases`).
    """

    class Kind(models.TextChoices):
        """What it says."""

        FIRING = "firing"
        RESOLVED = "resolved"
        TEST = "test"
        CHANNEL = "channel"  # another channel keeps failing

    class Outcome(models.TextChoices):
        """What became of it."""

        DUE = "due"
        SENT = "sent"
        GIVEN_UP = "given_up"

    key = models.CharField(max_length=40, unique=True)
    channel = models.ForeignKey(Channel, on_delete=models.CASCADE, related_name="notifications")
    rule = models.ForeignKey(Rule, on_delete=models.SET_NULL, null=True, related_name="notifications")
    broker = models.ForeignKey(Broker, on_delete=models.SET_NULL, null=True, related_name="notifications")
    kind = models.CharField(max_length=10, choices=Kind.choices)
    # What is said, as `brokers.alerts.message.Message`.
    message = models.JSONField()
    created_ms = models.BigIntegerField(db_index=True)
    outcome = models.CharField(max_length=10, choices=Outcome.choices, default=Outcome.DUE)
    # When it is sent next; empty: never again. Some kinds of channel are told of a firing alert again and again.
    next_try_ms = models.BigIntegerField(null=True)
    tries = models.PositiveIntegerField(default=0)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["next_try_ms"], name="notification_due", condition=Q(next_try_ms__isnull=False)),
        ]


class Attempt(models.Model):
    """One try to deliver a notification."""

    notification = models.ForeignKey(Notification, on_delete=models.CASCADE, related_name="attempts")
    at_ms = models.BigIntegerField()
    took_ms = models.PositiveIntegerField()
    # Empty: it was delivered.
    error = models.TextField(blank=True, default="")
