"""Models for the field changes of audited actions and for the state of audit log forwarding."""

from __future__ import annotations

from typing import ClassVar

from django.db import models

from dashboard.accounts.models import AuditEntry


class AuditChange(models.Model):
    """The old and new values of the fields that an audited action changed on one object.

    `before` is null if the object was created, and `after` is null if it was deleted.
    """

    entry = models.ForeignKey(AuditEntry, on_delete=models.CASCADE, related_name="changes")
    # Empty if the object is the entry's subject.
    subject = models.CharField(max_length=255, blank=True, default="")
    before = models.JSONField(null=True)
    after = models.JSONField(null=True)

    class Meta:
        ordering: ClassVar[list[str]] = ["id"]


class ForwardingState(models.Model):
    """A single row that holds the lock for audit log forwarding and the result of the last attempt."""

    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    delivered_at = models.DateTimeField(null=True)
    error = models.TextField(blank=True, default="")
    failures = models.PositiveIntegerField(default=0)
    retry_at_ms = models.BigIntegerField(default=0)
