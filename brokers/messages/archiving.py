"""Moves messages from a queue into Warren's archive, and republishes or deletes archived messages.

A message is acknowledged only after it has been committed to disk. If Warren crashes between the two steps, the broker
requeues a message that is already archived. The next run recognizes that message by its message ID, and keeps it as a
safety copy. If it has no ID, it is archived again and marked as a possible duplicate.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

from django.db import DatabaseError, transaction
from django.db.models import QuerySet
from django.db.models.expressions import RawSQL

from brokers.disk_full import is_disk_full
from brokers.libraries import records_origin
from brokers.messages import archive_storage, facts, queue_lock
from brokers.messages.archive.contents import erase_messages, read_content
from brokers.messages.archiver import Archiver, ArchiveResult
from brokers.messages.content import load_content_reader
from brokers.messages.durable_commits import durable_commits
from brokers.messages.errors import DiskFullError
from brokers.messages.groups import VERSION, compute_group
from brokers.messages.groups.former_keys import load_key_versions
from brokers.messages.models import ArchivedMessage, FailureGroup, Place
from brokers.messages.peek_planning import PeekMethod
from brokers.messages.publish import PublishStatus, publish_messages
from brokers.messages.queue_limits import QueueFullError, fetch_queue_capacity
from brokers.messages.read_decision import PeekRefusedError, apply_temporary_policy, decide_read
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import edit_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.deaths import FAILED_IN, build_origin_headers
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

_BACK_AT_ONCE = 100
# The CC and BCC queues already received their copies.
_COPIES = frozenset({b"CC", b"BCC"})


def archive_messages(
    broker: Broker, vhost: str, queue: str, max_count: int, by_whom: str, *, at_most_s: float | None = None
) -> ArchiveResult:
    """Move up to `max_count` messages from the head of a queue to the archive.

    If an error occurs, the messages archived so far stay archived. Raises PeekRefusedError if the queue is a stream or
    can't be read. May also raise QueueBusyError or BrokerError.
    """
    with queue_lock.lock_queue(broker, vhost, queue) as hold:
        info, plan = decide_read(broker, vhost, queue, max_count)
        if plan.method in {PeekMethod.REFUSE, PeekMethod.OFFSET}:
            raise PeekRefusedError(plan, info.facts, queue)
        info, plan = apply_temporary_policy(hold, info, plan)
        archiver = Archiver(broker, vhost, queue, by_whom, info, plan, hold)
        with connect(facts.get_queue_amqp_address(broker, vhost, info), "Warren: archive") as connection:
            archiver.run(connection, at_most_s)
    return archiver.result


def get_archived_messages(broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's archived messages, oldest first."""
    return ArchivedMessage.objects.filter(broker=broker, vhost=vhost, queue=queue, place=Place.HERE).order_by("id")


def search_archive(
    messages: QuerySet[ArchivedMessage], text: str = "", *, group: str = ""
) -> QuerySet[ArchivedMessage]:
    """Filter archived messages by failure group and by text, for the released API, which answers without a scan.

    The search runs on the decoded content after personal data has been masked.
    """
    messages = _filter_by_group(messages, group) if group else messages
    if not text:
        return messages
    readers, ids = cache(load_content_reader), []
    for row in archive_storage.iter_loaded_messages(messages.values_list("pk", flat=True)):
        message = read_content(row)
        reader = readers(row.queue)
        # Masking is slower than decoding, so it is applied only to messages that match without it.
        is_match = reader.without_masking().read(message).contains_text(text)
        if is_match and (not reader.has_masking_rules or reader.read(message).contains_text(text)):
            ids.append(row.pk)
    return filter_by_ids(messages, ids)


def _filter_by_group(messages: QuerySet[ArchivedMessage], key: str) -> QuerySet[ArchivedMessage]:
    """Filter one queue's messages. Their stored keys can be older or newer than the requested one."""
    place = messages.values_list("broker_id", "vhost", "queue").first()
    if place is None:
        return messages
    broker_id, vhost, queue = place
    key_versions = load_key_versions(broker_id, vhost, queue, [key])
    reader = load_content_reader(queue)
    others = messages.exclude(group_key=key)
    if key_versions[key] == VERSION:
        # Stay fast in a large archive: a message that is listed under another current key remains there.
        current = FailureGroup.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue, grouping_version=VERSION)
        others = others.exclude(group_key__in=current.values("key"))
    rows = archive_storage.iter_loaded_messages(others.values_list("pk", flat=True))
    ids = [row.pk for row in rows if reader.read(read_content(row)).is_in_groups(key_versions)]
    return messages.filter(group_key=key) | filter_by_ids(messages, ids)


def filter_by_ids(messages: QuerySet[ArchivedMessage], ids: Sequence[int]) -> QuerySet[ArchivedMessage]:
    # SQLite limits the number of parameters, so these integers are written into the query.
    listed = ",".join(f"{pk:d}" for pk in ids)
    return messages.filter(pk__in=RawSQL(listed, ())) if ids else messages.none()  # noqa: S611


