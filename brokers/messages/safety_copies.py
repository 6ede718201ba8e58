"""Keeps a copy of each message that Warren removes from a queue without proof that it was handled.

Safety copies are in the archive, but apart from its open failures. Only a user deletes them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from django.db import transaction
from django.db.models import QuerySet

from brokers.jobs.models import Job
from brokers.messages.archive_notes import ArchiveNote
from brokers.messages.archive_storage import store_messages
from brokers.messages.durable_commits import durable_commits
from brokers.messages.models import ArchivedMessage, Place
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker

# Notes for users.
REDELIVERED: Final = "RabbitMQ redelivered this message after a crash. Warren had already handled an identical one."
FOUND_AT_TARGET: Final = "Warren found this message at its target after a crash, but never received a confirm."
MISSED_SOURCE_QUEUE: Final = "The original exchange no longer routes to the queue in which this message failed."

_BATCH: Final = 500


def get_safety_copies() -> QuerySet[ArchivedMessage]:
    return ArchivedMessage.objects.filter(place=Place.COPY)


def store_safety_copies(
    broker: Broker, vhost: str, queue: str, copies: Sequence[tuple[Delivery, str]], by_whom: str, job: Job | None = None
) -> None:
    """Store (message, note) pairs. The originals may be acked once the transaction has committed."""
    for start in range(0, len(copies), _BATCH):
        messages, notes = zip(*copies[start : start + _BATCH], strict=True)
        with durable_commits(), transaction.atomic():
            rows = store_messages(broker, vhost, queue, messages, by_whom, [ArchiveNote(note) for note in notes])
            stored = ArchivedMessage.objects.filter(pk__in=[row.pk for row in rows])
            stored.update(place=Place.COPY, job=job, acknowledged=True)
