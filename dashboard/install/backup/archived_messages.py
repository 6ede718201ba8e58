"""Preserves archived messages when the database is overwritten by a restore or a move.

Archived messages are no longer in RabbitMQ, so Warren's database has the only copy.
"""

# ruff: noqa: SLF001 - `_meta` is Django's documented way to read models

import hashlib
import sys
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.models import Q, QuerySet, TextField, Value
from django.db.models.functions import Concat, Trim

from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.index.store import delete_scans
from brokers.messages.ledger.attachment import get_edit_segments
from brokers.messages.models import (
    WITH_CONTENT,
    ArchivedMessage,
    ArchiveKey,
    ArchiveSegment,
    Place,
    Reason,
    Scan,
    ScanKind,
)
from brokers.messages.store import segments
from brokers.messages.store.contents import ERASED, erase_messages
from brokers.messages.store.damage import find_damage
from brokers.messages.store.notes import ArchiveNote, Doubt
from brokers.messages.store.space import load_settings, update_settings
from brokers.messages.store.storage import get_messages_with_content, get_stored_messages
from brokers.messages.store.undo_copies import get_undo_segments
from brokers.polling.models import PollState
from brokers.registry.models import Broker, ObjectRevision
from dashboard.install.backup.set_aside import SetAsideRows, build_mapping_sql
from dashboard.install.backup.undo_merge import UndoMerge
from dashboard.install.message_loss import find_unreadable_segments
from dashboard.install.reindexing import reset_archive_indexes

_BATCH = 500


class _Row(NamedTuple):
    """`identity` is the same for a message in two databases. After a restore, its ID can belong to another message."""

    pk: int
    identity: bytes
    broker_id: int
    segment_id: int | None
    place: str
    note: ArchiveNote


@dataclass(frozen=True, slots=True)
class KeptMessages:
    """`brokers` names the kept messages' brokers that the new data lacked. They were added back, paused."""

    count: int
    undo_copies: int
    # Not kept, because the new data shows that they have since left the archive.
    handled: int
    brokers: list[str]


def count_archived_messages(connection: BaseDatabaseWrapper) -> int:
    """Count the archived messages in a database. This also works if the database has an older schema."""
    if ArchivedMessage._meta.db_table not in connection.introspection.table_names():
        return 0
    return get_messages_with_content().using(connection.alias).count()


