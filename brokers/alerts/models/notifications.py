"""The tables of `brokers.notifications`, which belong to this app. Times are Unix milliseconds."""

from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.alerts.models.alerts import Alert
from brokers.alerts.models.rules import (
    Rule,
)
from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.findings.faults import parse_failure_group_id
from brokers.registry.models import Broker


class WeeklyReport(models.TextChoices):
    """Which report's summary a channel gets every week."""

    OFF = "off", "Off"
    TEAMS = "teams", "For each team that notifies this channel"
    ALL = "all", "For all brokers and teams"


class Channel(models.Model):
    """A destination for notifications. Its settings are encrypted because they contain secrets."""

    name = models.CharField(max_length=200, unique=True)
    kind = models.CharField(max_length=20)
    sealed = models.BinaryField(default=bytes)
    enabled = models.BooleanField(default=True)
    # Receives system problems, and the alerts and problems that have no other channel.
    fallback = models.BooleanField(default=False)
    # Also receives the problems that Warren detects without a rule.
    problems = models.BooleanField(default=False, db_default=False)
    # Notifications about failure groups include the masked exception.
    message_text = models.BooleanField(default=False, db_default=False)
    weekly_report = models.CharField(
        max_length=10, choices=WeeklyReport.choices, default=WeeklyReport.OFF.value, db_default=WeeklyReport.OFF.value
    )
    # The minimum severity to send.
    least = models.CharField(max_length=10, choices=ALERT_SEVERITIES, default=Severity.NOTICE.value)
    changed_ms = models.BigIntegerField()
    changed_by = models.CharField(max_length=150, blank=True, default="")
    # The result of the last delivery. `failing_since_ms` is set from the first failure until the next success.
    last_ms = models.BigIntegerField(null=True)
    last_error = models.TextField(blank=True, default="")
    failing_since_ms = models.BigIntegerField(null=True)

    def __str__(self) -> str:
        return self.name

    @property
    def has_failed_check(self) -> bool:
        """Whether `last_error` comes from the check after saving, and not from a delivery."""
        return bool(self.last_error) and not self.failing_since_ms and (self.last_ms or 0) < self.changed_ms


class Notification(models.Model):
    """A message for one channel, about one group of alerts or problems. A worker leases the row before sending it.

    It is saved in the same transaction as its `Recipient` rows, so it can't be lost. `key` is an idempotency key, which
    lets receivers detect duplicates after a retry.
    """

    class Kind(models.TextChoices):
        FIRING = "firing"
        RESOLVED = "resolved"
        TEST = "test"
        CHANNEL = "channel"  # another channel keeps failing
        REPORT = "report"

    class Outcome(models.TextChoices):
        DUE = "due"
        SENT = "sent"
        GIVEN_UP = "given_up"

    key = models.CharField(max_length=40, unique=True)
    channel = models.ForeignKey(Channel, on_delete=models.CASCADE, related_name="notifications")
    rule = models.ForeignKey(Rule, on_delete=models.SET_NULL, null=True, related_name="notifications")
    broker = models.ForeignKey(Broker, on_delete=models.SET_NULL, null=True, related_name="notifications")
    # As in `Recipient`. A channel gets the notifications of a group in order.
    group = models.TextField(blank=True, default="", db_default="")
    team_id = models.BigIntegerField(default=0, db_default=0)
    kind = models.CharField(max_length=10, choices=Kind.choices)
    # A serialized `brokers.notifications.message.Message`.
    message = models.JSONField()
    created_ms = models.BigIntegerField(db_index=True)
    outcome = models.CharField(max_length=10, choices=Outcome.choices, default=Outcome.DUE)
    # When to send it next, or null for never. Some channel types repeat firing notifications.
    next_try_ms = models.BigIntegerField(null=True)
    tries = models.PositiveIntegerField(default=0)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["next_try_ms"], name="notification_due", condition=Q(next_try_ms__isnull=False)),
            models.Index(fields=["outcome", "channel"], name="notification_outcome"),
            models.Index(
                fields=["channel", "next_try_ms"],
                name="notification_channel_due",
                condition=Q(next_try_ms__isnull=False),
            ),
        ]


class Hold(models.TextChoices):
    """Why a recipient isn't being notified."""

    SILENCED = "silenced"
    ACKNOWLEDGED = "acknowledged"
    NO_DATA = "no_data"  # the broker is paused or has no current data
    PENDING = "pending"
    RECOVERING = "recovering"
    RECURRING = "recurring"
    BATCHED = "batched"  # waiting for the group's next notification, or for that of a cause
    SUPPRESSED = "suppressed"  # the channel got the cause
    DUPLICATE = "duplicate"  # the channel got the same problem from another source
    SUPERSEDED = "superseded"  # ended, but its resolution waits for an equal or worse problem of the object
    RETIRED = "retired"  # no longer routed to the channel, which still gets the resolution


