"""The state of audit log forwarding."""

from django.db import models


class ForwardingState(models.Model):
    """A single row that holds the lock for audit log forwarding and the result of the last attempt."""

    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    delivered_at = models.DateTimeField(null=True)
    error = models.TextField(blank=True, default="")
    failures = models.PositiveIntegerField(default=0)
    retry_at_ms = models.BigIntegerField(default=0)
