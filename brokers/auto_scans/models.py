"""Models for the rules and the state of automatic scans. Times are Unix milliseconds."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


class AutoScanRule(models.Model):
    """Enables automatic scans for a broker's dead-letter queues. `vhost` and `queue` are glob patterns."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="auto_scan_rules")
    vhost = models.CharField(max_length=255, default="*")
    queue = models.CharField(max_length=255, default="*")
    # Accepts `safety.DELIVERY_COUNT_RISK`.
    raise_delivery_counts = models.BooleanField(default=False, db_default=False)

    class Meta:
        ordering: ClassVar[list[str]] = ["id"]
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="auto_scan_rule"),
        ]

    def matches(self, vhost: str, queue: str) -> bool:
        return fnmatchcase(vhost, self.vhost) and fnmatchcase(queue, self.queue)


class AutoScanSchedule(models.Model):
    """When a broker's budget allows the next automatic scan."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="auto_scan_schedule")
    due_ms = models.BigIntegerField(default=0)


class AutoScanQueue(models.Model):
    """A dead-letter queue that a rule covers."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="auto_scan_queues")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # When a scan was last attempted, or else when a rule first covered the queue.
    attempted_ms = models.BigIntegerField()
    # A hash of the queue's metrics and settings before that attempt. Empty if the attempt must be repeated.
    fingerprint = models.CharField(max_length=32, blank=True, default="")
    # Whether that attempt raised the messages' delivery counts, as the next one would.
    raised_counts = models.BooleanField(default=False, db_default=False)
    # Why the queue is not scanned, and what would change that.
    reason = models.TextField(blank=True, default="")
    remedy = models.TextField(blank=True, default="")
    # When an automatic scan last held the queue's messages, and when a user's action last needed them.
    held_ms = models.BigIntegerField(default=0)
    needed_ms = models.BigIntegerField(default=0)
    # The lease of the scan that is reading the queue.
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="auto_scan_queue"),
        ]