def republish_archived_messages(
    broker: Broker, vhost: str, queue: str, messages: QuerySet[ArchivedMessage], by_whom: str = ""
) -> int:
    """Republish archived messages to the tail of their queue, and return how many were republished.

    A message that can't be published stays in the archive with a note. Raises QueueFullError if the queue would have to
    drop messages to make room. May also raise QueueBusyError, DiskFullError or BrokerError.
    """
    count = _RepublishProgress(by_whom)
    try:
        _republish_in_batches(broker, vhost, queue, messages, count)
    except (BrokerError, queue_lock.QueueBusyError, QueueFullError) as error:
        if count.recorded:
            error.detail += (
                f" {count.recorded:,} message{' was' if count.recorded == 1 else 's were'} put back before the error."
            )
        raise
    except DatabaseError as error:
        if not is_disk_full(error):
            raise
        raise count.build_disk_full_error() from error
    return count.recorded


@dataclass(slots=True)
class _RepublishProgress:
    """Tracks progress while archived messages are republished to their queue."""

    by_whom: str
    confirmed: int = 0
    recorded: int = 0

    def build_disk_full_error(self) -> DiskFullError:
        detail = f"Warren's disk is full. Messages put back so far: {self.confirmed:,}."
        if self.confirmed > self.recorded:
            detail += (
                f" The last {self.confirmed - self.recorded:,} of them could not be removed from the archive and will "
                "be marked as possible duplicates."
            )
        return DiskFullError(detail, "Free up disk space, then put back the remaining messages.")


def _republish_in_batches(
    broker: Broker, vhost: str, queue: str, messages: QuerySet[ArchivedMessage], count: _RepublishProgress
) -> None:
    with queue_lock.lock_queue(broker, vhost, queue) as hold:
        here = messages.filter(broker=broker, vhost=vhost, queue=queue, place=Place.HERE).order_by("id")
        room = fetch_queue_capacity(broker, vhost, queue)
        if room is not None:
            room.require_space_for_messages(here)
        for batch in archive_storage.iter_message_batches(list(here.values_list("pk", flat=True)), _BACK_AT_ONCE):
            if room is not None:
                # Publishers may have filled the queue since the last check.
                room.require_space_for_messages(ArchivedMessage.objects.filter(pk__in=[row.pk for row in batch]))
            with durable_commits(), transaction.atomic():
                # Use one transaction so that no other process puts back the same messages.
                hold.renew()
                ours = archive_storage.claim_messages_for_sending(batch, None)
            _republish_batch(hold, vhost, queue, [row for row in batch if row.pk in ours], count)


def _republish_batch(
    hold: queue_lock.QueueLock, vhost: str, queue: str, rows: list[ArchivedMessage], count: _RepublishProgress
) -> None:
    """Publish a batch of archived messages, and save each message's result in the database."""
    # A row can be HERE again if another process assumed that this one had died.
    out = ArchivedMessage.objects.filter(job=None, place__in=[Place.LEAVING, Place.HERE])
    sent = [RawMessage(b"", b"", _build_properties_for_republishing(row), read_content(row).body) for row in rows]
    unreported = {number: row.pk for number, row in enumerate(rows, 1)}
    outcomes = publish_messages(hold.broker, vhost, "", sent, key=queue, separate_lookalikes=True)
    try:
        for outcome in outcomes:
            row = out.filter(pk=unreported.pop(outcome.number))
            if outcome.fate is PublishStatus.ROUTED:
                count.confirmed += 1
                count.recorded += erase_messages(row, Place.PUT_BACK, count.by_whom)
            else:
                row.update(place=Place.HERE, note=outcome.reason)
            hold.renew_if_due()
    except BrokerError:
        # The remaining messages were never sent.
        out.filter(pk__in=list(unreported.values())).update(place=Place.HERE)
        raise
    except DatabaseError:
        # The rest of the batch is in flight.
        count.confirmed += sum(outcome.fate is PublishStatus.ROUTED for outcome in outcomes)
        raise


def _build_properties_for_republishing(row: ArchivedMessage) -> bytes:
    """Return the AMQP properties to use when republishing an archived message.

    The message is published directly to its queue, which changes its exchange and routing key. The original values are
    therefore added as headers.
    """
    properties, exchange, key = read_content(row).properties, read_content(row).exchange, read_content(row).routing_key
    moved = (exchange, key) != (b"", row.queue.encode()) and not records_origin(properties)
    added, group = (
        dict(build_origin_headers(exchange, key) if moved else {}),
        compute_group(properties, read_content(row).body),
    )
    if group.reason:
        added[FAILED_IN] = Field("S", f"{group.reason}:{group.source_queue}".encode())
    return edit_properties(properties, drop_headers=_COPIES, set_headers=added)


def discard_messages(messages: QuerySet[ArchivedMessage], by_whom: str = "") -> int:
    """Permanently discard archived messages, and return how many were discarded.

    The content is erased. Messages that are being republished right now are skipped, so that they are not lost if
    publishing fails.
    """
    return erase_messages(messages, Place.DISCARDED, by_whom, only_from=[Place.HERE])