class Recipient(models.Model):
    """Records that a channel should know about an `alert` or a detected problem, and whether it was notified."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="recipients")
    channel = models.ForeignKey(Channel, on_delete=models.CASCADE, related_name="recipients")
    # Null if Warren detected the problem without a rule.
    alert = models.ForeignKey(Alert, on_delete=models.CASCADE, null=True, related_name="recipients")
    problem_key = models.CharField(max_length=20, db_index=True)
    kind = models.CharField(max_length=10)
    vhost = models.TextField(blank=True, default="")
    name = models.TextField(blank=True, default="")
    # The channel is notified only if nobody acknowledges the problem.
    escalation = models.BooleanField(default=False)
    # Receivers identify an alert by its title and severity, so these five change only with a new notification.
    title = models.TextField()
    severity = models.CharField(max_length=10, choices=ALERT_SEVERITIES)
    level = models.PositiveSmallIntegerField(default=0)
    # The team that the channel belongs to, or 0. Not a foreign key: a deleted team still gets the resolution.
    team_id = models.BigIntegerField(default=0)
    # Rows with the same group and channel share their notifications.
    group = models.TextField(blank=True, default="")
    # Set if this problem can explain others, or is a failure group. See `brokers.alerts.causes`.
    topic = models.TextField(blank=True, default="")
    # The queue in `vhost` whose symptoms this channel gets as one incident. Empty if the row stands alone.
    source_queue = models.TextField(blank=True, default="", db_default="")
    # These two are as in `Finding`.
    is_loss = models.BooleanField(default=False, db_default=False)
    is_event = models.BooleanField(default=False, db_default=False)
    began_ms = models.BigIntegerField()
    # When the symptom began, if that is known to be before Warren detected it.
    onset_ms = models.BigIntegerField(null=True)
    created_ms = models.BigIntegerField(default=0, db_default=0)
    # When the next notification is due, not counting reminders.
    due_ms = models.BigIntegerField(null=True)
    hold = models.CharField(max_length=12, choices=Hold.choices, blank=True, default="")
    # The title of what the channel got instead.
    cause = models.TextField(blank=True, default="")
    # The latest notification, and when the first and the latest were queued.
    notification = models.ForeignKey(Notification, on_delete=models.SET_NULL, null=True, related_name="recipients")
    first_sent_ms = models.BigIntegerField(null=True)
    sent_ms = models.BigIntegerField(null=True)
    # The incidents that the notifications opened in a service such as PagerDuty.
    incidents = models.JSONField(default=list, blank=True)
    # The labels of the first notification. See `brokers.notifications.routing.labels`.
    labels = models.JSONField(default=dict, blank=True, db_default=models.Value({}, models.JSONField()))
    # When the problem ended, and when the resolution was queued.
    ended_ms = models.BigIntegerField(null=True)
    closed_ms = models.BigIntegerField(null=True, db_index=True)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["alert", "channel", "escalation"], name="one_alert_recipient"),
            models.UniqueConstraint(
                fields=["problem_key", "channel", "escalation", "level"],
                condition=Q(alert=None, closed_ms=None),
                name="one_problem_recipient",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "closed_ms"], name="recipient_by_broker"),
            models.Index(fields=["channel", "closed_ms"], name="recipient_open", condition=Q(closed_ms=None)),
        ]

    @property
    def evidence_id(self) -> int | str:
        return self.alert_id or self.problem_key

    @property
    def has_worsened(self) -> bool:
        """Whether the problem has become more severe, or has happened again, since the last notification."""
        return self.sent_ms is not None and self.due_ms is not None and self.began_ms > self.sent_ms

    @property
    def failure_group_id(self) -> int:
        """The ID of the failure group that the problem is about, or 0."""
        return parse_failure_group_id(self.topic)


class Attempt(models.Model):
    """One attempt to deliver a notification."""

    notification = models.ForeignKey(Notification, on_delete=models.CASCADE, related_name="attempts")
    at_ms = models.BigIntegerField()
    took_ms = models.PositiveIntegerField()
    # Empty if the delivery succeeded.
    error = models.TextField(blank=True, default="")


class PublicUrl(models.Model):
    """The origin that an administrator confirmed for links in notifications. There is at most one row."""

    origin = models.CharField(max_length=300, blank=True)
