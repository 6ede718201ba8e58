"""Models for archived messages, replay ledgers, failure groups, scans and queue locks."""

from __future__ import annotations

from typing import ClassVar

from django.db import models, transaction

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.archive.place_field import PlaceField, PlaceQuerySet
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker

# The longest note on a failure group, in characters.
MAX_NOTE = 2000
# Takes the place of a user's name when archived messages expire.
EXPIRY = "Expiry"
# The expiry time of an archive's scan: January 1, 9999.
NEVER_MS = 253_370_764_800_000


class LedgerBatch(models.Model):
    """A record of one batch of messages in a replay, written before the batch is published.

    `entries` holds the encoded details of the messages, in the order they were read. `outcomes` has one byte per
    message, which records what happened to it.
    """

    job = models.ForeignKey(Job, on_delete=models.CASCADE, related_name="ledger")
    number = models.PositiveIntegerField()
    # Unix milliseconds.
    written_ms = models.BigIntegerField()
    settled_ms = models.BigIntegerField(null=True)
    entries = models.BinaryField()
    outcomes = models.BinaryField()

    class Meta:
        db_table = "letters_ledgerpage"
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["job", "number"], name="ledger_page"),
        ]


class ReplayEdit(models.Model):
    """The edited message that a replay sends, encrypted with the installation's key."""

    job = models.OneToOneField(Job, on_delete=models.CASCADE, primary_key=True, db_constraint=False, related_name="+")
    sealed = models.BinaryField()


class RepeatFailure(models.Model):
    """A replayed message that Warren has seen in a dead-letter queue. See `replay.watch.repeat_failures`."""

    # A foreign key would keep older releases from deleting the job.
    job_id = models.BigIntegerField()
    queue = models.CharField(max_length=1020)
    message_id = models.BinaryField()
    # False if the message has no headers that could show whether the replay sent it.
    is_certain = models.BooleanField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["job_id", "queue", "is_certain", "message_id"], name="repeat_failure"),
        ]


class Place(models.TextChoices):
    """The current status of an archived message."""

    HERE = "here", "Archived"
    LEAVING = "leaving", "Being sent"  # published, but not yet confirmed
    REPLAYED = "replayed", "Replayed"
    PUT_BACK = "put_back", "Put back"
    DISCARDED = "discarded", "Deleted"
    COPY = "copy", "Safety copy"  # see `brokers.messages.safety_copies`


WITH_CONTENT = (Place.HERE, Place.LEAVING, Place.COPY)


class Compaction(models.TextChoices):
    """Whether the database's files must be rewritten. See `brokers.messages.archive.compaction`."""

    DONE = "done"
    DUE = "due"
    MANUAL = "manual"


class ArchiveSettings(models.Model):
    """The single row that limits the archive and the undo copies. Without it, the defaults apply."""

    archive_limit_bytes = models.BigIntegerField(default=5 << 30)
    # Null keeps archived messages until a user removes them.
    retention_days = models.PositiveIntegerField(null=True)
    # An upgrade stores False, because undo keeps message bodies.
    is_undo_enabled = models.BooleanField(default=True)
    undo_limit_bytes = models.BigIntegerField(default=1 << 30)
    # How many archived messages have expired so far.
    expired_count = models.BigIntegerField(default=0, db_default=0)
    compaction = models.CharField(max_length=10, choices=Compaction.choices, default=Compaction.DONE, db_default="done")


class ArchiveKey(models.Model):
    """A key for one queue's segments. It is deleted with its last segment.

    A queue has several keys after a restore, or if messages were stored while the installation's key was missing.
    """

    # The constraint keeps 1.0 and 1.1 from removing a broker with messages that their confirmation can't count.
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+", db_index=False)
    vhost = models.CharField(max_length=1020)
    queue = models.CharField(max_length=1020)
    # Encrypted with the installation's key.
    sealed_key = models.BinaryField()
    # A retired key gets no new segments.
    retired = models.BooleanField(default=False)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "vhost", "queue"], name="archive_key")]


