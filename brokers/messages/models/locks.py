"""Models for queue locks, memory reservations and tap leases."""

from typing import ClassVar

from django.db import models

from brokers.registry.models import Broker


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
    # The number of messages that this attempt left in the safety queue.
    stranded = models.PositiveIntegerField(default=0, db_default=0)
    # How many reads in a row have lost their connection while they may have held messages. Each cost a delivery.
    interruptions = models.PositiveIntegerField(default=0, db_default=0)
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
    """The broker memory that one read may use on each of `nodes`. See `reading.consuming.memory_budget`."""

    # The cluster's name rather than a broker, because a cluster can be added to Warren more than once.
    cluster = models.TextField()
    nodes = models.JSONField(default=list)
    # The vhost and the queue's name, as a JSON list.
    queue = models.TextField()
    size = models.BigIntegerField(default=0)
    claimed_until_ms = models.BigIntegerField(default=0)


class TapSlot(models.Model):
    """A lease on one of a broker's live taps. See `brokers.messages.tap.slots`."""

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="+")
    number = models.PositiveSmallIntegerField()
    claim = models.CharField(max_length=16, default="")
    claimed_until_ms = models.BigIntegerField(default=0)

    class Meta:
        constraints = (models.UniqueConstraint(fields=["broker", "number"], name="one_tap_per_slot"),)
