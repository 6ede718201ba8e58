"""Models for alert rules, alerts, silences, channels and notifications.

All times are Unix milliseconds.
"""

from __future__ import annotations

from functools import cached_property
from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.core.severity import ALERT_SEVERITIES, Severity
from brokers.findings.faults import parse_failure_group_id
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection

# AMQP names have at most 255 bytes, but a vhost created over HTTP can be longer (see brokers.registry.slots).
NAME_LENGTH = 1020
DEFAULT_ESCALATE_AFTER_MS = 900_000
# A rule can't set these, even on an alert that lacks them, because routes rely on what they mean.
RESERVED_LABELS = frozenset({"alertname", "severity", "broker", "kind", "vhost", "object", "failure_group"})


class SelectsNames(models.Model):
    """A model that selects objects by name. Read and write `selection`, not the two columns."""

    object = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    stored_selection = models.JSONField(null=True, blank=True)

    class Meta:
        abstract = True

    @property
    def selection(self) -> NameSelection:
        return NameSelection.from_stored(self.object, self.stored_selection)

    @selection.setter
    def selection(self, selection: NameSelection) -> None:
        self.object, self.stored_selection = selection.to_stored(NAME_LENGTH)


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
    # Incremented when the scope or condition changes, which resolves the rule's open alerts.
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


class AlertPhase(models.TextChoices):
    """The state of an alert."""

    PENDING = "pending", "Pending"  # the condition holds, but not yet for long enough
    FIRING = "firing", "Firing"
    RECOVERING = "recovering", "Recovering"  # the condition has cleared, but not yet for long enough
    ENDED = "ended", "Ended"


OPEN = (AlertPhase.PENDING, AlertPhase.FIRING, AlertPhase.RECOVERING)


class Alert(models.Model):
    """A period in which one object, such as a queue, met an alert rule's condition.

    An alert starts as pending, and only fires if the condition lasts long enough.
    """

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
    # Why the alert ended, if not by recovering: `gone`, `no_data`, `rule`, `changed` or `broker`.
    ended_by = models.CharField(max_length=10, blank=True, default="")
    # What happened to the object, if the alert ended because of a deletion or a purge.
    ending = models.TextField(blank=True, default="", db_default="")
    acknowledged_ms = models.BigIntegerField(null=True)
    acknowledged_by = models.CharField(max_length=150, blank=True, default="")
    comment = models.TextField(blank=True, default="")
    # These six are unused, but Warren 1.2 selects them during a rolling upgrade.
    told_ms = models.BigIntegerField(null=True)
    end_told_ms = models.BigIntegerField(null=True)
    escalate_at_ms = models.BigIntegerField(null=True)
    escalated_ms = models.BigIntegerField(null=True)
    tell_again = models.BooleanField(default=False, db_default=False)
    team_id = models.BigIntegerField(default=0, db_default=0)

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


def match_silences_to_renew(now_ms: int) -> Q:
    """Match the weekly silences whose stored period has passed."""
    return Q(renews_ms__range=(0, now_ms), ends_ms=models.F("renews_ms"))


class Silence(SelectsNames):
    """Mutes matching alerts for a period. Patterns are globs, and an empty pattern matches everything."""

    reason = models.TextField()
    created_by = models.CharField(max_length=150, blank=True, default="")
    created_ms = models.BigIntegerField()
    starts_ms = models.BigIntegerField()
    ends_ms = models.BigIntegerField(db_index=True)
    rule = models.ForeignKey(Rule, on_delete=models.CASCADE, null=True, blank=True, related_name="silences")
    broker = models.CharField(max_length=200, blank=True, default="")
    vhost = models.CharField(max_length=NAME_LENGTH, blank=True, default="")
    # Limits the silence to one kind of fault (`brokers.findings.faults`), which `title` describes. Empty for all.
    fault = models.CharField(max_length=100, blank=True, default="", db_default="")
    title = models.TextField(blank=True, default="", db_default="")
    # Limits the silence to this severity and lower ones. Empty for all.
    severity = models.CharField(max_length=10, blank=True, default="", db_default="")
    # Limits the silence to one kind of object, because a queue and an exchange can share a name. Empty for all.
    kind = models.CharField(max_length=10, blank=True, default="", db_default="")
    # Limits the silence to objects with these exact names.
    names = models.JSONField(null=True, blank=True)
    # The silence has expired, and the alerts that were still firing have been notified again.
    done = models.BooleanField(default=False, db_default=False)
    # `WeeklyHours`. `starts_ms` and `ends_ms` then hold one period, which is all that Warren 1.2 sees.
    weekly = models.JSONField(null=True, blank=True)
    # A weekly silence repeats while this equals `ends_ms`, so Warren 1.2 can end one too.
    renews_ms = models.BigIntegerField(null=True, blank=True, db_index=True)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["ends_ms"], name="silence_unprocessed", condition=Q(done=False)),
        ]

    @cached_property
    def name_set(self) -> frozenset[str]:
        """The silenced object names, as a set for fast lookups. A silence can list thousands of queues."""
        return frozenset(self.names or ())


