"""Models for the recorded activity of RabbitMQ users.

Times are Unix milliseconds. Message bodies and routing keys are never stored.
"""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class UsageState(models.Model):
    """A broker's event listener settings and status. Lock this row before writing usage data."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="usage_state")
    listening = models.BooleanField(default=False)
    # The vhost of amq.rabbitmq.event.
    vhost = models.CharField(max_length=255, default="/")
    # Random, so that two installations that monitor one broker don't consume each other's events.
    queue = models.CharField(max_length=64, blank=True, default="")
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    retry_ms = models.BigIntegerField(default=0)
    # Why a source of the listener isn't working, by UsageSource.
    errors = models.JSONField(default=dict)
    polling_error = models.TextField(blank=True, default="")
    # The open connections and channels and their users, so that a restart of Warren doesn't lose them.
    channels = models.BinaryField(default=b"")


class Observation(models.Model):
    """Aggregated activity for one combination of RabbitMQ user, client, operation and object."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    # A hash of the identifying fields, which are too long for one index.
    digest = models.CharField(max_length=32)
    user = models.CharField(max_length=255)
    vhost = models.CharField(max_length=255, blank=True)
    operation = models.CharField(max_length=20)
    kind = models.CharField(max_length=10, blank=True)
    # If `pattern` is set, this is the latest of the generated names that it matches.
    name = models.TextField(blank=True)
    pattern = models.TextField(blank=True)
    # The connection name without its generated parts.
    client = models.TextField(blank=True)
    # The client library of a connection, or the refused operation.
    detail = models.TextField(blank=True)
    # The latest client address.
    host = models.TextField(blank=True)
    first_ms = models.BigIntegerField()
    last_ms = models.BigIntegerField()
    # Counted from events and the log. Polling adds nothing.
    count = models.BigIntegerField(default=0)
    # Messages published per second at `last_ms`.
    rate = models.FloatField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "digest"], name="usage_observation_digest"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "user", "vhost"], name="usage_user"),
            models.Index(fields=["broker", "operation", "last_ms"], name="usage_operation"),
        ]


class CoveredPeriod(models.Model):
    """A period in which usage data from one source, such as polling, was recorded without interruption."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    source = models.CharField(max_length=10)
    from_ms = models.BigIntegerField()
    to_ms = models.BigIntegerField()
    # Why the period ended, if that is known.
    end_reason = models.TextField(blank=True, default="")

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "source", "to_ms"], name="usage_period"),
            models.Index(fields=["broker", "to_ms"], name="usage_period_end"),
        ]


class ChangeEvent(models.Model):
    """A short-lived record of who made a change on a broker.

    The timeline and the permission history copy the author's name into their own tables, so the name outlives this row.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    # A hash of the object: see brokers.access.usage.authors.
    subject = models.CharField(max_length=32)
    deleted = models.BooleanField()
    author = models.CharField(max_length=255)
    at_ms = models.BigIntegerField()

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "subject"], name="usage_subject")]
