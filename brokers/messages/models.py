"""Letters that Warren keeps, and the ledger of what it moved."""

from __future__ import annotations

from typing import ClassVar

from django.db import models

from brokers.jobs.models import Job
from brokers.registry.models import Broker


class LedgerPage(models.Model):
    """Some letters of a replay, in the order in which they were read: written before they are published.

    `entries` are what `brokers.messages.replay.ledger.Entry` says of each, packed; `outcomes` has one byte a letter.
    """

    job = models.ForeignKey(Job, on_delete=models.CASCADE, related_name="ledger")
    number = models.PositiveIntegerField()
    # Unix milliseconds.
    written_ms = models.BigIntegerField()
    settled_ms = models.BigIntegerField(null=True)
    entries = models.BinaryField()
    outcomes = models.BinaryField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["job", "number"], name="ledger_page"),
        ]


class Place(models.TextChoices):
    """Where a letter of the inbox is now."""

    HERE = "here", "Archived"
    LEAVING = "leaving", "Being sent"  # published, and not yet confirmed
    REPLAYED = "replayed", "Replayed"
    PUT_BACK = "put_back", "Put back"
    DISCARDED = "discarded", "Deleted"


class InboxLetter(models.Model):
    """A letter that was taken out of its queue, since returning it could have destroyed it.

    Exchange, routing key, properties (the content header from the flags on) and body are the bytes that came. A letter
    that left the inbox keeps its row without the body until it is forgotten.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="inbox")
    vhost = models.CharField(max_length=1020)
    queue = models.CharField(max_length=1020)
    taken_ms = models.BigIntegerField()
    taken_by = models.CharField(max_length=150, blank=True, default="")
    # The job that took it, or that sent it last.
    job = models.ForeignKey(Job, on_delete=models.SET_NULL, null=True, related_name="inbox")
    exchange = models.BinaryField()
    routing_key = models.BinaryField()
    properties = models.BinaryField()
    body = models.BinaryField()
    size = models.PositiveIntegerField()
    # Which letter it is, to tell it from others: see `brokers.messages.identity`.
    digest = models.BinaryField()
    # As it was delivered when it was taken.
    redelivered = models.BooleanField(default=False)
    delivery_count = models.BigIntegerField(null=True)
    # The broker was told that it may forget the letter, and has heard it. Else the letter may come again.
    acknowledged = models.BooleanField(default=False)
    # Its queue was read since, while the letter may have been in it. Null: it was not.
    read_since = models.BooleanField(null=True)
    # Of its failure group (`brokers.messages.groups`).
    group_key = models.CharField(max_length=64, blank=True, default="")
    place = models.CharField(max_length=10, choices=Place.choices, default=Place.HERE)
    # Why it is here or could not leave, for people.
    note = models.TextField(blank=True, default="")

    class Meta:
        indexes: ClassVar[list[models.Index]] = [
            models.Index(fields=["broker", "vhost", "queue", "place", "id"], name="inbox_queue"),
            models.Index(fields=["place", "broker"], name="inbox_place"),
        ]


class FailureGroup(models.Model):
    """What is known of a failure group of a queue: how many letters it had when all were last read, and people's note.

    By the queue's name, so that it holds when the queue is deleted and declared again.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="failure_groups")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    key = models.CharField(max_length=64)
    title = models.TextField(blank=True, default="")
    count = models.PositiveIntegerField(default=0)
    # Unix milliseconds.
    read_ms = models.BigIntegerField()
    note = models.TextField(blank=True, default="")
    # Its letters are counted, and nobody needs to do anything about them.
    silenced = models.BooleanField(default=False)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue", "key"], name="failure_group"),
        ]
        indexes: ClassVar[list[models.Index]] = [models.Index(fields=["key"], name="failure_group_key")]


class QueueHold(models.Model):
    """A queue whose letters somebody holds: one look at a time, and what it has set on the broker for that time.

    Once all that is removed again, the row goes too, or keeps what looks must know of a quorum queue. Where a process
    died, `brokers.messages.queue_lock.end_abandoned` cleans up.
    """

    broker = models.ForeignKey(Broker, on_delete=models.CASCADE, related_name="holds")
    vhost = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    claim = models.CharField(max_length=16, blank=True, default="")
    claimed_until_ms = models.BigIntegerField(default=0)
    # The job that holds it, None for a look.
    job_id = models.BigIntegerField(null=True)
    # The policy that protects the letters, and the queue that gets those that would be destroyed; empty: none.
    policy = models.CharField(max_length=255, blank=True, default="")
    safety_queue = models.CharField(max_length=255, blank=True, default="")
    # Why they could not be removed; empty unless that was tried in vain.
    guard_problem = models.TextField(blank=True, default="")
    # So many letters at the queue's head were returned by a look. A quorum queue delivers returned ones first, in the
    # order in which they came back: whoever reads fewer of them would put those behind the others.
    returned = models.PositiveIntegerField(default=0)
    # The delivery count that the first of them has since, how many letters there were then, and when that was (Unix
    # milliseconds). None: unknown.
    head_count = models.PositiveIntegerField(null=True)
    there = models.PositiveIntegerField(null=True)
    looked_ms = models.BigIntegerField(null=True)
    # So many letters were read by now, for whoever waits.
    read = models.PositiveIntegerField(default=0)

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["broker", "vhost", "queue"], name="queue_hold"),
        ]

    @property
    def guard_words(self) -> str:
        """The policy and the queue that are set on the broker, by name."""
        named = {"policy": self.policy, "queue": self.safety_queue}
        return " and ".join(f"the {kind} {name}" for kind, name in named.items() if name)