class ArchiveMerge:
    """Keeps the database's stored messages while its rows are replaced from `source`.

    Create it in the transaction that replaces the rows, before deleting them. After copying the new rows, call its
    methods in the order in which they are defined.
    """

    def __init__(self, source: str, lost: Collection[object]) -> None:
        self._brokers = Broker.objects.in_bulk()
        self._incoming_ids = _map_current_to_restored_broker_ids(
            list(self._brokers.values()), list(Broker.objects.using(source))
        )
        self._settings = load_settings()
        self._had_messages = segments.get_segments(Reason.ARCHIVED, Reason.UNDO).exists()
        is_damaged = not {ArchivedMessage, ArchiveKey, ArchiveSegment}.isdisjoint(lost)
        self._undo = UndoMerge(source, is_damaged=is_damaged)
        # IDs in the current database.
        self._kept: list[int] = []
        self._kept_brokers: set[int] = set()
        self._kept_segments = set(self._undo.kept_segments)
        self._being_sent: list[int] = []
        # IDs in `source`.
        self._unsent: set[int] = set()
        self._superseded: list[int] = []
        self._erased: list[int] = []
        self._handled = 0
        self._match_messages(source)

        keys = set()
        for pk, key_id, broker_id in ArchiveSegment.objects.values_list("pk", "key", "key__broker_id"):
            if pk in self._kept_segments:
                keys.add(key_id)
                self._kept_brokers.add(broker_id)
        self._keys = SetAsideRows(ArchiveKey, "id", keys)
        self._segments = SetAsideRows(ArchiveSegment, "id", self._kept_segments)
        self._messages = SetAsideRows(ArchivedMessage, "id", self._kept)

    def remove_outdated_messages(self) -> None:
        """Remove the incoming messages that a user has erased, or of which a better copy is kept."""
        for rows in _iter_batches(self._superseded):
            unreadable = set(rows.values_list("segment", flat=True))
            rows.delete()
            segments.delete_segments(ArchiveSegment.objects.filter(pk__in=unreadable, messages=None))
            for segment_id in unreadable:
                _erase_slots_without_rows(segment_id)
        outdated = get_undo_segments(*self._undo.outdated_jobs)
        outdated |= get_edit_segments(self._undo.erased_incoming_jobs | self._undo.erased_edits)
        queues = set(outdated.values_list("key__broker_id", "key__vhost", "key__queue"))
        segments.delete_segments(outdated)
        for rows in _iter_batches(self._erased):
            queues.update(rows.values_list("broker_id", "vhost", "queue"))
            erase_messages(rows, None, only_from=[Place.COPY])
            erase_messages(rows, Place.DISCARDED, note=ERASED)
        # The scans of these queues may contain the erased messages too.
        for broker_id, vhost, queue in queues:
            delete_scans(Scan.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue))
        reset_archive_indexes(queues)

    def mark_messages_as_possibly_sent(self) -> int:
        """Add a "Possibly already sent" warning to archived messages that came from the backup.

        Messages that were still in the archive, unchanged, just before the restore are skipped, because they can't have
        been sent. Return the number of flagged messages.
        """
        stored = get_stored_messages().values_list("pk", "doubt").iterator()
        unconfirmed = {pk: Doubt(doubt) for pk, doubt in stored if pk not in self._unsent}
        marked = Trim(Concat("note", Value(f" {Doubt.RESTORED.label}"), output_field=TextField()))
        for rows in _iter_batches([pk for pk, doubt in unconfirmed.items() if doubt is not Doubt.RESTORED]):
            rows.update(note=marked, doubt=Doubt.RESTORED)
        return len(unconfirmed)

    def insert_kept_messages(self) -> KeptMessages:
        """Insert the messages that only the replaced database had, in their original order."""
        added = {
            pk: _recreate_broker_as_paused(self._brokers[pk])
            for pk in sorted(self._kept_brokers - set(self._incoming_ids))
        }
        broker_ids = {**self._incoming_ids, **{pk: broker.pk for pk, broker in added.items()}}
        broker_sql = build_mapping_sql("broker_id", broker_ids)
        job_ids = self._undo.insert_missing_jobs(broker_ids)
        job_sql = build_mapping_sql("job_id", job_ids)
        # Erase now finds a safety copy by its job.
        known_ids = ", ".join(f"{pk:d}" for pk in job_ids) or "NULL"
        copy_job_sql = f"CASE WHEN place = '{Place.COPY}' AND job_id IN ({known_ids}) THEN {job_sql} END"
        key_offset = self._keys.insert(broker_id=broker_sql)
        segment_offset = self._segments.insert(key_id=f"key_id + {key_offset}", job_id=job_sql)
        offset = self._messages.insert(
            broker_id=broker_sql, segment_id=f"segment_id + {segment_offset}", job_id=copy_job_sql
        )
        # The outcome of a message that was being sent will never be known.
        for rows in _iter_batches([pk + offset for pk in self._being_sent]):
            rows.update(place=Place.HERE, note=Doubt.RESTORED.label, doubt=Doubt.RESTORED)
        for pk in self._kept_segments - self._undo.kept_segments:
            _erase_slots_without_rows(pk + segment_offset)
        if self._kept:
            # A restored index may know a kept message's ID as another message.
            kept = ArchivedMessage.objects.filter(pk__gte=self._kept[0] + offset)
            reset_archive_indexes(kept.values_list("broker_id", "vhost", "queue").distinct())
        # These scans can refer to deleted segments, whose IDs are free again.
        delete_scans(Scan.objects.filter(kind=ScanKind.COPIES))
        if not self._settings.is_undo_enabled:
            # Otherwise, a backup from before that choice would make Warren store message bodies again.
            update_settings(is_undo_enabled=False)
        if self._had_messages:
            _keep_longer_retention(self._settings.retention_days)
        return KeptMessages(
            len(self._kept), self._undo.kept_count, self._handled, [broker.name for broker in added.values()]
        )

    def _match_messages(self, source: str) -> None:
        """Pair each current message with one incoming row. Identical messages can have the same identity."""
        if not ArchivedMessage.objects.exists() and not self._undo.erased_incoming_jobs:
            return
        unreadable = set(find_unreadable_segments(source).values_list("pk", flat=True))
        unreadable.update(find_damage(segments.get_segments(Reason.ARCHIVED).using(source)))
        incoming: defaultdict[bytes, list[_Row]] = defaultdict(list)
        for row in _iter_rows(ArchivedMessage.objects.using(source)):
            incoming[row.identity].append(row)
        for twins in incoming.values():
            twins.sort(key=lambda twin: (twin.place in WITH_CONTENT, -twin.pk))

        for row in _iter_rows(get_messages_with_content(), self._incoming_ids):
            match = incoming[row.identity].pop() if incoming.get(row.identity) else None
            if match is None:
                self._keep(row)
            elif match.segment_id in unreadable:
                self._superseded.append(match.pk)
                self._keep(row)
            elif match.place not in WITH_CONTENT:
                self._handled += 1
            elif row.place == Place.HERE and row.note == match.note:
                self._unsent.add(match.pk)
        self._match_erased_messages(source, incoming, unreadable)

    def _match_erased_messages(self, source: str, incoming: Mapping[bytes, list[_Row]], unreadable: set[int]) -> None:
        """`incoming` has only the rows whose messages the current database doesn't store."""
        erased = ArchivedMessage.objects.filter(Q(job__in=self._undo.erased_jobs) | Q(note=ERASED))
        departed = _iter_rows(erased.exclude(place__in=WITH_CONTENT), self._incoming_ids)
        # An erased safety copy leaves no row.
        copies = ArchivedMessage.objects.using(source).filter(place=Place.COPY, job__in=self._undo.erased_incoming_jobs)
        for row in chain(departed, _iter_rows(copies)):
            match = incoming[row.identity].pop() if incoming.get(row.identity) else None
            if match and match.segment_id in unreadable:
                self._superseded.append(match.pk)
            elif match and match.place in WITH_CONTENT:
                self._erased.append(match.pk)

    def _keep(self, row: _Row) -> None:
        self._kept.append(row.pk)
        self._kept_brokers.add(row.broker_id)
        if row.segment_id is not None:
            self._kept_segments.add(row.segment_id)
        if row.place == Place.LEAVING:
            self._being_sent.append(row.pk)


