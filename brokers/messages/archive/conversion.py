"""Encrypts the message content that releases up to 1.1 stored. Each batch is a transaction, so it resumes anywhere."""

from __future__ import annotations

from typing import Final

from django.db import connection, transaction
from django.db.models import QuerySet

from brokers.messages.archive import segments
from brokers.messages.archive.contents import NO_PLAIN_CONTENT, build_erased_columns, load_contents, read_content
from brokers.messages.archive.space import update_settings
from brokers.messages.archive.storage import select_batch_ids
from brokers.messages.models import WITH_CONTENT, ArchivedMessage, Compaction, Place
from brokers.messages.replay.attachment import encrypt_plain_edits

_POINT_TO_SEGMENT: Final = (
    "UPDATE letters_inboxletter SET segment_id = %s, slot = %s, properties_size = %s WHERE id = %s"
)


def get_unconverted_rows() -> QuerySet[ArchivedMessage]:
    """Return the rows with unencrypted content. Older releases also kept the headers of messages that had left."""
    return ArchivedMessage.objects.filter(properties_size=None)


def convert_everything() -> None:
    """Convert a database that no other process uses, such as a backup."""
    while convert_next_batch(is_in_use=False):
        pass


def convert_next_batch(*, is_in_use: bool = True) -> int:
    """Return the number of rows converted. The caller must know that no older release still needs them."""
    rows = get_unconverted_rows().order_by("pk")
    if is_in_use:
        # An older release's command, which Warren can't detect, may be sending these messages.
        rows = rows.exclude(place=Place.LEAVING)
    ids = select_batch_ids(rows, segments.SEGMENT_MESSAGES)
    if not ids:
        return encrypt_plain_edits()
    batch = rows.filter(pk__in=ids)
    with transaction.atomic():
        queues = sorted(set(batch.values_list("broker_id", "vhost", "queue")))
        for queue in queues:
            segments.lock_keys(*queue)
        stored = load_contents(batch.select_for_update())
        for queue in queues:
            _move_to_segments(queue, [row for row in stored if (row.broker_id, row.vhost, row.queue) == queue])
        batch.exclude(place__in=WITH_CONTENT).update(**build_erased_columns())
        update_settings(compaction=Compaction.DUE)
    return len(ids)


def _move_to_segments(queue: tuple[int, str, str], rows: list[ArchivedMessage]) -> None:
    write_rows_to_segments(queue, rows)
    for place in {row.place for row in rows}:
        # Writing the same place again hides the row from older releases, now that it has a segment.
        ids = [row.pk for row in rows if row.place == place]
        ArchivedMessage.objects.filter(pk__in=ids).update(place=place, **NO_PLAIN_CONTENT)


def write_rows_to_segments(queue: tuple[int, str, str], rows: list[ArchivedMessage]) -> None:
    """Store the content of existing rows in new segments. The caller must hold the lock on the queue's keys."""
    written = segments.write_segments(*queue, [read_content(row) for row in rows])
    values = [
        (*position, len(read_content(row).properties), row.pk)
        for position, row in zip(segments.list_positions(written), rows, strict=True)
    ]
    with connection.cursor() as cursor:
        cursor.executemany(_POINT_TO_SEGMENT, values)
