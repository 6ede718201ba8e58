"""The stored results of periodic tasks. All times are Unix milliseconds."""

from typing import ClassVar

from django.db import models

from brokers.core.clock import MINUTE_MS

# A shorter run of failures needs no attention. It can be a database failover, for example.
KEEPS_FAILING_MS = MINUTE_MS
# Failed work is retried sooner than this, so an older failure concerns work that is no longer due.
FAILURE_EXPIRES_MS = 20 * MINUTE_MS


class TaskStatus(models.Model):
    """The last success, last error and lease of a task, or of one part of a task."""

    name = models.CharField(max_length=200)
    # 0 if the work concerns no single broker. A restore replaces the brokers, but keeps these rows.
    broker_id = models.BigIntegerField(default=0)
    succeeded_ms = models.BigIntegerField(null=True)
    failed_ms = models.BigIntegerField(null=True)
    error = models.TextField(blank=True, default="")
    # These two describe the failures since the last success.
    failing_since_ms = models.BigIntegerField(null=True)
    failures = models.PositiveIntegerField(default=0)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["name", "broker_id"], name="one_status_per_task"),
        ]

    def keeps_failing(self, now_ms: int) -> bool:
        if self.failing_since_ms is None or self.failed_ms is None:
            return False
        is_recent = abs(now_ms - self.failed_ms) < FAILURE_EXPIRES_MS
        return is_recent and abs(self.failed_ms - self.failing_since_ms) >= KEEPS_FAILING_MS


class BackupResult(models.Model):
    """The latest result of a broker's nightly definitions backup, or of `warren backup`."""

    # 0 for `warren backup`.
    broker_id = models.BigIntegerField(primary_key=True)
    attempted_ms = models.BigIntegerField(default=0)
    succeeded_ms = models.BigIntegerField(null=True)
    # The broker's `revision` at the last success.
    revision = models.PositiveIntegerField(default=0)
    failing_since_ms = models.BigIntegerField(null=True)
    # Without `failing_since_ms`, this is why the backup was skipped.
    error = models.TextField(blank=True, default="")


class HeartbeatPing(models.Model):
    """The latest accepted heartbeat. The task's own status can't show this, because it also succeeds without a URL."""

    sent_ms = models.BigIntegerField()


class DiskSample(models.Model):
    """The free space on the database's disk at one time, for the forecast."""

    at_ms = models.BigIntegerField(primary_key=True)
    free_bytes = models.BigIntegerField()
