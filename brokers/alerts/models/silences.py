"""The silence. Times are Unix milliseconds."""

from functools import cached_property
from typing import ClassVar

from django.db import models
from django.db.models import Q

from brokers.alerts.models.rules import (
    NAME_LENGTH,
    Rule,
    SelectsNames,
)


def match_silences_to_renew(now_ms: int) -> Q:
    """Match the weekly silences whose stored period has passed."""
    return Q(renews_ms__range=(0, now_ms))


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
    # `WeeklyHours`. `starts_ms` and `ends_ms` then hold the current or next period.
    weekly = models.JSONField(null=True, blank=True)
    # When a weekly silence moves on to its next period. Null once a user has ended it.
    renews_ms = models.BigIntegerField(null=True, blank=True, db_index=True)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["ends_ms"], name="silence_unprocessed", condition=Q(done=False)),
        ]

    @cached_property
    def name_set(self) -> frozenset[str]:
        """The silenced object names, as a set for fast lookups. A silence can list thousands of queues."""
        return frozenset(self.names or ())
