"""Preserves archived messages when the database is overwritten by a restore or a move.

Archived messages are no longer in RabbitMQ, so Warren's database has the only copy.
"""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import QuerySet, TextField, Value
from django.db.models.functions import Concat, Trim

from brokers.collect.models import PollState
from brokers.messages.archive_notes import ArchiveNote, Doubt, read_doubt
from brokers.messages.archive_storage import get_messages_with_content, get_stored_messages
from brokers.messages.models import ArchivedMessage, Place
from brokers.registry.models import Broker, ObjectRevision

_SET_ASIDE = "warren_kept_messages"
_BATCH = 500


class _MessageIdentity(NamedTuple):
    """The fields that identify the same archived message in two databases.

    The row ID isn't used, because after a restore the same ID can belong to a different message.
    """

    broker_id: int | None
    vhost: str
    queue: str
    digest: bytes
    archived_ms: int


@dataclass(frozen=True, slots=True)
class KeptMessages:
    """A summary of the archived messages that were preserved when a database was replaced.

    If a message's broker was missing from the new data, that broker was added back with polling paused. `brokers` has
    the names of those brokers.
    """

    count: int
    brokers: list[str]


def count_archived_messages(connection: BaseDatabaseWrapper) -> int:
    """Count the archived messages in a database. This also works if the database has an older schema."""
    if ArchivedMessage._meta.db_table not in connection.introspection.table_names():
        return 0
    return get_messages_with_content().using(connection.alias).count()


