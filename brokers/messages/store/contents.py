"""Loads and erases the content of archived messages."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from django.db import transaction
from django.db.models import QuerySet

from brokers.core import clock
from brokers.core.large_tables import match_ids
from brokers.messages.errors import MessageGoneError
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, ArchiveKey, Place, Reason
from brokers.messages.signals import store_changed
from brokers.messages.store import segments
from brokers.rabbitmq.amqp.raw_message import RawMessage

# A row outlives its content, so that Warren recognizes the message if a broker's crash brings it back.
DEPARTED_KEPT_MS: Final = 30 * clock.DAY_MS
# A note that keeps a restore from bringing the message back. It is stored, so never reword it.
ERASED: Final = "Erased."
_BATCH: Final = 500

# A broker's ID, a vhost and a queue's name.
_Queue = tuple[int, str, str]


def read_content(row: ArchivedMessage) -> RawMessage:
    """Return a message exactly as it was received. For many rows, call `load_contents` first.

    Raises MessageGoneError or ArchiveUnreadableError.
    """
    if row.loaded_content is None:
        load_contents([row])
    if row.loaded_content is None:
        raise MessageGoneError("The message is no longer in the archive.")
    return row.loaded_content


def load_contents(messages: Iterable[ArchivedMessage], *, skips_damaged: bool = False) -> list[ArchivedMessage]:
    """Decrypt each segment once, and return the rows that still have content. Raises ArchiveUnreadableError."""
    rows = list(messages)
    by_segment: defaultdict[int, list[ArchivedMessage]] = defaultdict(list)
    for row in rows:
        if row.segment_id is not None:
            by_segment[row.segment_id].append(row)
    for segment_id, members in by_segment.items():
        contents = segments.read_intact_segment(segment_id) if skips_damaged else segments.read_segment(segment_id)
        if contents is None:
            continue
        for row in members:
            row.loaded_content = contents.get(row.slot or 0)
        if missing := {row.pk: row for row in members if row.loaded_content is None}:
            # The segment may have been merged into another since the rows were loaded.
            for moved in load_contents(ArchivedMessage.objects.filter(pk__in=missing).exclude(segment=segment_id)):
                missing[moved.pk].loaded_content = moved.loaded_content
    return [row for row in rows if row.loaded_content is not None]


def erase_messages(
    messages: QuerySet[ArchivedMessage],
    place: Place | None,
    by_whom: str = "",
    *,
    only_from: Collection[Place] = WITH_CONTENT,
    **changes: object,
) -> int:
    """Erase the messages' content, record that they left for `place`, and return how many there were.

    If `place` is None, the rows are deleted too. A message that another process claims meanwhile is skipped.
    Raises ArchiveUnreadableError if only a part of an unreadable segment is selected.
    """
    count = 0
    for queue, places in _plan_batches(messages, only_from):
        with segments.record_damage_after_rollback(), transaction.atomic():
            count += erase_batch(queue, places, place, by_whom, **changes)
    return count


def erase_batch(queue: _Queue, places: Mapping[int, str], place: Place | None, by_whom: str, **changes: object) -> int:
    """Erase one queue's messages in the caller's transaction. `places` has each one's expected place, by ID."""
    keys = segments.lock_keys(*queue)
    locked = ArchivedMessage.objects.filter(match_ids(places)).order_by("pk").select_for_update()
    positions = {
        pk: (segment_id, slot)
        for pk, current, segment_id, slot in locked.values_list("pk", "place", "segment", "slot")
        if current == places[pk]
    }
    rows = ArchivedMessage.objects.filter(match_ids(positions))
    if place is None:
        rows.delete()
    else:
        now_ms = clock.now_ms()
        departure = {
            "note": "",
            "left_ms": now_ms,
            "left_by": by_whom[:150],
            "segment": None,
            "slot": None,
            "properties_size": 0,
            "expires_ms": now_ms + DEPARTED_KEPT_MS,
        }
        rows.update(place=place, **(departure | changes))
    _erase_from_segments(positions.values(), keys)
    broker_id, vhost, name = queue
    store_changed.send(ArchivedMessage, reason=Reason.ARCHIVED, broker_id=broker_id, vhost=vhost, queue=name)
    return len(positions)


def _plan_batches(
    messages: QuerySet[ArchivedMessage], only_from: Collection[Place]
) -> list[tuple[_Queue, dict[int, str]]]:
    """Return the places by ID, split by queue and between segments, so that each segment is rewritten only once."""
    groups: defaultdict[tuple[_Queue, int], dict[int, str]] = defaultdict(dict)
    rows = messages.values_list("pk", "place", "broker_id", "vhost", "queue", "segment")
    for pk, place, broker_id, vhost, name, segment_id in rows.iterator():
        if place in only_from:
            groups[(broker_id, vhost, name), segment_id or 0][pk] = place
    batches: list[tuple[_Queue, dict[int, str]]] = []
    for (queue, _), places in sorted(groups.items()):
        if not batches or batches[-1][0] != queue or len(batches[-1][1]) + len(places) > _BATCH:
            batches.append((queue, {}))
        batches[-1][1].update(places)
    return batches


def _erase_from_segments(positions: Iterable[tuple[int | None, int | None]], keys: list[ArchiveKey]) -> None:
    """A segment that no row points to is deleted without being read, so it may be unreadable."""
    stored = [(segment_id, slot) for segment_id, slot in positions if segment_id is not None and slot is not None]
    ids = {segment_id for segment_id, _ in stored}
    used = set(ArchivedMessage.objects.filter(segment__in=ids).values_list("segment", flat=True).distinct())
    segments.erase_locked_positions(position for position in stored if position[0] in used)
    if unused := ids - used:
        segments.delete_locked_segments(unused, keys)
