"""Models for the rules and the state of automatic scans and collecting. Times are Unix milliseconds."""

from fnmatch import fnmatchcase
from functools import cached_property
from typing import ClassVar

from django.db import models

from brokers.core.units.patterns import unescape_glob
from brokers.registry.models import Broker
from brokers.registry.selection_model import SelectsNames


class FollowMode(models.TextChoices):
    SCAN = "scan", "Leave messages in the queue"
    COLLECT = "collect", "Collect them in Warren"


class AutoScanRule(SelectsNames):
    """Makes Warren follow a broker's dead-letter queues. `vhost` is a glob pattern.

    In either mode, a matching queue is scanned unless it has a `CollectedQueue` row.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="auto_scan_rules")
    vhost = models.CharField(max_length=255, default="*")
    mode = models.CharField(max_length=10, choices=FollowMode.choices, default="scan", db_default="scan")
    # Accepts `safety.DELIVERY_COUNT_RISK`.
    raise_delivery_counts = models.BooleanField(default=False, db_default=False)

    class Meta:
        ordering: ClassVar[list[str]] = ["id"]

    @cached_property
    def only_queue(self) -> tuple[str, str] | None:
        """The vhost and queue, if the rule names only one queue."""
        names = unescape_glob(self.vhost), self.selection.only_name
        return names if all(names) else None

    def matches(self, vhost: str, queue: str) -> bool:
        return fnmatchcase(vhost, self.vhost) and self.selection.matches_name(queue)


class AutoScanSchedule(models.Model):
    """When a broker's budget allows the next automatic scan, and when to check its collected queues."""

    broker = models.OneToOneField(Broker, on_delete=models.CASCADE, primary_key=True, related_name="auto_scan_schedule")
    due_ms = models.BigIntegerField(default=0)
    collect_due_ms = models.BigIntegerField(default=0, db_default=0)
    # The IDs of the latest collecting connections that this database opened. RabbitMQ may list one after a crash.
    connection_ids = models.JSONField(null=True, blank=True)


class AutoScanQueue(models.Model):
    """A dead-letter queue that a rule covers, and that is not collected."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="auto_scan_queues")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # When a scan was last attempted, or else when a rule first covered the queue.
    attempted_ms = models.BigIntegerField()
    # A hash of the queue's metrics and settings before that attempt. Empty if the attempt must be repeated.
    fingerprint = models.CharField(max_length=32, blank=True, default="")
    # Whether that attempt raised the messages' delivery counts, as the next one would.
    raised_counts = models.BooleanField(default=False, db_default=False)
    # Whether a check on the broker found that the queue can be scanned. A `reason` overrides this.
    has_qualified = models.BooleanField(default=False, db_default=False)
    # Why the queue is not scanned, and what would change that.
    reason = models.TextField(blank=True, default="")
    remedy = models.TextField(blank=True, default="")
    reason_code = models.CharField(max_length=20, blank=True, default="", db_default="")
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


class CollectedQueue(models.Model):
    """An administrator's confirmation that Warren collects a queue, and the state of that collecting."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    rule = models.ForeignKey(AutoScanRule, on_delete=models.CASCADE, related_name="collected")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    confirmed_ms = models.BigIntegerField(default=0)
    # When the messages that were already in the queue had all been collected.
    backlog_collected_ms = models.BigIntegerField(null=True)
    # How long collected messages are kept, and the queue's TTL while it is shorter and awaits a confirmation.
    ttl_ms = models.BigIntegerField(null=True)
    shorter_ttl_ms = models.BigIntegerField(null=True)
    # Describes the TTL and length limits that apply to the messages in RabbitMQ.
    limits = models.TextField(blank=True, default="", db_default="")
    # When Warren last checked for other readers, and the `ReadCounters` at that time.
    checked_ms = models.BigIntegerField(default=0, db_default=0)
    read_counters = models.JSONField(null=True, blank=True)
    # The database that made this check. Empty until the first.
    database_id = models.TextField(blank=True, default="", db_default="")
    # Describes the reader that stopped collecting. Only a confirmation clears this.
    other_reader = models.TextField(blank=True, default="", db_default="")
    # When an administrator last confirmed despite other readers, and the shovels and connections among them.
    accepted_ms = models.BigIntegerField(default=0, db_default=0)
    accepted_readers = models.JSONField(null=True, blank=True)
    # When the queue last had its turn. 0 requests a turn at once.
    attempted_ms = models.BigIntegerField(default=0)
    # Every message that was ready at this time has been collected.
    drained_ms = models.BigIntegerField(default=0)
    # How many reads in a row have not ended cleanly. Each may have raised delivery counts.
    interruptions = models.PositiveIntegerField(default=0)
    # Why collecting has stopped, and what would change that.
    reason = models.TextField(blank=True, default="")
    remedy = models.TextField(blank=True, default="")
    reason_code = models.CharField(max_length=20, blank=True, default="", db_default="")
    # A user's action needs the queue until this time.
    needed_until_ms = models.BigIntegerField(default=0)
    # The lease of the job that is reading the queue.
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="collected_queue"),
        ]
