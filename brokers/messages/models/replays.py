"""Models that record what a replay sends, and which messages fail again."""

from typing import ClassVar

from django.db import models

from brokers.jobs.models import Job


class LedgerBatch(models.Model):
    """One batch of a replay, written before it is published.

    `entries` has the messages' encoded details in the order they were read, and `outcomes` one byte for each.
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


class RepeatFailure(models.Model):
    """A replayed message that Warren has seen in a dead-letter queue. See `sending.watch.repeat_failures`."""

    # The rows are deleted long before the job. See `delete_old_failures`.
    job_id = models.BigIntegerField()
    queue = models.CharField(max_length=1020)
    message_id = models.BinaryField()
    # False if the message has no headers that could show whether the replay sent it.
    is_certain = models.BooleanField()

    class Meta:
        constraints: ClassVar[list[models.BaseConstraint]] = [
            models.UniqueConstraint(fields=["job_id", "queue", "is_certain", "message_id"], name="repeat_failure"),
        ]
