"""Models for the store, which has the content of every message that Warren keeps, and for the archive."""

from typing import ClassVar

from django.db import models

from brokers.jobs.models import Job
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker

# Takes the place of a user's name when archived messages expire.
EXPIRY = "Expiry"


class Reason(models.TextChoices):
    """Why Warren stores a message. Only archived messages and safety copies have a row each, an `ArchivedMessage`."""

    PEEKED = "peeked"
    ARCHIVED = "archived"  # includes the safety copies, which a user can turn into archived messages
    UNDO = "undo"
    EDIT = "edit"


class Place(models.TextChoices):
    """The current status of an archived message."""

    HERE = "here", "Archived"
    LEAVING = "leaving", "Being sent"  # published, but not yet confirmed
    REPLAYED = "replayed", "Replayed"
    PUT_BACK = "put_back", "Put back"
    DISCARDED = "discarded", "Deleted"
    COPY = "copy", "Safety copy"  # see `brokers.messages.store.safety_copies`


WITH_CONTENT = (Place.HERE, Place.LEAVING, Place.COPY)


class ArchiveSettings(models.Model):
    """The single row that limits the archive and the undo copies. Without it, the defaults apply."""

    archive_limit_bytes = models.BigIntegerField(default=5 << 30)
    # Null keeps archived messages until a user removes them.
    retention_days = models.PositiveIntegerField(null=True)
    is_undo_enabled = models.BooleanField(default=True)
    undo_limit_bytes = models.BigIntegerField(default=1 << 30)
    # How many archived messages have expired so far.
    expired_count = models.BigIntegerField(default=0, db_default=0)


class ArchiveKey(models.Model):
    """A key for the segments that one queue has for one reason. It is deleted with its last segment.

    There are several such keys after a restore, or if messages were stored while the installation's key was missing.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+", db_index=False)
    vhost = models.CharField(max_length=1020)
    queue = models.CharField(max_length=1020)
    reason = models.CharField(max_length=10, choices=Reason.choices, default=Reason.ARCHIVED)
    # Set for peeked messages, which expire with their peek.
    scan_id = models.BigIntegerField(null=True)
    # Encrypted with the installation's key.
    sealed_key = models.BinaryField()
    # A retired key gets no new segments.
    retired = models.BooleanField(default=False)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["broker", "vhost", "queue"], name="archive_key")]


class ArchiveSegment(models.Model):
    """The compressed and encrypted content of some messages. See `brokers.messages.store.segments`."""

    key = models.ForeignKey(ArchiveKey, on_delete=models.CASCADE, related_name="segments", db_index=False)
    # The job that kept these undo copies, sends this edit, or put these peeked messages back in their queue.
    job_id = models.BigIntegerField(null=True)
    # Undo copies have no expiry while they await an answer. See `brokers.messages.store.undo_copies`.
    expires_ms = models.BigIntegerField(null=True)
    # For the undo copies of sent messages: how many of the job's first messages must be acked to cover them all.
    required_acks = models.BigIntegerField(null=True)
    # The messages that have not been erased, and their size before and after compression.
    count = models.PositiveIntegerField()
    content_bytes = models.BigIntegerField()
    stored_bytes = models.BigIntegerField()
    sealed = models.BinaryField()
    # Null in most rows, because adding a nullable column doesn't rewrite the table.
    is_damaged = models.BooleanField(null=True)
    # When a job wrote the segment.
    stored_ms = models.BigIntegerField(null=True)

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["key", "job_id", "count", "stored_bytes"], name="segment_usage"),
            models.Index(fields=["job_id"], condition=models.Q(job_id__isnull=False), name="segment_job"),
            models.Index(fields=["expires_ms"], condition=models.Q(expires_ms__isnull=False), name="segment_expiry"),
            models.Index(fields=["key", "count"], condition=models.Q(is_damaged=True), name="segment_damage"),
            # To reach a late column in the table, SQLite would read each segment's content.
            models.Index(
                fields=["expires_ms", "job_id", "required_acks", "stored_bytes"],
                condition=models.Q(required_acks__isnull=False),
                name="segment_acks",
            ),
        ]


class DroppedCopies(models.Model):
    """How many of a job's undo copies were dropped early. A running job would overwrite this in its own counts."""

    job = models.OneToOneField(Job, on_delete=models.CASCADE, primary_key=True, related_name="+")
    count = models.BigIntegerField(default=0)


class ArchivedMessage(models.Model):
    """A message that Warren removed from its queue and stored in the archive.

    Read and erase its content with `brokers.messages.store.contents`.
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
    # In bytes. `size` is the body's.
    size = models.PositiveIntegerField()
    properties_size = models.IntegerField(default=0)
    # When the TTL of a collected queue ends for this message. Once the message has left: when this row is deleted.
    expires_ms = models.BigIntegerField(null=True)
    # Identifies the message. See `brokers.messages.identity`.
    digest = models.BinaryField()
    # Set for a message from a safety queue, whose digest changed on the way. See `store.storage`.
    rescue_digest = models.BinaryField(null=True)
    # The values at the time of archiving.
    redelivered = models.BooleanField(default=False)
    delivery_count = models.BigIntegerField(null=True)
    # Whether the broker has received the ack. If not, the message may be redelivered.
    acknowledged = models.BooleanField(default=False)
    # True if the queue has been read since, while the message may still have been in it. Null otherwise.
    read_since = models.BooleanField(null=True)
    # The key of its failure group (see `content.grouping`). It can be empty: see `store.group_keys`.
    group_key = models.CharField(max_length=64, blank=True, default="")
    place = models.CharField(max_length=10, choices=Place.choices, default=Place.HERE)
    # When the message left the archive or the safety copies, and who removed it.
    left_ms = models.BigIntegerField(null=True)
    left_by = models.CharField(max_length=150, null=True)  # noqa: DJ001 - adding a nullable column rewrites no rows
    # Tells users why the message was archived or could not be sent.
    note = models.TextField(blank=True, default="")
    # Why the message may already be at its target: an `store.notes.Doubt`.
    doubt = models.CharField(max_length=20, blank=True, default="")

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
        ]
