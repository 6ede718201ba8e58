"""Keeps a copy of each message that Warren removes from a queue without proof that it was handled.

Safety copies are in the archive, but apart from its open failures. Only a user deletes them, unless a message
turns out to be still in its queue. A copy with `expires_ms` is hidden until then, while Warren waits for such proof.
"""

from collections.abc import Sequence
from itertools import batched
from typing import Final

from django.db import transaction
from django.db.models import QuerySet

from brokers.core import clock
from brokers.core.units.plurals import format_message_count
from brokers.jobs.models import Job
from brokers.messages.models import ArchivedMessage, Place, Reason
from brokers.messages.signals import store_changed
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.durable_commits import durable_commits
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.messages.store.storage import insert_messages
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker

# Notes for users.
REDELIVERED: Final = "RabbitMQ redelivered this message after a crash. Warren had already handled an identical one."
FOUND_AT_TARGET: Final = "Warren found this message at its target after a crash, but never received a confirm."
MISSED_SOURCE_QUEUE: Final = "The original exchange no longer routes to the queue in which this message failed."
UNCERTAIN_SOURCE: Final = "This message doesn't name its source queue. It may have failed in a queue that was deleted."
# Identifies the rows of `reading.consuming.requeue_copies`. It is stored, so never reword it.
REQUEUED: Final = "Warren requeued this message at its delivery limit, and can’t tell whether it is still in the queue."

_BATCH: Final = 500


def get_safety_copies() -> QuerySet[ArchivedMessage]:
    return ArchivedMessage.objects.filter(place=Place.COPY, expires_ms=None)


def get_queue_copies(broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's safety copies, oldest first."""
    return get_safety_copies().filter(broker=broker, vhost=vhost, queue=queue).order_by("pk")


def get_removed_messages(broker_id: int, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return the rows of all messages that Warren has removed from a queue, wherever they are now."""
    return ArchivedMessage.objects.filter(broker=broker_id, vhost=vhost, queue=queue).exclude(note=REQUEUED)


def store_safety_copies(
    broker: Broker,
    vhost: str,
    queue: str,
    copies: Sequence[tuple[Delivery, str]],
    by_whom: str,
    job: Job | None = None,
    *,
    hidden_ms: int | None = None,
) -> None:
    """Store (message, note) pairs. The originals may be acked once the transaction has committed."""
    for start in range(0, len(copies), _BATCH):
        messages, notes = zip(*copies[start : start + _BATCH], strict=True)
        with durable_commits(), transaction.atomic():
            reasons = [ArchiveNote(note) for note in notes]
            ids = insert_messages(broker, vhost, queue, messages, by_whom, reasons, place=Place.COPY, ttl_ms=hidden_ms)
            ArchivedMessage.objects.filter(pk__in=ids).update(job=job, acknowledged=True)


def move_to_open_archive(copies: QuerySet[ArchivedMessage]) -> int:
    """Turn safety copies into ordinary archived messages, and return how many."""
    count = 0
    for ids in batched(copies.values_list("pk", flat=True), _BATCH, strict=False):
        batch = get_safety_copies().filter(pk__in=ids)
        with transaction.atomic():
            queues = list(batch.values("broker_id", "vhost", "queue").distinct())
            count += batch.update(place=Place.HERE, doubt=Doubt.NONE, left_ms=clock.now_ms())
            for queue in queues:
                store_changed.send(ArchivedMessage, reason=Reason.ARCHIVED, **queue)
    return count


def delete_safety_copies(copies: QuerySet[ArchivedMessage]) -> int:
    """Delete safety copies, and return how many. No row stays, because it would count as a deleted failure."""
    return erase_messages(copies, None, only_from=[Place.COPY])


def describe_new_copies(count: int) -> str:
    """Return what archiving reports about redelivered messages, or an empty string if there were none."""
    if not count:
        return ""
    return f"Set aside {format_message_count(count)} that Warren seems to have handled before. See the Archive page."
