"""Models for the index of stored messages. See `brokers.messages.index`."""

from typing import ClassVar

from django.db import models

from brokers.messages.models.failure_groups import FailureGroup
from brokers.registry.models import Broker

# The expiry time of a scan that lasts as long as its messages: January 1, 9999.
NEVER_MS = 253_370_764_800_000


class ScanKind(models.TextChoices):
    """Which of a queue's stored messages a scan indexes."""

    PEEK = "peek"
    ARCHIVE = "archive"
    COPIES = "copies"  # undo copies, safety copies and edits

    @classmethod
    def choose(cls, *, is_archive: bool) -> ScanKind:
        return cls.ARCHIVE if is_archive else cls.PEEK


class Scan(models.Model):
    """The index of one kind of a queue's stored messages. Times are Unix milliseconds."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="scans")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    kind = models.CharField(max_length=10, choices=ScanKind.choices, default=ScanKind.PEEK)
    by_whom = models.CharField(max_length=150, blank=True, default="")
    # When the index was last written, or 0 if it has no content yet. This is the scan ID that URLs and the API use.
    revision = models.BigIntegerField(default=0, db_default=0)
    # The key that encrypts the index, itself encrypted with the installation's key.
    sealed_key = models.BinaryField()
    # When a peek read its last message. For the other kinds, it is the revision.
    scanned_ms = models.BigIntegerField(null=True)
    # 0 once the scan is being deleted.
    expires_ms = models.BigIntegerField()
    count = models.PositiveIntegerField(default=0)
    # The queue's ready messages when the scan started. Null if the broker didn't report them.
    depth = models.PositiveIntegerField(null=True)
    # Why the scan covers only part of the queue. Empty if it covers the whole queue.
    limit_reason = models.TextField(blank=True, default="")
    # Messages that were at their delivery limit, and were archived instead of requeued.
    archived = models.PositiveIntegerField(default=0)
    # Messages that are in their groups, but can't be searched yet.
    pending = models.PositiveIntegerField(default=0, db_default=0)
    # The size of the index.
    stored_bytes = models.BigIntegerField(default=0)
    # When the read before the last one ended.
    previous_ms = models.BigIntegerField(null=True)
    # The masking rules, schemas and code that the analysis used.
    version = models.CharField(max_length=200, blank=True, default="")
    # For a peek: the state of the jobs and the archive that the index reflects. See `index.actions`.
    removals_state = models.CharField(max_length=32, blank=True, default="")
    # The number of the current `INDEX` chunk, which is the highest chunk number.
    manifest = models.IntegerField(default=0, db_default=0)
    # How often the messages have changed, and how many of those changes a worker has handled.
    changes = models.BigIntegerField(default=0, db_default=0)
    indexed_changes = models.BigIntegerField(default=0, db_default=0)
    # The last change that may have removed or restored messages, or 0 once the scan reflects it.
    unverified_change = models.BigIntegerField(default=0, db_default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(
                fields=["broker", "vhost", "queue", "kind"],
                condition=models.Q(expires_ms=NEVER_MS),
                name="lasting_scan",
            ),
        ]
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "vhost", "queue"], name="scan_queue")]

    @property
    def is_archive(self) -> bool:
        return self.kind == ScanKind.ARCHIVE

    @property
    def is_peek(self) -> bool:
        return self.kind == ScanKind.PEEK

    @property
    def place(self) -> tuple[int, str, str]:
        return self.broker_id, self.vhost, self.queue


class ScanChunk(models.Model):
    """A compressed and encrypted part of an index."""

    class Kind(models.TextChoices):
        """The type of data in the chunk. Personal data is masked, except in the routes."""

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
    # The chunk's number. See `brokers.messages.index.layout`.
    first = models.PositiveIntegerField()
    sealed = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["scan", "kind", "first"], name="scan_chunk"),
        ]


class ScanGroup(models.Model):
    """Statistics for one failure group in one scan. Only messages that are still in the queue are counted."""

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