class ArchiveSegment(models.Model):
    """The compressed and encrypted content of some messages. See `brokers.messages.archive.segments`."""

    key = models.ForeignKey(ArchiveKey, on_delete=models.CASCADE, related_name="segments", db_index=False)
    # Set only for undo copies, which have no `ArchivedMessage` rows.
    job_id = models.BigIntegerField(null=True)
    expires_ms = models.BigIntegerField(null=True)
    # The messages that have not been erased, and their size before and after compression.
    count = models.PositiveIntegerField()
    content_bytes = models.BigIntegerField()
    stored_bytes = models.BigIntegerField()
    sealed = models.BinaryField()

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["key", "job_id", "count", "stored_bytes"], name="segment_usage"),
            models.Index(fields=["job_id"], condition=models.Q(job_id__isnull=False), name="segment_job"),
            models.Index(fields=["expires_ms"], condition=models.Q(expires_ms__isnull=False), name="segment_expiry"),
        ]


class ArchivedMessage(models.Model):
    """A message that Warren removed from its queue and stored in the archive.

    Read and erase its content with `brokers.messages.archive.contents`.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="archived_messages", db_index=False)
    vhost = models.CharField(max_length=1020)
    queue = models.CharField(max_length=1020)
    archived_ms = models.BigIntegerField(db_column="taken_ms")
    archived_by = models.CharField(max_length=150, blank=True, default="", db_column="taken_by")
    # The job that archived the message or last sent it.
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="archived_messages", db_index=False)
    # Where the content is. Null once the message has left.
    segment = models.ForeignKey(ArchiveSegment, on_delete=models.DO_NOTHING, null=True, related_name="messages")
    slot = models.SmallIntegerField(null=True)
    # The content as releases up to 1.1 store it, until `archive.conversion` moves it to a segment.
    plain_exchange = models.BinaryField(db_column="exchange")
    plain_routing_key = models.BinaryField(db_column="routing_key")
    plain_properties = models.BinaryField(db_column="properties")
    plain_body = models.BinaryField(db_column="body")
    # In bytes. `size` is the body's, and `properties_size` is null for unencrypted content.
    size = models.PositiveIntegerField()
    properties_size = models.IntegerField(null=True)
    # When the TTL of a collected queue ends for this message. Once the message has left: when this row is deleted.
    expires_ms = models.BigIntegerField(null=True)
    # Identifies the message. See `brokers.messages.identity`.
    digest = models.BinaryField()
    # Set for a message from a safety queue, whose digest changed on the way. See `archive_storage`.
    rescue_digest = models.BinaryField(null=True)
    # The values at the time of archiving.
    redelivered = models.BooleanField(default=False)
    delivery_count = models.BigIntegerField(null=True)
    # Whether the broker has received the ack. If not, the message may be redelivered.
    acknowledged = models.BooleanField(default=False)
    # True if the queue has been read since, while the message may still have been in it. Null otherwise.
    read_since = models.BooleanField(null=True)
    # The key of its failure group (see `brokers.messages.groups`). It can be empty: see `archive.group_keys`.
    group_key = models.CharField(max_length=64, blank=True, default="")
    place = PlaceField(max_length=10, choices=Place.choices, default=Place.HERE)
    # When the message left the archive or the safety copies, and who removed it.
    left_ms = models.BigIntegerField(null=True)
    left_by = models.CharField(max_length=150, null=True)  # noqa: DJ001 - adding a nullable column rewrites no rows
    # Tells users why the message was archived or could not be sent.
    note = models.TextField(blank=True, default="")
    # Why the message may already be at its target. Read it with `archive_notes.read_doubt`.
    doubt = models.CharField(max_length=20, null=True)  # noqa: DJ001 - null in the rows that releases up to 1.1 write

    objects = PlaceQuerySet.as_manager()
    # The cache of `contents.read_content`.
    loaded_content: RawMessage | None = None

    class Meta:
        db_table = "letters_inboxletter"
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "vhost", "queue", "place", "id"], name="inbox_queue"),
            models.Index(fields=["broker", "vhost", "queue", "archived_ms"], name="inbox_taken"),
            # Every read of a queue looks for these rows.
            models.Index(
                fields=["broker", "vhost", "queue"], condition=models.Q(acknowledged=False), name="inbox_unacked"
            ),
            models.Index(fields=["place", "broker", "vhost", "queue"], name="inbox_place"),
            # With a plain index on `job` or `broker`, SQLite would prefer it and read most of the table.
            models.Index(fields=["job"], condition=models.Q(job__isnull=False), name="inbox_job"),
            models.Index(fields=["expires_ms"], condition=models.Q(expires_ms__isnull=False), name="inbox_expiry"),
            models.Index(fields=["id"], condition=models.Q(properties_size=None), name="inbox_unconverted"),
        ]


class GroupState(models.TextChoices):
    """The state of a failure group. New and reopened groups are problems."""

    OPEN = "open"
    NEW = "new"
    REOPENED = "reopened"
    RESOLVED = "resolved"


class FailureGroup(models.Model):
    """A group of messages in one queue that failed for the same reason. No message content is stored.

    The row refers to its queue by name and is independent of any scan. It therefore survives when a scan expires, or
    when the queue is deleted and redeclared.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="failure_groups")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    key = models.CharField(max_length=64)
    # The last grouping version that found the key in this queue, or 0 if unknown. See `groups.former_keys`.
    grouping_version = models.PositiveSmallIntegerField(default=0, db_default=0)
    # The exception's type or the dead-letter reason, never the exception's message.
    title = models.TextField(blank=True, default="")
    # The last scan that found the group, in Unix milliseconds.
    read_ms = models.BigIntegerField()
    # The earliest failure in any scan, in Unix seconds.
    first_failure_s = models.BigIntegerField(null=True)
    silenced = models.BooleanField(default=False)
    # Empty until a scan has decided whether the group is new.
    stored_state = models.CharField(max_length=10, choices=GroupState.choices, default="", db_default="", db_index=True)
    # Since when the state applies, in Unix milliseconds.
    state_ms = models.BigIntegerField(default=0, db_default=0)
    # When Warren set the state. A scan can detect a failure long after it began.
    detected_ms = models.BigIntegerField(default=0, db_default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue", "key"], name="failure_group"),
        ]
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["key"], name="failure_group_key"),
            models.Index(fields=["read_ms"], name="failure_group_read"),
        ]

    @property
    def state(self) -> GroupState:
        return GroupState(self.stored_state or GroupState.OPEN)

    @transaction.atomic
    def change_state(
        self, state: GroupState, since_ms: int, event: str = "", by_whom: str = "", job: Job | None = None
    ) -> bool:
        """Set the state and add `event` to the history. Return False if another process changed the state first."""
        unchanged = FailureGroup.objects.filter(pk=self.pk, stored_state=self.stored_state, state_ms=self.state_ms)
        is_updated = bool(unchanged.update(stored_state=state, state_ms=since_ms, detected_ms=clock.now_ms()))
        if is_updated and event:
            self.events.create(kind=event, at_ms=clock.now_ms(), by_whom=by_whom[:150], job=job)
        self.refresh_from_db(fields=["stored_state", "state_ms", "detected_ms"])
        return is_updated


