"""Models for stored scans of queues and archives."""

from typing import ClassVar

from django.db import models

from brokers.messages.models.failure_groups import FailureGroup
from brokers.registry.models import Broker

# The expiry time of an archive's scan: January 1, 9999.
NEVER_MS = 253_370_764_800_000


class Scan(models.Model):
    """A stored copy of the messages at the head of a queue, used for analysis. Times are Unix milliseconds."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="scans")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    by_whom = models.CharField(max_length=150, blank=True, default="")
    # True for a scan of the queue's archived messages.
    is_archive = models.BooleanField(default=False, db_default=False)
    # When the index was last written. It increases with each update.
    revision = models.BigIntegerField(default=0, db_default=0)
    # The key that encrypts this scan's content, itself encrypted with the installation's key.
    sealed_key = models.BinaryField()
    # When the last message was read. Null while the queue is being read.
    scanned_ms = models.BigIntegerField(null=True)
    expires_ms = models.BigIntegerField()
    # False until the first analysis is complete. Always false for an archive, whose `revision` shows that.
    is_ready = models.BooleanField(default=False)
    count = models.PositiveIntegerField(default=0)
    # The queue's ready messages when the scan started. Null if the broker didn't report them.
    depth = models.PositiveIntegerField(null=True)
    # Why the scan covers only part of the queue. Empty if it covers the whole queue.
    limit_reason = models.TextField(blank=True, default="")
    # Messages that were at their delivery limit, and were archived instead of requeued.
    archived = models.PositiveIntegerField(default=0)
    stored_bytes = models.BigIntegerField(default=0)
    # When the scan that this one replaced was read.
    previous_ms = models.BigIntegerField(null=True)
    # The masking rules, schemas and code that the analysis used.
    version = models.CharField(max_length=200, blank=True, default="")
    # One bit for each message, set if Warren has since removed the message from the queue.
    removed = models.BinaryField(default=b"")
    # The state of the jobs and the archive that `removed` was computed from.
    removals_state = models.CharField(max_length=32, blank=True, default="")
    # The rest is only for an archive. See `brokers.messages.index.archive_index`.
    # The number of the current `INDEX` chunk, which is the highest chunk number.
    manifest = models.IntegerField(default=0, db_default=0)
    # How often the archive has changed, and how many of those changes a worker has handled.
    changes = models.BigIntegerField(default=0, db_default=0)
    indexed_changes = models.BigIntegerField(default=0, db_default=0)
    # The last change that may have removed or restored messages, or 0 once the scan reflects it.
    unverified_change = models.BigIntegerField(default=0, db_default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                fields=["broker", "vhost", "queue"], condition=models.Q(expires_ms=NEVER_MS), name="archive_scan"
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "vhost", "queue"], name="scan_queue")]


class ScanChunk(models.Model):
    """A compressed and encrypted chunk of the data that was stored when a queue was scanned."""

    class Kind(models.TextChoices):
        """The type of data in the chunk. Personal data is masked in every type except `MESSAGES`."""

        MESSAGES = "messages"
        SEARCH_TEXT = "text"
        INDEX = "index"
        FIELDS = "fields"
        WORDS = "words"
        VALUES = "values"
        DRAFT = "draft"
        BLOCK = "block"
        TALLY = "tally"

    scan = models.ForeignKey(Scan, on_delete=models.CASCADE, related_name="chunks")
    kind = models.CharField(max_length=10, choices=Kind.choices)
    # The position of the chunk's first message, counted from 1.
    first = models.PositiveIntegerField()
    sealed = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["scan", "kind", "first"], name="scan_chunk"),
        ]


class ScanGroup(models.Model):
    """Statistics for the messages in one scan that failed for the same reason.

    Only messages that are still in the queue are counted.
    """

    scan = models.ForeignKey(Scan, on_delete=models.CASCADE, related_name="groups")
    group = models.ForeignKey(FailureGroup, on_delete=models.CASCADE, related_name="scanned")
    # The group's number in the scan's index.
    number = models.PositiveIntegerField()
    count = models.PositiveIntegerField(default=0)
    came_back = models.PositiveIntegerField(default=0)
    # How many more messages the group has than in the previous scan.
    growth = models.PositiveIntegerField(default=0)
    first_failure_s = models.BigIntegerField(null=True)
    last_failure_s = models.BigIntegerField(null=True)
    # When a scan of the queue last found a new message in this group. It dates messages that have no failure time.
    found_ms = models.BigIntegerField(null=True)
    # Failure counts in equal intervals of the scan's time range.
    trend = models.JSONField(default=list)
    # An encrypted `brokers.messages.index.index.GroupSummary`.
    sealed = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["scan", "number"], name="scan_group"),
        ]
