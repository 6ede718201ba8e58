"""Loads and erases the content of archived messages, whether it is in a segment or an older release stored it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from django.db import transaction
from django.db.models import QuerySet

from brokers import clock
from brokers.messages.archive import segments
from brokers.messages.archive.signals import archive_changed
from brokers.messages.errors import MessageGoneError
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, ArchiveSegment, Place
from brokers.rabbitmq.amqp.raw_message import RawMessage

NO_PLAIN_CONTENT: Final = {"plain_exchange": b"", "plain_routing_key": b"", "plain_properties": b"", "plain_body": b""}
_BATCH: Final = 500


def read_content(row: ArchivedMessage) -> RawMessage:
    """Return a message exactly as it was received. For many rows, call `load_contents` first.

    Raises MessageGoneError or ArchiveUnreadableError.
    """
    if row.loaded_content is None:
        load_contents([row])
    if row.loaded_content is None:
        raise MessageGoneError("The message is no longer in the archive.")
    return row.loaded_content


def load_contents(messages: Iterable[ArchivedMessage]) -> list[ArchivedMessage]:
    """Decrypt each segment once, and return the rows that still have content. Raises ArchiveUnreadableError."""
    rows = list(messages)
    by_segment: defaultdict[int, list[ArchivedMessage]] = defaultdict(list)
    for row in rows:
        if row.segment_id is not None:
            by_segment[row.segment_id].append(row)
        elif row.place in WITH_CONTENT:
            parts = (row.plain_exchange, row.plain_routing_key, row.plain_properties, row.plain_body)
            row.loaded_content = RawMessage(*map(bytes, parts))
    for segment_id, members in by_segment.items():
        contents = segments.read_segment(segment_id)
        for row in members:
            row.loaded_content = contents.get(row.slot or 0)
        if missing := {row.pk: row for row in members if row.loaded_content is None}:
            # The segment may have been merged into another since the rows were loaded.
            for moved in load_contents(ArchivedMessage.objects.filter(pk__in=missing).exclude(segment=segment_id)):
                missing[moved.pk].loaded_content = moved.loaded_content
    return [row for row in rows if row.loaded_content is not None]


def erase_messages(
    messages: QuerySet[ArchivedMessage], place: Place | None, by_whom: str = "", **changes: object
) -> int:
    """Erase the messages' content, record that they left for `place`, and return how many there were.

    If `place` is None, the rows are deleted too. A message that stops matching `messages` meanwhile is skipped.
    Raises ArchiveUnreadableError if only a part of an unreadable segment is selected.
    """
    messages = messages.order_by()
    changes = {"note": "", "left_ms": clock.now_ms(), "left_by": by_whom[:150], **NO_PLAIN_CONTENT, **changes}
    count = 0
    for (broker_id, vhost, queue), ids in _plan_batches(messages):
        with transaction.atomic():
            segments.lock_keys(broker_id, vhost, queue)
            found = list(
                messages.filter(pk__in=ids).select_for_update(of=["self"]).values_list("pk", "segment", "slot")
            )
            rows = ArchivedMessage.objects.filter(pk__in=[pk for pk, _, _ in found])
            if place is None:
                rows.delete()
            else:
                rows.update(place=place, segment=None, slot=None, expires_ms=None, **changes)
            _erase_from_segments((segment_id, slot) for _, segment_id, slot in found)
            archive_changed.send(ArchivedMessage, broker_id=broker_id, vhost=vhost, queue=queue)
        count += len(found)
    return count


def _plan_batches(messages: QuerySet[ArchivedMessage]) -> list[tuple[tuple[int, str, str], list[int]]]:
    """Split the IDs by queue and at segment boundaries, so that each segment is rewritten at most once."""
    groups: defaultdict[tuple[tuple[int, str, str], int], list[int]] = defaultdict(list)
    rows = messages.values_list("pk", "broker_id", "vhost", "queue", "segment")
    for pk, broker_id, vhost, name, segment_id in rows.iterator():
        groups[(broker_id, vhost, name), segment_id or -(pk // _BATCH)].append(pk)
    batches: list[tuple[tuple[int, str, str], list[int]]] = []
    for (queue, _), ids in sorted(groups.items()):
        if not batches or batches[-1][0] != queue or len(batches[-1][1]) + len(ids) > _BATCH:
            batches.append((queue, []))
        batches[-1][1].extend(ids)
    return batches


def _erase_from_segments(positions: Iterable[tuple[int | None, int | None]]) -> None:
    slots: defaultdict[int, list[int]] = defaultdict(list)
    for segment_id, slot in positions:
        if segment_id is not None and slot is not None:
            slots[segment_id].append(slot)
    used = set(ArchivedMessage.objects.filter(segment__in=slots).values_list("segment", flat=True).distinct())
    for segment_id in slots.keys() & used:
        segments.erase_slots(segment_id, slots[segment_id])
    segments.delete_segments(ArchiveSegment.objects.filter(pk__in=slots.keys() - used))