def _erase_slots_without_rows(segment_id: int) -> None:
    """A kept segment can also hold messages that came from the backup, in another segment."""
    used = set(ArchivedMessage.objects.filter(segment=segment_id).values_list("slot", flat=True))
    if ArchiveSegment.objects.filter(pk=segment_id, count__gt=len(used)).update(count=len(used)):
        # The later key check reports a missing key. A damaged segment must not block the restore that repairs it.
        with suppress(ArchiveUnreadableError):
            segments.erase_positions((segment_id, slot) for slot in segments.read_segment(segment_id).keys() - used)


def _keep_longer_retention(previous_days: int | None) -> None:
    """A shorter retention from the backup would delete messages at the next start."""
    restored_days = load_settings().retention_days
    if restored_days is not None and (previous_days is None or previous_days > restored_days):
        update_settings(retention_days=previous_days)


def _recreate_broker_as_paused(old: Broker) -> Broker:
    name = old.name
    number = 1
    while Broker.objects.filter(name=name).exists():
        number += 1
        name = f"{old.name[:70]} ({number})"
    values = {field.attname: getattr(old, field.attname) for field in Broker._meta.concrete_fields}
    (broker,) = Broker.objects.bulk_create([Broker(**values | {"id": None, "name": name, "paused": True})])
    # Django overwrites `created_at` on insert, but the next restore uses it to recognize the broker.
    Broker.objects.filter(pk=broker.pk).update(created_at=old.created_at)
    ObjectRevision.objects.create(broker=broker)
    PollState.objects.create(broker=broker)
    return broker


def _map_current_to_restored_broker_ids(current: Sequence[Broker], incoming: Sequence[Broker]) -> Mapping[int, int]:
    """Match brokers by creation time, or else by name and URL."""
    by_creation = {broker.created_at: broker.pk for broker in incoming}
    by_name = {(broker.name, broker.management_url): broker.pk for broker in incoming}
    matches = {
        broker.pk: by_creation.get(broker.created_at) or by_name.get((broker.name, broker.management_url))
        for broker in current
    }
    return {pk: match for pk, match in matches.items() if match is not None}


def _iter_rows(messages: QuerySet[ArchivedMessage], broker_ids: Mapping[int, int] | None = None) -> Iterator[_Row]:
    """Yield compact rows. With `broker_ids`, the identities are those in the other database."""
    rows = messages.order_by("pk").values_list(
        "pk", "broker_id", "vhost", "queue", "digest", "archived_ms", "segment", "place", "note", "doubt"
    )
    for pk, broker_id, vhost, queue, digest, archived_ms, segment_id, place, note, doubt in rows.iterator():
        fields = (broker_id if broker_ids is None else broker_ids.get(broker_id), vhost, queue, archived_ms)
        identity = hashlib.blake2b(repr(fields).encode() + digest, digest_size=16).digest()
        yield _Row(pk, identity, broker_id, segment_id, sys.intern(place), _build_note(note, doubt))


@lru_cache(maxsize=100)
def _build_note(text: str, doubt: str) -> ArchiveNote:
    return ArchiveNote(text, Doubt(doubt))


def _iter_batches(ids: list[int]) -> Iterator[QuerySet[ArchivedMessage]]:
    return (ArchivedMessage.objects.filter(pk__in=ids[first : first + _BATCH]) for first in range(0, len(ids), _BATCH))