class Channel(models.Model):
    """A destination for notifications. Its settings are encrypted because they contain secrets."""

    name = models.CharField(max_length=200, unique=True)
    kind = models.CharField(max_length=20)
    sealed = models.BinaryField(default=bytes)
    enabled = models.BooleanField(default=True)
    # Receives system problems, and alerts from rules that name no channel.
    fallback = models.BooleanField(default=False)
    # Also receives the problems that Warren detects without a rule.
    problems = models.BooleanField(default=False, db_default=False)
    # Never stands in for a missing fallback channel. Set by the forms; channels from the API and from 1.2 do stand in.
    explicit_routing = models.BooleanField(default=False, db_default=False)
    # Notifications about failure groups include the masked exception.
    message_text = models.BooleanField(default=False, db_default=False)
    # The minimum severity to send.
    least = models.CharField(max_length=10, choices=ALERT_SEVERITIES, default=Severity.NOTICE.value)
    changed_ms = models.BigIntegerField()
    changed_by = models.CharField(max_length=150, blank=True, default="")
    # The result of the last delivery. `failing_since_ms` is set from the first failure until the next success.
    last_ms = models.BigIntegerField(null=True)
    last_error = models.TextField(blank=True, default="")
    failing_since_ms = models.BigIntegerField(null=True)
    # When this channel's failure was reported through another channel. Only Warren 1.1 reads it.
    failure_told_ms = models.BigIntegerField(null=True)

    def __str__(self) -> str:
        return self.name

    @property
    def has_failed_check(self) -> bool:
        """Whether `last_error` comes from the check after saving, and not from a delivery."""
        return bool(self.last_error) and not self.failing_since_ms and (self.last_ms or 0) < self.changed_ms


class Notification(models.Model):
    """A message to be sent through one channel, covering one group of alerts or problems.

    The notification is saved in the same transaction as its `Recipient` rows, so it can't be lost. A
    worker takes a lease on the row before sending it.

    `key` is an idempotency key, which lets receivers detect duplicates after a retry.
    """

    class Kind(models.TextChoices):
        """The type of notification."""

        FIRING = "firing"
        RESOLVED = "resolved"
        TEST = "test"
        CHANNEL = "channel"  # another channel keeps failing

    class Outcome(models.TextChoices):
        """The delivery status."""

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
            # Only Warren 1.2 uses this index, each time it creates notifications.
            models.Index(fields=["created_ms"], name="notification_ungrouped", condition=Q(group="")),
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
    """Records that a channel should know about a problem, and whether it was notified.

    The evidence is `alert`, or, if that is null, what Warren detected without a rule.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="recipients")
    channel = models.ForeignKey(Channel, on_delete=models.CASCADE, related_name="recipients")
    alert = models.ForeignKey(Alert, on_delete=models.CASCADE, null=True, related_name="recipients")
    problem_key = models.CharField(max_length=20, db_index=True)
    kind = models.CharField(max_length=10)
    vhost = models.TextField(blank=True, default="")
    name = models.TextField(blank=True, default="")
    # The channel is notified only if nobody acknowledges the problem.
    escalation = models.BooleanField(default=False)
    # These five don't change once sent, because receivers identify an alert by its title and severity.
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
