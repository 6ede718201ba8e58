"""The timeline's tables. Times are Unix milliseconds."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker

# The registry's limit. RabbitMQ accepts vhost names of any length over HTTP.
NAME_LENGTH = 1020


class ObservedChange(models.Model):
    """A change that Warren found by polling. It happened after `since_ms`, and no later than `at_ms`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="observed_changes")
    vhost = models.CharField(max_length=NAME_LENGTH)
    since_ms = models.BigIntegerField()
    at_ms = models.BigIntegerField()
    # The name of the equivalent operation, such as `policy.set`, or a `consumers.*` action.
    action = models.CharField(max_length=60)
    title = models.TextField()
    detail = models.TextField(blank=True, default="")
    # The broker users who made the change, if the event listener saw it.
    author = models.TextField(blank=True, default="", db_default="")

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "-at_ms"], name="observed_change_at"),
            models.Index(fields=["at_ms"], name="observed_change_time"),
        ]


class AffectedObject(models.Model):
    """An object affected by a change, whether Warren made the change or detected it by polling."""

    change = models.ForeignKey(ObservedChange, on_delete=models.CASCADE, null=True, related_name="affected")
    entry = models.ForeignKey("accounts.AuditEntry", on_delete=models.CASCADE, null=True, related_name="affected")
    position = models.PositiveIntegerField(default=0)
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=NAME_LENGTH)
    kind = models.CharField(max_length=20)
    name = models.CharField(max_length=NAME_LENGTH)
    action = models.CharField(max_length=60)
    at_ms = models.BigIntegerField()
    # A policy before and after the change. Other settings aren't stored, because they can contain passwords.
    before = models.JSONField(null=True)
    after = models.JSONField(null=True)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "kind", "name", "at_ms"], name="affected_object_name_time"),
            models.Index(fields=["broker", "at_ms"], name="affected_object_at"),
        ]


class TemporaryQueueSummary(models.Model):
    """How many temporary queues of one family were declared and deleted from `at_ms` to `end_ms`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+", db_index=False)
    vhost = models.CharField(max_length=NAME_LENGTH)
    # Such as `celeryev.*`. Empty for the families that exceed the vhost's limit.
    family = models.TextField(blank=True)
    at_ms = models.BigIntegerField()
    end_ms = models.BigIntegerField()
    declared = models.BigIntegerField(default=0)
    deleted = models.BigIntegerField(default=0)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "-at_ms", "-id"], name="temporary_summary_at"),
            models.Index(fields=["end_ms"], name="temporary_summary_end"),
            models.Index(fields=["at_ms"], name="temporary_summary_time"),
        ]


class Baseline(models.Model):
    """A broker's last known configuration and consumers, stored so that the next poll can detect changes."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="+")
    # A reading from another URL may be of another cluster, and starts a new baseline.
    management_url = models.CharField(max_length=500)
    at_ms = models.BigIntegerField()
    state = models.BinaryField()
