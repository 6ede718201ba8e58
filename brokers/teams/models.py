"""Models for teams, their members and per-queue profiles. Times are Unix milliseconds."""

import secrets
from typing import Any, ClassVar

from django.conf import settings
from django.db import models

from brokers.alerts.models import DEFAULT_ESCALATE_AFTER_MS
from brokers.core import clock
from brokers.registry.models import Broker
from brokers.registry.selection import NAME_LENGTH

URL_LENGTH = 2000


class Versioned(models.Model):
    """A model whose `version` changes on every save, so that other processes detect changes with a single query."""

    version = models.PositiveIntegerField(default=0)
    changed_ms = models.BigIntegerField(default=0)
    changed_by = models.CharField(max_length=150, blank=True, default="")

    class Meta:
        abstract = True

    def save(self, *args: Any, **kwargs: Any) -> None:
        self.version, self.changed_ms = secrets.randbits(31), clock.now_ms()
        if kwargs.get("update_fields"):
            kwargs["update_fields"] = {*kwargs["update_fields"], "version", "changed_ms"}
        super().save(*args, **kwargs)


class Team(Versioned):
    """A group of members that owns queues."""

    name = models.CharField(max_length=100, unique=True)
    runbook = models.CharField(max_length=URL_LENGTH, blank=True, default="")
    # `PatternDocument` objects, without their defaults.
    queues = models.JSONField(default=list, blank=True)
    # The faults that the team expects, as `ExpectedDocument` objects.
    expected = models.JSONField(default=list, blank=True, db_default=models.Value([], models.JSONField()))
    # Channel names, as in alert rules.
    notify = models.JSONField(default=list, blank=True)
    escalate_to = models.JSONField(default=list, blank=True)
    escalate_after_ms = models.BigIntegerField(default=DEFAULT_ESCALATE_AFTER_MS)
    members = models.ManyToManyField(settings.AUTH_USER_MODEL, through="Membership", related_name="teams")

    def __str__(self) -> str:
        return self.name


class Membership(models.Model):
    team = models.ForeignKey(Team, on_delete=models.CASCADE, related_name="memberships")
    user = models.ForeignKey(settings.AUTH_USER_MODEL, on_delete=models.CASCADE, related_name="team_memberships")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["team", "user"], name="one_team_membership"),
        ]


class QueueProfile(Versioned):
    """A queue's team, description, runbook and work pattern. Stored by name, so a recreated queue keeps them."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="queue_profiles")
    vhost = models.CharField(max_length=NAME_LENGTH)
    name = models.CharField(max_length=NAME_LENGTH)
    # Overrides the teams' patterns.
    team = models.ForeignKey(Team, on_delete=models.SET_NULL, null=True, blank=True, related_name="assigned_queues")
    description = models.CharField(max_length=500, blank=True, default="")
    runbook = models.CharField(max_length=URL_LENGTH, blank=True, default="")
    # A WorkPattern and its interval, such as "1h". Each is learned if empty.
    work_pattern = models.CharField(max_length=20, blank=True, default="", db_default="")
    work_interval = models.CharField(max_length=30, blank=True, default="", db_default="")
    work_reason = models.TextField(blank=True, default="", db_default="")

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "name"], name="one_queue_profile"),
        ]