class ArchiveMerge:
    """Keeps the archived messages of the `target` database while its rows are replaced from `source`.

    Use this class inside the transaction that replaces the rows. Call `copy_messages_to_temp_table` before deleting the
    old rows, and the other methods after copying the new rows.
    """

    def __init__(self, source: str, target: str) -> None:
        self._target = target
        self._brokers = {broker.pk: broker for broker in Broker.objects.using(target)}
        self._incoming_ids = _map_current_to_restored_broker_ids(
            list(self._brokers.values()), list(Broker.objects.using(source))
        )
        known = {identity for _, identity, _, _ in _iter_message_rows(ArchivedMessage.objects.using(source))}
        self._kept: list[int] = []
        self._kept_brokers: set[int] = set()
        self._still_waiting: Counter[tuple[_MessageIdentity, ArchiveNote]] = Counter()
        for pk, identity, place, note in _iter_message_rows(get_messages_with_content().using(target)):
            incoming = identity._replace(broker_id=self._incoming_ids.get(identity.broker_id or 0))
            if incoming not in known:
                self._kept.append(pk)
                self._kept_brokers.add(identity.broker_id or 0)
            elif place == Place.HERE:
                self._still_waiting[incoming, note] += 1

    def copy_messages_to_temp_table(self) -> None:
        """Copy the archived messages that exist only in the target database to a temporary table."""
        table = ArchivedMessage._meta.db_table
        with connections[self._target].cursor() as cursor:
            cursor.execute(f"CREATE TEMPORARY TABLE {_SET_ASIDE} AS SELECT * FROM {table} WHERE 1 = 0")  # noqa: S608
            for ids in _split_into_batches(self._kept):
                places = ", ".join(["%s"] * len(ids))
                cursor.execute(f"INSERT INTO {_SET_ASIDE} SELECT * FROM {table} WHERE id IN ({places})", ids)  # noqa: S608

    def mark_messages_as_possibly_sent(self) -> int:
        """Add a "Possibly already sent" warning to archived messages that came from the backup.

        Messages that were still in the archive, unchanged, just before the restore are skipped, because they can't have
        been sent. Return the number of flagged messages.
        """
        unconfirmed: dict[int, Doubt] = {}
        for pk, identity, _, note in _iter_message_rows(get_stored_messages().using(self._target)):
            if self._still_waiting[identity, note]:
                self._still_waiting[identity, note] -= 1
            else:
                unconfirmed[pk] = note.doubt
        marked = Trim(Concat("note", Value(f" {Doubt.RESTORED.label}"), output_field=TextField()))
        for ids in _split_into_batches([pk for pk, doubt in unconfirmed.items() if doubt is not Doubt.RESTORED]):
            rows = ArchivedMessage.objects.using(self._target).filter(pk__in=ids)
            rows.update(note=marked, doubt=Doubt.RESTORED)
        return len(unconfirmed)

    def restore_messages_from_temp_table(self) -> KeptMessages:
        """Move the stashed messages from the temporary table back into the archive, in their original order."""
        added = {
            pk: self._recreate_broker_as_paused(self._brokers[pk])
            for pk in sorted(self._kept_brokers - set(self._incoming_ids))
        }
        broker_ids = {**self._incoming_ids, **{pk: broker.pk for pk, broker in added.items()}}
        connection = connections[self._target]
        columns = ", ".join(
            connection.ops.quote_name(str(field.column))
            for field in ArchivedMessage._meta.concrete_fields
            if field.name not in {"id", "broker", "job"}
        )
        with connection.cursor() as cursor:
            # The outcome of a message that was being sent will never be known.
            cursor.execute(
                f"UPDATE {_SET_ASIDE} SET place = %s, note = %s, doubt = %s WHERE place = %s",  # noqa: S608
                [Place.HERE.value, Doubt.RESTORED.label, Doubt.RESTORED.value, Place.LEAVING.value],
            )
            for pk in sorted(self._kept_brokers):
                cursor.execute(
                    f"INSERT INTO {ArchivedMessage._meta.db_table} (broker_id, {columns}) "  # noqa: S608
                    f"SELECT %s, {columns} FROM {_SET_ASIDE} WHERE broker_id = %s ORDER BY id",
                    [broker_ids[pk], pk],
                )
            cursor.execute(f"DROP TABLE {_SET_ASIDE}")
        return KeptMessages(len(self._kept), [broker.name for broker in added.values()])

    def _recreate_broker_as_paused(self, old: Broker) -> Broker:
        brokers = Broker.objects.using(self._target)
        name, number = old.name, 1
        while brokers.filter(name=name).exists():
            number += 1
            name = f"{old.name[:70]} ({number})"
        values = {field.attname: getattr(old, field.attname) for field in Broker._meta.concrete_fields}
        # Not `create`: its signal would write the poll state into the default database.
        (broker,) = brokers.bulk_create([Broker(**values | {"id": None, "name": name, "paused": True})])
        # Django overwrites `created_at` on insert, but the next restore uses it to recognize the broker.
        brokers.filter(pk=broker.pk).update(created_at=old.created_at)
        ObjectRevision.objects.using(self._target).create(broker=broker)
        PollState.objects.using(self._target).create(broker=broker)
        return broker


def _map_current_to_restored_broker_ids(current: Sequence[Broker], incoming: Sequence[Broker]) -> Mapping[int, int]:
    """Map the ID of each existing broker to the ID of the same broker in the data being restored.

    Brokers are matched by creation time, or else by name and URL.
    """
    by_creation = {broker.created_at: broker.pk for broker in incoming}
    by_name = {(broker.name, broker.management_url): broker.pk for broker in incoming}
    matches = {
        broker.pk: by_creation.get(broker.created_at) or by_name.get((broker.name, broker.management_url))
        for broker in current
    }
    return {pk: match for pk, match in matches.items() if match is not None}


def _iter_message_rows(messages: QuerySet[ArchivedMessage]) -> Iterator[tuple[int, _MessageIdentity, str, ArchiveNote]]:
    rows = messages.order_by("pk").values_list(
        "pk", "broker_id", "vhost", "queue", "digest", "archived_ms", "place", "note", "doubt"
    )
    for pk, broker_id, vhost, queue, digest, archived_ms, place, note, doubt in rows.iterator():
        identity = _MessageIdentity(broker_id, vhost, queue, bytes(digest), archived_ms)
        yield pk, identity, place, ArchiveNote(note, read_doubt(doubt, note))


def _split_into_batches(ids: list[int]) -> Iterator[list[int]]:
    return (ids[first : first + _BATCH] for first in range(0, len(ids), _BATCH))