class ScanBaseline(models.Model):
    """What a queue's last scan covered. It outlives the scan, so that the next one can still detect new failures."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    # As in `Scan`.
    scanned_ms = models.BigIntegerField()
    version = models.CharField(max_length=200)
    is_complete = models.BooleanField()
    is_empty = models.BooleanField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="scan_baseline"),
        ]


class GroupEvent(models.Model):
    """An entry in the history of a group of failed messages."""

    class Kind(models.TextChoices):
        """The type of event."""

        NOTE = "note"
        SILENCED = "silenced"
        UNSILENCED = "unsilenced"
        REPLAYED = "replayed"
        ARCHIVED = "archived"
        DELETED = "deleted"
        PUT_BACK = "put_back"
        CAME_BACK = "came_back"
        RESOLVED = "resolved"
        UNRESOLVED = "unresolved"
        REOPENED = "reopened"

    group = models.ForeignKey(FailureGroup, on_delete=models.CASCADE, related_name="events")
    kind = models.CharField(max_length=12, choices=Kind.choices)
    at_ms = models.BigIntegerField()
    by_whom = models.CharField(max_length=150, blank=True, default="")
    text = models.TextField(blank=True, default="")
    count = models.PositiveIntegerField(default=0)
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="+")
    # The scan that contained the removed messages. A job that spans two scans has an event for each.
    scan_number = models.BigIntegerField(null=True)
    # When the removed messages had failed: pairs of Unix seconds and a count.
    failures = models.JSONField(default=list)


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
    # False until the first analysis is complete. Always false for an archive, because 1.0 and 1.1 can't read its scan.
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
    # The rest is only for an archive. See `brokers.messages.scans.archive_index`.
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
    # Failure counts in equal intervals of the scan's time range.
    trend = models.JSONField(default=list)
    # An encrypted `brokers.messages.scans.index.GroupSummary`.
    sealed = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["scan", "number"], name="scan_group"),
        ]


class QueueHold(models.Model):
    """A lock that lets only one peek or job read a queue at a time.

    The row also records any temporary policy or temporary queue that Warren created, so that they can be deleted after
    a crash. For a quorum queue, the row may be kept after the lock is released, because the next peek needs to know how
    many messages were requeued.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="holds")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    # The job that holds the lock, or None for a peek.
    job_id = models.BigIntegerField(null=True)
    # The names of the temporary guard policy and safety queue, if any.
    policy = models.CharField(max_length=255, blank=True, default="")
    safety_queue = models.CharField(max_length=255, blank=True, default="")
    # The error from the last failed attempt to remove them.
    guard_problem = models.TextField(blank=True, default="")
    # The number of messages at the head that a peek has requeued. A quorum queue delivers those first, in requeue
    # order, so reading only some of them would reorder them.
    returned = models.PositiveIntegerField(default=0)
    # The first message's delivery count, the queue's length and the time (Unix milliseconds) after that peek, if known.
    head_count = models.PositiveIntegerField(null=True)
    there = models.PositiveIntegerField(null=True)
    peeked_ms = models.BigIntegerField(null=True, db_column="looked_ms")
    # The number of messages read so far, for progress display.
    read = models.PositiveIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="queue_hold"),
        ]

    @property
    def temporary_objects_description(self) -> str:
        """The names of the temporary policy and temporary queue that Warren created, formatted for an error message."""
        named = {"policy": self.policy, "queue": self.safety_queue}
        return " and ".join(f"the {kind} {name}" for kind, name in named.items() if name)


class MemoryReservation(models.Model):
    """The broker memory that one read may use on each of `nodes`. See `brokers.messages.memory_budget`."""

    # The cluster's name rather than a broker, because a cluster can be added to Warren more than once.
    cluster = models.TextField()
    nodes = models.JSONField(default=list)
    # The vhost and the queue's name, as a JSON list.
    queue = models.TextField()
    size = models.BigIntegerField(default=0)
    claimed_until_ms = models.BigIntegerField(default=0)


class TapSlot(models.Model):
    """A lease on one of a broker's live taps. See `brokers.messages.tap.slots`."""

    # Without a constraint, the previous release can still delete a broker.
    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, db_constraint=False, related_name="+")
    number = models.PositiveSmallIntegerField()
    vhost = models.TextField(default="")
    exchange = models.TextField(default="")
    ended_ms = models.BigIntegerField(default=0)
    claim = models.CharField(max_length=16, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints = (models.UniqueConstraint(fields=["broker", "number"], name="one_tap_per_slot"),)
